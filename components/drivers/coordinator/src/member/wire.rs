//! The questions of a member, on its network.

use std::future::ready;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use engine::StoreIdent;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::Reply;
use node::members::{AskResponder, Network, Sealed};
use prost::Message;
use proto::cluster::{Answer, Question, question};
use proto::members::ClusterQuestion;
use proto::remote;
use proto::remote::request::Kind as Request;
use store::WeakStoreHandle;
use types::{RequestError, StoreId};

use crate::discovery::{Destination, Wire};

/// Carries questions by [`Network::ask`]. The network finds the address itself.
pub(super) struct MemberWire {
    pub(super) network: Arc<dyn Network>,
    pub(super) ident: StoreIdent,
    /// Set before the first question.
    pub(super) store: OnceLock<WeakStoreHandle>,
}

impl MemberWire {
    pub(super) fn question(&self, request: Request) -> Question {
        let kind = Some(question::Kind::Request(remote::Request { kind: Some(request) }));
        Question { cluster_id: self.ident.cluster.0, kind }
    }

    /// Sends a request to another member, within this call.
    pub(super) fn request(&self, to: StoreId, request: Request) -> Reply<Answer> {
        self.ask(&Destination::store(to), self.question(request))
    }
}

impl Wire for MemberWire {
    /// The question leaves within this call.
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer> {
        let (Some(to), Some(store)) = (to.store, self.store.get().and_then(WeakStoreHandle::upgrade)) else {
            return Box::pin(ready(Err(RequestError::ServerIsBusy { reason: "the member is not open" })));
        };
        // Embedded clusters often share the default cluster id, so only the disk tells a member from a stranger.
        let instance = store.instance_of(to).map_or(0, |instance| instance.0);
        let question = ClusterQuestion { question: Some(question), instance }.encode_to_vec().into();
        let (sender, receiver) = oneshot::channel();
        // The caller may have stopped waiting.
        let responder = AskResponder::new(move |answer: Result<Bytes, RequestError>| drop(sender.send(answer)));
        self.network.ask(to, Sealed::received(self.ident, question), responder);
        Box::pin(receiver.map(|answer| {
            let unknown = |reason| RequestError::Undetermined { reason };
            let answer = answer.map_err(|_| unknown("the question was lost"))??;
            Answer::decode(answer).map_err(|_| unknown("the member's answer does not decode"))
        }))
    }
}
