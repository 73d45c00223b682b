//! Ids for new regions from the placement driver.

use std::sync::Arc;

use client::{PdClient, SplitReason};
use slog::{Logger, info};
use store::{SplitConfig, SplitIds, SplitIdsAnswer, WeakStoreHandle};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use types::{RegionDescriptor, RegionId, Responder};

use super::requested::SplitRequests;

/// Most calls under way at a time; whoever asks beyond is told that there are no ids now.
const MAX_CALLS: usize = 64;

/// The placement driver as those who split regions see it.
pub struct PdSplits {
    pd: PdClient,
    runtime: Handle,
    store: WeakStoreHandle,
    sizes: SplitConfig,
    requests: SplitRequests,
    calls: Arc<Semaphore>,
    logger: Logger,
}

impl PdSplits {
    /// Asks `pd` from tasks of `runtime`, for a store that splits its regions by `sizes`.
    pub fn new(pd: PdClient, runtime: Handle, store: WeakStoreHandle, sizes: SplitConfig, logger: Logger) -> Self {
        let calls = Arc::new(Semaphore::new(MAX_CALLS));
        Self { pd, runtime, store, sizes, requests: SplitRequests::default(), calls, logger }
    }

    /// Where splits that are asked for are noted: the others are the store's own.
    pub fn requests(&self) -> SplitRequests {
        self.requests.clone()
    }

    /// Why a region is split: the placement driver scatters the parts of a busy one.
    fn reason(&self, region: RegionId) -> SplitReason {
        if self.requests.has(region) {
            return SplitReason::Admin;
        }
        let size = self.store.upgrade().and_then(|store| store.region_size(region)).unwrap_or_default();
        if self.sizes.is_exceeded_by(size) { SplitReason::Size } else { SplitReason::Load }
    }
}

impl SplitIds for PdSplits {
    fn ask(&self, region: &RegionDescriptor, count: usize, responder: Responder<Option<SplitIdsAnswer>>) {
        let (Ok(permit), Ok(count)) = (Arc::clone(&self.calls).try_acquire_owned(), u32::try_from(count)) else {
            return responder.respond(None);
        };
        let (pd, logger, region) = (self.pd.clone(), self.logger.clone(), region.clone());
        let reason = self.reason(region.id);
        self.runtime.spawn(async move {
            let answer = pd.ask_batch_split(&region, count, reason).await;
            drop(permit);
            let ids = answer.inspect_err(|error| {
                info!(logger, "no ids for new regions"; "region_id" => region.id.0, "reason" => %error);
            });
            responder.respond(ids.ok());
        });
    }
}
