//! Splits a region at the keys that a client or an administrator has given.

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
    /// Creates the splitter for `store`, which must have a source of new region ids. `requests` records the regions
    /// whose splits are in progress. `kinds` asks the coordinator for the cluster's kind (raw or transactional). It is
    /// needed in a new cluster, which has no kind until a client's request chooses one.
    pub fn new(store: StoreHandle, requests: SplitRequests, kinds: Option<Kinds>, logger: Logger) -> Self {
        Self { kind: KindCheck::new(store.clone(), kinds), store, requests, logger }
    }

    /// Returns the check of the cluster's kind, which each split passes first.
    pub(crate) fn kind_check(&self) -> &KindCheck {
        &self.kind
    }

    /// Splits a region that this store leads at the keys, which may come in any order. `region` has the range and the
    /// epoch that the caller knows. Returns the resulting regions in the order of their keys. If the only key is the
    /// region's start, the result is the unchanged region.
    ///
    /// # Errors
    /// The store's error, or that the keys do not fit the cluster's kind. Very many keys need several commands, so the
    /// region may have been split at some of the keys before the error.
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
