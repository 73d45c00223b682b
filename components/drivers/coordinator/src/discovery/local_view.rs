//! What one store knows of its cluster, and how gossip and its own system peer change that (C7). No IO and no clock.

use std::sync::Arc;

use engine::StoreIdent;
use proto::cluster::{self, Gossip};
use store::RegionView;
use types::{ClusterId, StoreId, Term, planted};

use super::error::HostedError;
use super::membership::{Entry, MembershipList};
use super::wire::Destination;

/// The leader of the system region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its store.
    pub store: StoreId,
    /// Its term.
    pub term: Term,
    /// The store's address; empty if the membership list has none.
    pub address: String,
}

impl Leader {
    pub(super) fn destination(&self) -> Destination {
        Destination { store: Some(self.store), address: self.address.clone() }
    }
}

/// How far a store is on its way into a cluster.
#[derive(Clone, Debug, Default)]
pub(super) enum JoinState {
    /// It has no ident and no intent. It may hold the membership list of a member that has gossiped with it.
    #[default]
    Empty,
    /// It asks its seeds whether it may found a cluster.
    Asking,
    /// It writes its bootstrap as a founder.
    Founding,
    /// That write has failed, and may still become durable. So the store is never empty again in this process.
    Broken(HostedError),
    /// It has no ident yet, and joins this cluster.
    Joining(ClusterId),
    /// It has an ident.
    Member(StoreIdent),
}

/// What this store knows of its cluster.
#[derive(Default)]
pub(super) struct LocalView {
    pub(super) join_state: JoinState,
    /// Whether this process has founded the cluster.
    pub(super) has_founded: bool,
    /// Whether the store was told that its cluster has a hosted coordinator.
    pub(super) searches: bool,
    /// The store's own addresses. The start number is 0 until this process has written the entry into the membership
    /// list.
    own: Entry,
    /// Another address that the store's entry has had, until it is checked (C15).
    pub(super) other_address: Option<String>,
    /// With its digest.
    membership: Option<(Arc<MembershipList>, u32)>,
    /// The leader with the highest term.
    newest: Option<cluster::Leader>,
    /// The store of the last leader before that one.
    pub(super) former: Option<StoreId>,
    /// The term in which the store's own peer leads.
    leads: Option<Term>,
}

impl LocalView {
    pub(super) fn new(join_state: JoinState, address: String, status_address: String) -> Self {
        let own = Entry { address, status_address, ..Entry::default() };
        Self { join_state, own, ..Self::default() }
    }

    pub(super) fn ident(&self) -> Option<StoreIdent> {
        match self.join_state {
            JoinState::Member(ident) => Some(ident),
            _ => None,
        }
    }

    pub(super) fn id(&self) -> Option<StoreId> {
        self.ident().map(|ident| ident.store)
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match self.join_state {
            JoinState::Member(StoreIdent { cluster, .. }) | JoinState::Joining(cluster) => Some(cluster),
            _ => self.membership_list().map(|membership| membership.cluster),
        }
    }

    pub(super) fn membership_list(&self) -> Option<&Arc<MembershipList>> {
        self.membership.as_ref().map(|(membership, _)| membership)
    }

    pub(super) fn digest(&self) -> Option<u32> {
        self.membership.as_ref().map(|(_, digest)| *digest)
    }

    pub(super) fn leads(&self) -> Option<Term> {
        self.leads
    }

    pub(super) fn newest_term(&self) -> Term {
        Term(self.newest.map_or(0, |newest| newest.term))
    }

    pub(super) fn leader(&self) -> Option<Leader> {
        let newest = self.newest.filter(|newest| !newest.is_doubted)?;
        let store = StoreId(newest.store_id);
        let address = self.membership_list()?.address_of(store).unwrap_or_default().to_owned();
        Some(Leader { store, term: Term(newest.term), address })
    }

    /// Whether a membership list has this store with its disk.
    pub(super) fn is_in(&self, membership: &MembershipList) -> bool {
        self.ident()
            .is_some_and(|ident| ident.cluster == membership.cluster && membership.names(ident.store, ident.instance))
    }

    /// Goes on to a state in a cluster, and forgets what members of another cluster have told.
    pub(super) fn enter(&mut self, join_state: JoinState) {
        self.join_state = join_state;
        match self.membership_list().cloned() {
            Some(membership) if Some(membership.cluster) == self.cluster() => self.merge(&membership),
            _ => (self.membership, self.newest) = (None, None),
        }
    }

    /// Takes all that is newer in a membership list of the store's cluster.
    pub(super) fn merge(&mut self, other: &MembershipList) {
        let mut merged = MembershipList::clone(self.membership_list().map_or(other, |known| &**known));
        merged.merge(other);
        self.write_own_entry(&mut merged);
        if self.membership_list().is_none_or(|known| **known != merged) {
            let digest = merged.digest();
            self.membership = Some((Arc::new(merged), digest));
        }
    }

