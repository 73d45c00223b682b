//! Which member of which cluster a store is, and its first start (D14).

use std::path::PathBuf;

use bytes::Bytes;
use engine::StoreIdent;
use slog::{Logger, info};
use store::{Engines, StoreError};
use types::{ClusterId, ClusterKind, InstanceId, RegionDescriptor, StoreId};

use super::agreement::{layer_in_words, setting_of};
use super::any_layer::AnyLayer;
use crate::error::Error;

/// The place of a store in a static cluster.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This member.
    pub store: StoreId,
    /// All members, this one among them.
    pub members: Vec<StoreId>,
    /// The borders of the first regions. They count only when the store is created.
    pub split_keys: Vec<Bytes>,
    /// Whether empty engines get a store with the first regions.
    pub first_start: bool,
    /// Whether empty engines get a store without regions, for a cluster that has begun.
    pub joins: bool,
    /// Where the engines are. Error messages name it.
    pub data_dir: PathBuf,
    /// The layer that serves all requests; `None` for raw keys.
    pub layer: Option<AnyLayer>,
}

impl MemberConfig {
    /// The first regions of the cluster.
    ///
    /// # Errors
    /// `Config`, when no member can be opened with this configuration.
    pub fn first_regions(&self) -> Result<Vec<RegionDescriptor>, Error> {
        let regions = store::layout::static_regions(&self.members, &self.split_keys).map_err(Error::Config)?;
        if self.joins && self.first_start {
            let cause = "first_start is for new clusters, joins for old ones: say one of them";
            return Err(Error::Config(cause.to_owned()));
        }
        if !self.members.contains(&self.store) {
            return Err(Error::Config(format!("store {} is not among the members", self.store)));
        }
        self.layer.iter().try_for_each(|layer| layer.check(&self.split_keys))?;
        Ok(regions)
    }

    /// The kind of the cluster (T21).
    ///
    /// # Errors
    /// `Config`, when the name of the layer is not allowed.
    pub fn kind(&self) -> Result<ClusterKind, Error> {
        self.layer.as_ref().map_or(Ok(ClusterKind::Raw), AnyLayer::kind)
    }

    /// The identity of the store in `engines`, which must be this member. Bootstraps empty engines, with `instance`, if
    /// the configuration allows it.
    ///
    /// # Errors
    /// Engines of another member or layer, empty engines at a later start, and the engines' own.
    pub fn identify(
        &self,
        engines: &Engines,
        first_regions: &[RegionDescriptor],
        instance: InstanceId,
        logger: &Logger,
    ) -> Result<StoreIdent, Error> {
        let kind = self.kind()?;
        match store::bootstrapped(engines)? {
            Some(found) if (found.cluster, found.store) == (self.cluster, self.store) => {
                if found.kind == kind {
                    return Ok(found);
                }
                Err(Error::Config(format!(
                    "{} was created with {}, and is opened with {}: a cluster keeps its kind for life; correct {}, or use another \
                     directory",
                    self.data_dir.display(),
                    layer_in_words(found.kind),
                    layer_in_words(kind),
                    setting_of([found.kind, kind])
                )))
            }
            Some(found) => {
                let cause = format!(
                    "{} belongs to store {} of cluster {}, not to store {} of cluster {}",
                    self.data_dir.display(),
                    found.store,
                    found.cluster,
                    self.store,
                    self.cluster
                );
                Err(StoreError::Ident { cause }.into())
            }
            None if !self.first_start && !self.joins => {
                Err(Error::NotBootstrapped(self.data_dir.display().to_string()))
            }
            None => {
                let ident = StoreIdent { cluster: self.cluster, store: self.store, instance, kind };
                // A member that joins gets its regions from the other members.
                let regions = if self.joins { &[] } else { first_regions };
                store::bootstrap(engines, ident, regions)?;
                info!(logger, "store bootstrapped"; "store_id" => self.store.0, "regions" => regions.len());
                Ok(ident)
            }
        }
    }
}
