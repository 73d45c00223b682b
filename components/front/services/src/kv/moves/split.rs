//! Splitting a region at given keys.

use bytes::Bytes;
use node::agent::{Kinds, Purpose, RequestedSplit, SplitRequests};
use slog::Logger;
use store::StoreHandle;
use types::{RegionDescriptor, RequestError};

use super::ask::ask;
use super::kind::KindCheck;

/// Splits the store's regions; cheap to clone.
#[derive(Clone)]
pub struct Splits {
    store: StoreHandle,
    requests: SplitRequests,
    kind: KindCheck,
    logger: Logger,
}

impl Splits {
    /// Splits regions of `store`, which has a source of ids. `requests` holds the regions while their splits are under
    /// way. In a cluster that may be open, the store asks the coordinator by `kinds`.
    pub fn new(store: StoreHandle, requests: SplitRequests, kinds: Option<Kinds>, logger: Logger) -> Self {
        Self { kind: KindCheck::new(store.clone(), kinds), store, requests, logger }
    }

    /// The check that each split passes first.
    pub(crate) fn kind_check(&self) -> &KindCheck {
        &self.kind
    }

    /// Splits a region that this store leads at keys, in any order. `region` has the range and the epoch that
    /// the caller knows. Returns the regions that there are then, in the order of their keys; the region itself alone,
    /// when it begins at the only key.
    ///
    /// # Errors
    /// The store's, or that the keys do not fit the cluster's kind. With very many keys, a part of them may have been
    /// split at before it.
    pub async fn split(
        &self,
        region: &RegionDescriptor,
        keys: Vec<Bytes>,
    ) -> Result<Vec<RegionDescriptor>, RequestError> {
        ask(|responder| self.kind.check(Purpose::of_split(&keys), responder)).await?;
        let mut split = RequestedSplit::new(region, keys, &self.requests)?;
        loop {
            let (region, epoch, keys) = split.next_command();
            let regions = ask(|responder| self.store.split_at(region, epoch, keys, responder)).await?;
            if let Some(regions) = split.applied(regions, &self.logger) {
                return Ok(regions);
            }
        }
    }
}