    /// A store never adds itself: only the coordinator's records do (C8). The start number need not be durable, because
    /// the store raises the number each time that it finds an entry that this process has not written.
    fn write_own_entry(&mut self, membership: &mut MembershipList) {
        let Some(ident) = self.ident().filter(|_| self.is_in(membership)) else { return };
        let entry = membership.stores.get_mut(&ident.store).expect("the membership list names the store");
        if entry.address != self.own.address && !entry.address.is_empty() {
            self.other_address = Some(entry.address.clone());
        }
        if *entry != self.own || self.own.start == 0 {
            (self.own.instance, self.own.start) = (ident.instance, entry.start.saturating_add(1));
            *entry = self.own.clone();
        }
    }

    /// The store's side of a gossip exchange, without its clock and its membership list.
    pub(super) fn tell(&self) -> Gossip {
        Gossip {
            cluster_id: self.cluster().unwrap_or_default().0,
            store_id: self.id().unwrap_or_default().0,
            leader: self.newest,
            digest: self.digest(),
            ..Gossip::default()
        }
    }

    /// Takes the other side of a gossip exchange, with its membership list if it has sent one. Returns whether that
    /// side is known to be of the same cluster: by a membership list that fits, or by the same digest. Only then does
    /// its leader count.
    pub(super) fn hear(&mut self, gossip: &Gossip, membership: Option<&MembershipList>) -> bool {
        if let Some(membership) = membership.filter(|membership| self.takes(membership, gossip)) {
            self.merge(membership);
        }
        let is_ours = self.membership.as_ref().is_some_and(|(own, digest)| match membership {
            Some(membership) => own.fits(membership),
            None => own.cluster == ClusterId(gossip.cluster_id) && gossip.digest == Some(*digest),
        });
        if let Some(leader) = gossip.leader.filter(|_| is_ours) {
            self.hear_leader(leader, leader.store_id == gossip.store_id);
        }
        is_ours
    }

    fn takes(&self, membership: &MembershipList, gossip: &Gossip) -> bool {
        match self.join_state {
            _ if self.cluster().is_some_and(|cluster| cluster != membership.cluster) => false,
            _ if self.membership_list().is_some_and(|own| !own.fits(membership)) => false,
            JoinState::Founding | JoinState::Broken(_) => false,
            _ if self.membership.is_some() || self.searches => true,
            JoinState::Empty | JoinState::Asking if planted!("met-seed-is-empty") => false,
            // The address of any other store may have passed to a server that is meant for another cluster. And empty
            // seeds must not keep the membership list of a cluster without members alive among themselves.
            JoinState::Empty | JoinState::Asking => gossip.is_for_seed && gossip.store_id != 0,
            JoinState::Joining(_) => true,
            JoinState::Member(_) => self.is_in(membership),
        }
    }

    /// Only a witness ends the doubt about a known leader. Hearsay would bring a dead leader back.
    fn hear_leader(&mut self, mut leader: cluster::Leader, is_witness: bool) {
        if self.id() == Some(StoreId(leader.store_id)) {
            leader.is_doubted = self.leads != Some(Term(leader.term));
        }
        let term = self.newest_term().0;
        if leader.store_id != 0 && (leader.term > term || leader.term == term && is_witness) {
            let replaced = self.newest.replace(leader).filter(|replaced| replaced.store_id != leader.store_id);
            self.former = replaced.map(|replaced| StoreId(replaced.store_id)).or(self.former);
        }
    }

    /// A call to the leader of this term has failed.
    pub(super) fn doubt(&mut self, term: Term) {
        if let Some(newest) = self.newest.as_mut().filter(|newest| newest.term <= term.0) {
            newest.is_doubted = self.leads != Some(Term(newest.term));
        }
    }

    /// Takes a change of the store's own peer of the system region.
    pub(super) fn see(&mut self, view: &RegionView) {
        let Some(ident) = self.ident() else { return };
        self.merge(&MembershipList { cluster: ident.cluster, system: (*view.descriptor).clone(), stores: [].into() });
        self.leads = (view.role == region::Role::Leader).then_some(view.term);
        match self.leads.map(|_| view.peer).or(view.leader) {
            Some(leader) => {
                let leader = cluster::Leader { store_id: leader.store_id.0, term: view.term.0, is_doubted: false };
                self.hear_leader(leader, true);
            }
            None => self.doubt(view.term),
        }
    }

    /// The store's own peer is gone, or the store has failed.
    pub(super) fn lose_peer(&mut self) {
        if let Some(term) = self.leads.take() {
            self.doubt(term);
        }
    }
}
