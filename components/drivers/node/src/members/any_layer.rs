//! The layer in a member's configuration.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use layer::Executor;
use store::StoreHandle;
use types::{ClusterKind, LayerName};

use super::network::Network;
use super::status::MemberStatus;
use crate::error::Error;

/// The [`Host`](layer::Host) of a layer, without its type.
pub(crate) type AnyHost = Box<dyn Any + Send + Sync>;

pub(crate) type Attach =
    dyn Fn(&StoreHandle, &Arc<dyn Network>, &MemberStatus, Arc<dyn Executor>) -> AnyHost + Send + Sync;

/// A layer without its type, as a configuration holds it.
#[derive(Clone)]
pub struct AnyLayer {
    pub(crate) name: &'static str,
    pub(crate) row: fn(&[u8]) -> Option<&[u8]>,
    pub(crate) attach: Arc<Attach>,
}

impl AnyLayer {
    /// The kind of a cluster with this layer.
    ///
    /// # Errors
    /// `Config`, when the layer's name is not allowed.
    pub fn kind(&self) -> Result<ClusterKind, Error> {
        LayerName::new(self.name).map(ClusterKind::Layer).ok_or_else(|| {
            Error::Config(format!(
                "Layer::NAME is {:?}: give 1 to {} lower-case letters, digits, - and _, and neither raw nor open",
                self.name,
                LayerName::MAX_BYTES
            ))
        })
    }

    /// Checks that a cluster can have this layer and these first borders (T7).
    ///
    /// # Errors
    /// `Config`, when the layer's name is not allowed, or a key is not a row.
    pub fn check(&self, split_keys: &[Bytes]) -> Result<(), Error> {
        self.kind()?;
        let Some(key) = split_keys.iter().find(|key| (self.row)(key) != Some(&key[..])) else { return Ok(()) };
        let key = key.escape_ascii();
        let name = self.name;
        Err(Error::Config(format!("the split key \"{key}\" is not a row of the layer {name}: give whole rows")))
    }
}

impl fmt::Debug for AnyLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
