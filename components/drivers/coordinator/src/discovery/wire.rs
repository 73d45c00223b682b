//! How a question travels to another store.

use std::time::Duration;

use futures::channel::oneshot;
use layer::{Executor, Reply, strict_timeout};
use proto::cluster::refusal::Code;
use proto::cluster::{Answer, Gossip, Question, Refusal, answer};
use proto::recovery;
use store::StoreHandle;
use types::{Responder, StoreId};

use super::membership::MembershipList;

/// Most bytes of a question or an answer. The first records are the largest content.
pub const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// Another store. A server's seed has only an address, and an embedded member may have only an id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// Its id, if that is known.
    pub store: Option<StoreId>,
    /// Its address; empty if that is not known.
    pub address: String,
}

impl Destination {
    /// The server at `host:port`.
    pub fn at(address: impl Into<String>) -> Self {
        Self { store: None, address: address.into() }
    }

    /// A store whose address the wire knows, or does not need.
    pub fn store(store: StoreId) -> Self {
        Self { store: Some(store), address: String::new() }
    }

    pub(super) fn in_membership_list(membership: &MembershipList, store: StoreId) -> Self {
        Self { store: Some(store), address: membership.address_of(store).unwrap_or_default().to_owned() }
    }

    /// Whether both lead to the same store, as far as ids and spelling show.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self.store, other.store) {
            (Some(store), Some(other)) => store == other,
            _ => !self.address.is_empty() && self.address == other.address,
        }
    }
}

/// Carries questions to [`Hosted::answer`](super::Hosted::answer) of other stores.
pub trait Wire: Send + Sync + 'static {
    /// Delivers a question at most once. The error is `Undetermined` if the question may have arrived. The reply needs
    /// no timeout, because the caller drops it.
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer>;
}

/// The answer to a question that had no effect.
pub fn refusal(code: Code, reason: impl ToString) -> Answer {
    Answer { kind: Some(answer::Kind::Refusal(Refusal { code: code.into(), reason: reason.to_string() })) }
}

/// The answer of a store to the driver of a recovery.
pub(crate) fn answer_recovery(store: Option<StoreHandle>, request: recovery::Request) -> Reply<Answer> {
    let (sender, answer) = oneshot::channel();
    if let Some(store) = store {
        store.answer_recovery(
            request,
            Responder::new(move |result: Result<_, _>| drop(sender.send(Answer::from(result)))),
        );
    }
    Box::pin(async move { Ok(answer.await.unwrap_or_else(|_| refusal(Code::Invalid, "the store is not open"))) })
}

/// Asks a question whose answer is gossip. The error is the cause in words.
pub(super) async fn ask_for_gossip(
    reply: Reply<Answer>,
    executor: &dyn Executor,
    limit: Duration,
) -> Result<Gossip, String> {
    let answer = strict_timeout(executor, limit, reply).await.ok_or_else(|| format!("no answer within {limit:?}"))?;
    match answer.map_err(|error| error.to_string())?.kind {
        Some(answer::Kind::Gossip(gossip)) => Ok(gossip),
        Some(answer::Kind::Refusal(refusal)) => Err(refusal.reason),
        _ => Err("the answer is of another kind".to_owned()),
    }
}
