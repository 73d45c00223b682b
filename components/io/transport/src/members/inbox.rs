//! What comes to a member from the others.

use std::sync::Arc;

use bytes::Bytes;
use engine::StoreIdent;
use futures::future::BoxFuture;
use node::members::{Member, Sealed};
use node::serve::request::{RegionResponse, execute};
use region::RegionMessage;
use runtime::clock::Clock;
use snapshot::{Received, Reception, Refusal, Transfer};
use store::{Position, Signal};
use types::limits::MAX_APPEND_BYTES;
use types::{ClusterId, ClusterKind, InstanceId, Instant, RequestError, Responder, StoreId};

use super::address_book::AddressBook;
use super::wire::{self, Introduction, MemberCall};
use crate::{AddressResolver, Answer, InstanceCheck, InstanceError, Receiver, ResolveError, StoreIdentity};

/// A member as the transport sees it.
pub(crate) struct Inbox {
    pub(crate) member: Member,
    pub(crate) book: Arc<AddressBook>,
    pub(crate) address: String,
}

impl Clock for Inbox {
    fn now(&self) -> Instant {
        self.member.store().now()
    }
}

impl Receiver for Inbox {
    fn receive(&self, message: RegionMessage) {
        // Before that it promises nothing: the others might not know its disk again.
        if self.member.takes_part() {
            self.member.store().receive(message);
        }
    }

    fn signal(&self, signal: Signal) {
        if self.member.takes_part() {
            self.member.store().receive_signal(signal);
        }
    }

    /// Members compare their kinds by their cards, so that both sides can say what differs.
    fn kind(&self) -> ClusterKind {
        ClusterKind::Open
    }

    fn call(&self, from: StoreIdentity, question: Bytes, answer: Answer) {
        // The kind is on the card. A member of another kind is never met, so none of its requests opens.
        let from =
            StoreIdent { cluster: from.cluster, store: from.store, instance: from.instance, kind: ClusterKind::Open };
        match wire::decode_question(question) {
            Ok(MemberCall::Meet(Introduction { card, setup, address }))
                if card.ident == StoreIdent { kind: card.ident.kind, ..from } =>
            {
                if let Some(reason) = self.member.turns_away(&card) {
                    return answer.give(wire::turned_away(reason));
                }
                self.book.learn(from.store, &address);
                let (member, own) = (self.member.clone(), self.address.clone());
                // It may write the guest's disk down.
                tokio::task::spawn_blocking(move || {
                    member.compare(&[(card.clone(), setup)]);
                    answer.give(wire::card_answer(&member.greet(&card), member.setup(), &own));
                });
            }
            Ok(MemberCall::Region(header, request)) => {
                let store = self.member.store();
                let responder =
                    Responder::new(move |answered| answer.give(wire::region_answer(within_frame(answered))));
                match Sealed::received(from, request).open(store).filter(|_| !self.member.is_refused()) {
                    Some(request) => execute(store, header, request, responder),
                    None => responder.respond(Err(RequestError::ServerIsBusy { reason: "the members have not met" })),
                }
            }
            Ok(MemberCall::Cluster(question)) => {
                let responder = Responder::new(move |answered| answer.give(wire::cluster_answer(answered)));
                self.member.answer(Sealed::received(from, question), responder);
            }
            _ => {
                let reason = "this member does not understand the question: it may run an earlier release".to_owned();
                answer.give(wire::region_answer(Err(RequestError::Invalid { reason })));
            }
        }
    }

    fn offer_snapshot(&self, from: StoreId, message: &RegionMessage, manifest: Bytes) -> Result<Reception, Refusal> {
        self.member.store().offer_snapshot(from, message, manifest)
    }

    fn snapshot_received(&self, message: RegionMessage, received: Received, transfer: Transfer) -> Result<(), Refusal> {
        self.member.store().snapshot_received(message, received, transfer);
        Ok(())
    }

    fn other_cluster(&self, store: StoreId, cluster: ClusterId) {
        self.member.compare_cluster(store, cluster);
    }

    fn is_banned(&self, other: StoreId) -> bool {
        self.member.store().is_banned(other)
    }

    fn banned_by(&self, other: StoreId) {
        self.member.store().hear_of_ban(other);
    }

    fn position_of(&self, other: StoreId) -> Option<Position> {
        self.member.store().position_of(other)
    }

    fn check_position(&self, by: StoreId, told: &Position) -> bool {
        self.member.store().check_position(by, told)
    }

    fn unreachable(&self, store: StoreId) {
        self.member.store().unreachable(store);
    }
}

/// A frame beyond the transport's bound would end the connection of all calls. The request may have written.
fn within_frame(answered: Result<RegionResponse, RequestError>) -> Result<RegionResponse, RequestError> {
    // A pair travels with three tags and three lengths.
    let bytes = |(key, value): &(Bytes, Bytes)| key.len() + value.len() + 15;
    match answered {
        Ok(RegionResponse::Pairs { pairs, .. }) if pairs.iter().map(bytes).sum::<usize>() > MAX_APPEND_BYTES => {
            let reason = format!("the answer would be larger than {MAX_APPEND_BYTES} bytes: ask for fewer keys");
            Err(RequestError::Invalid { reason })
        }
        Ok(RegionResponse::Layer(answer)) if answer.len() > MAX_APPEND_BYTES => {
            Err(RequestError::Undetermined { reason: "the layer's answer is too large for the network" })
        }
        answered => answered,
    }
}

impl AddressResolver for Inbox {
    /// Addresses that the program names win (C7). Members with a membership list exchange no cards, so the membership
    /// list is newer than those.
    fn resolve(&self, store: StoreId) -> BoxFuture<'static, Result<String, ResolveError>> {
        let found =
            self.book.named(store).or_else(|| self.member.address_of(store)).or_else(|| self.book.learned(store));
        Box::pin(std::future::ready(found.ok_or(ResolveError::Unknown(store))))
    }
}

impl InstanceCheck for Inbox {
    /// Members meet before they send each other anything else, so a disk that is not known has not been met.
    fn check(&self, store: StoreId, came: InstanceId) -> Result<(), InstanceError> {
        match self.member.store().instance_of(store) {
            Some(known) => InstanceError::compare(store, known, came),
            None => Err(InstanceError::Unavailable { store, cause: "the two members have not met yet".to_owned() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_beyond_a_frame_are_refused() {
        let pair = (Bytes::new(), Bytes::from(vec![0; 1 << 20]));
        let fits = |count| {
            within_frame(Ok(RegionResponse::Pairs { pairs: vec![pair.clone(); count], exhausted: true })).is_ok()
        };
        assert!(fits(31) && !fits(32));
    }
}
