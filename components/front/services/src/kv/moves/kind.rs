//! Checks whether a request fits the cluster's *kind*. A cluster holds raw keys or transactional keys, and never both
//! (T21). A new cluster is *open* until the coordinator has decided its kind, which a client's request can cause.

use node::agent::{Kinds, Purpose, Verdict};
use store::StoreHandle;
use types::{ClusterKind, RequestError, Responder};

/// Checks requests against the cluster's kind; cheap to clone.
#[derive(Clone)]
pub struct KindCheck {
    store: StoreHandle,
    kinds: Option<Kinds>,
}

impl KindCheck {
    /// Creates the check. `kinds` asks the coordinator for the kind. It may be `None` only for a store that knows its
    /// kind.
    pub(super) fn new(store: StoreHandle, kinds: Option<Kinds>) -> Self {
        Self { store, kinds }
    }

    /// Answers true if the store shall serve the request, and false if the request succeeds without a write, as a raw
    /// range delete does in a transactional cluster. A store that believes the cluster open asks the coordinator first,
    /// which may decide the kind. Other stores answer within this call.
    ///
    /// The error is `Invalid` for a client of the wrong kind, and `ServerIsBusy` without an answer of the coordinator.
    pub fn check(&self, purpose: Purpose, responder: Responder<Result<bool, RequestError>>) {
        match (self.store.kind(), &self.kinds) {
            (ClusterKind::Open, Some(kinds)) => {
                kinds.ask(purpose, Responder::new(move |kind| responder.respond(judge(purpose, kind))));
            }
            (ClusterKind::Open, None) => responder.respond(judge(purpose, None)),
            (kind, _) => responder.respond(judge(purpose, Some(kind))),
        }
    }
}

fn judge(purpose: Purpose, kind: Option<ClusterKind>) -> Result<bool, RequestError> {
    let silent = RequestError::ServerIsBusy { reason: "the coordinator has not told the kind of this new cluster" };
    match purpose.verdict(kind.ok_or(silent)?) {
        Verdict::Serve => Ok(true),
        Verdict::Skip => Ok(false),
        Verdict::Refuse(reason) => Err(RequestError::Invalid { reason }),
    }
}
