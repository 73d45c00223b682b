//! The coordinator of a cluster with replicas, as the parts of a member see it.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::StoreIdent;
use layer::Reply;
use routes::Seek;
use types::{Peer, RegionDescriptor, StoreId};

use super::member::Member;
use super::network::AskResponder;

/// A member's way to the hosted coordinator. Only a member that is opened with `replicas` has one. The crate
/// `coordinator` implements it. No method blocks.
pub trait Coordination: Send + Sync + 'static {
    /// Answers a question that has come to `member` by [`Network::ask`](super::Network::ask).
    fn answer(&self, member: &Member, from: StoreIdent, question: Bytes, responder: AskResponder);

    /// Whether the member has a membership list. Until then, its cluster works as a static one.
    fn has_membership_list(&self) -> bool;

    /// The members in that list that were not removed. None without a list.
    fn members(&self) -> BTreeSet<StoreId>;

    /// The address of another member, by the membership list.
    fn address_of(&self, store: StoreId) -> Option<String>;

    /// A region and its leader, from the coordinator. The answer may be stale.
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)>;
}
