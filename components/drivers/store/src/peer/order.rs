//! An order of a recovery, on its way through a peer's mailbox to the lifecycle (U8, U9).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use proto::recovery::Response;
use types::{PeerId, Records, RegionDescriptor, RequestError, Responder};

pub(crate) type RecoveryResponder = Responder<Result<Response, RequestError>>;

/// Ends a peer, starts successors, or does both. An order that is dropped counts as refused.
pub(crate) struct Order {
    /// The peer and its region; `None` for a hole.
    pub(crate) ends: Option<(PeerId, RegionDescriptor)>,
    pub(crate) successors: Vec<RegionDescriptor>,
    /// For a successor of the system region.
    pub(crate) records: Records,
    /// For a successor of a static cluster's first region.
    pub(crate) next_id: Option<u64>,
    pub(crate) receipt: Arc<Receipt>,
}

/// Answers a request when the last of its orders has ended.
pub(crate) struct Receipt {
    open: AtomicUsize,
    responder: Mutex<Option<RecoveryResponder>>,
}

impl Receipt {
    pub(crate) fn new(orders: usize, responder: RecoveryResponder) -> Arc<Self> {
        Arc::new(Self { open: AtomicUsize::new(orders), responder: Mutex::new(Some(responder)) })
    }

    /// One order is carried out.
    pub(crate) fn count(&self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let Some(responder) = self.responder.get_mut().take() else { return };
        responder.respond(match self.open.get_mut() {
            0 => Ok(Response::default()),
            _ => Err(RequestError::ServerIsBusy { reason: "peers have changed since the store's report" }),
        });
    }
}
