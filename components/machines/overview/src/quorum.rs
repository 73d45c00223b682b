//! Which regions cannot be read or written, because most of their voters are missing or elect no leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{RegionId, StoreId};

use crate::answers::{Peer, Region, Store, StoreNow, Vitals};

/// A store reports every 10 s. One whose last report is at most so much older than the newest report of all stores
/// runs, even if its status port cannot be reached from here.
const RECENT: Duration = Duration::from_secs(15);

/// The stores' answers to a question for their status.
#[derive(Clone, Debug, Default)]
pub struct Probes {
    /// Those that answered.
    pub answers: BTreeMap<StoreId, StoreNow>,
    /// Those whose status port gave no answer, and why.
    pub unanswered: BTreeMap<StoreId, String>,
    /// Those of them that the other stores miss too, or that the coordinator has not heard of lately. Also stores
    /// that were given up while regions still name them.
    pub silent: BTreeSet<StoreId>,
}

/// Why a region has no quorum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// These stores are silent, and most of its voters are there.
    Silent(Vec<StoreId>),
    /// Its members run and have no leader.
    NoLeader,
}

impl Probes {
    /// A store's evidence, if the store gave some.
    pub fn vitals(&self, store: StoreId) -> Option<&Vitals> {
        self.answers.get(&store)?.vitals.as_ref()
    }

    /// The evidence of all stores that gave some.
    pub(crate) fn all_vitals(&self) -> impl Iterator<Item = (StoreId, &Vitals)> {
        self.answers.iter().filter_map(|(store, now)| Some((*store, now.vitals.as_ref()?)))
    }

    /// The stores of a region's members that say that they lead it. A deposed leader may still say so for a moment.
    pub(crate) fn claimants(&self, region: &Region) -> impl Iterator<Item = (StoreId, &Vitals)> {
        let members = region.peers.iter().map(|peer| StoreId(peer.store_id));
        members.filter_map(|store| Some((store, self.vitals(store).filter(|vitals| vitals.led.contains(&region.id))?)))
    }

    /// The store that leads a region. The coordinator remembers a leader that is gone.
    pub(crate) fn leader(&self, region: &Region) -> Option<StoreId> {
        let reported = region.leader_store();
        let claimant = self.claimants(region).map(|(store, _)| store).max_by_key(|store| Some(*store) == reported);
        claimant.or(reported.filter(|store| !self.silent.contains(store)))
    }

    /// Whether all stores that share a region with a store miss that store.
    fn is_missed(&self, store: StoreId) -> bool {
        let silences = self.all_vitals().filter_map(|(_, vitals)| vitals.silence_ms.get(&store.0));
        silences.min().is_some_and(|shortest| *shortest > 0)
    }

    /// Finds the silent stores among those that did not answer. When the coordinator answers, its state of them counts,
    /// too.
    pub fn judge(&mut self, stores: &[Store], has_pd: bool) {
        // A server that has lost its data joins as a new store. Without a coordinator it cannot, and it would keep
        // answering at the address of its old store.
        if !has_pd {
            let cause = "a server with an empty data directory answers at its address";
            let emptied = self.answers.iter().filter(|(_, now)| now.is_empty);
            self.unanswered.extend(emptied.map(|(store, _)| (*store, cause.to_owned())));
            self.answers.retain(|_, now| !now.is_empty);
        }
        // Only the coordinator's clock is in this: clocks differ.
        let newest = stores.iter().map(|store| store.store.last_heartbeat).max().unwrap_or(0);
        let is_heard = |store: &Store| has_pd && is_heard(store, newest) && !self.is_missed(store.id());
        let is_silent = |store: &&Store| self.unanswered.contains_key(&store.id()) && !is_heard(store);
        self.silent = stores.iter().filter(is_silent).map(Store::id).collect();
    }

    /// After [`judge`](Self::judge), adds the stores that were given up: regions name them, and they are not among
    /// the cluster's `stores`. Leaders report members as down only after minutes.
    pub fn miss_lost_stores(&mut self, stores: &[Store], regions: &[Region]) {
        let listed: BTreeSet<StoreId> = stores.iter().map(Store::id).collect();
        let named = regions.iter().flat_map(|region| &region.peers).map(|peer| StoreId(peer.store_id));
        self.silent.extend(named.filter(|store| !listed.contains(store)));
    }

    /// Why a region has no quorum; `None` when it has one, as far as is known.
    pub fn loss(&self, region: &Region) -> Option<Loss> {
        let is_silent = |peer: &&Peer| self.silent.contains(&StoreId(peer.store_id));
        // While members are replaced, the old and the new voters must both agree.
        for leaves_out in ["incomingvoter", "demotingvoter"] {
            let voters = region.peers.iter().filter(|peer| !peer.is(leaves_out) && !peer.is("learner"));
            let count = voters.clone().count();
            let missing = voters.filter(is_silent).count();
            if missing > 0 && count - missing <= count / 2 {
                let mut silent: Vec<StoreId> =
                    region.peers.iter().filter(is_silent).map(|peer| StoreId(peer.store_id)).collect();
                silent.sort_unstable();
                return Some(Loss::Silent(silent));
            }
        }
        if self.claimants(region).next().is_some() {
            return None;
        }
        let lacks = |store: &StoreId| {
            self.answers.get(store).is_some_and(|now| match &now.vitals {
                Some(vitals) => vitals.leaderless.contains(&region.id),
                None => now.regions_without_leader.contains(&region.id),
            })
        };
        // A store that is cut off misses leaders that others have: the leader's own store knows better.
        let leader = region.leader_store().filter(|leader| self.answers.contains_key(leader));
        let has_none = match leader {
            Some(leader) => lacks(&leader),
            None => region.peers.iter().any(|peer| lacks(&StoreId(peer.store_id))),
        };
        has_none.then_some(Loss::NoLeader)
    }

    /// Regions that stores miss a leader of, each with how many stores do.
    pub(crate) fn leaderless(&self) -> BTreeMap<RegionId, usize> {
        let mut regions = BTreeMap::new();
        for region in self.answers.values().flat_map(|now| &now.regions_without_leader) {
            *regions.entry(RegionId(*region)).or_default() += 1;
        }
        regions
    }
}

/// Whether the coordinator has heard of a store lately, when the newest report of all stores came at `newest`.
fn is_heard(store: &Store, newest: u64) -> bool {
    let since = Duration::from_nanos(newest.saturating_sub(store.store.last_heartbeat));
    !["Disconnected", "Down"].contains(&&*store.store.state_name) && since < RECENT
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    fn region(leader: u64, roles: &[(u64, &str)]) -> Region {
        let peers: Vec<_> = roles.iter().map(|(store, role)| json!({ "store_id": store, "role_name": role })).collect();
        serde_json::from_value(json!({ "id": 7, "peers": peers, "leader": { "store_id": leader } })).unwrap()
    }

    fn probes(silent: &[u64], leaderless: &[u64], healthy: &[u64]) -> Probes {
        let lacking = StoreNow { regions_without_leader: vec![7], ..StoreNow::default() };
        let lacking = leaderless.iter().map(|store| (StoreId(*store), lacking.clone()));
        let healthy = healthy.iter().map(|store| (StoreId(*store), StoreNow::default()));
        let silent = silent.iter().copied().map(StoreId).collect();
        Probes { answers: lacking.chain(healthy).collect(), silent, ..Probes::default() }
    }

    #[test]
    fn a_region_needs_most_of_its_voters() {
        let three = [(1, "Voter"), (2, "Voter"), (3, "")];
        assert_eq!(probes(&[2], &[], &[1, 3]).loss(&region(2, &three)), None, "the others elect a leader");
        let lost = Some(Loss::Silent(vec![StoreId(2), StoreId(3)]));
        assert_eq!(probes(&[2, 3], &[], &[1]).loss(&region(2, &three)), lost);
        assert_eq!(probes(&[2, 3], &[], &[1]).loss(&region(1, &three)), lost, "its leader cannot do anything either");
        let with_learner = [(1, "Voter"), (2, "learner"), (3, "Learner")];
        assert_eq!(probes(&[2, 3], &[], &[1]).loss(&region(1, &with_learner)), None);
        let replacing = [(1, "Voter"), (2, "Voter"), (3, "DemotingVoter"), (4, "IncomingVoter")];
        assert_eq!(probes(&[3], &[], &[1, 2, 4]).loss(&region(1, &replacing)), None);
        assert!(probes(&[2, 3], &[], &[1, 4]).loss(&region(1, &replacing)).is_some(), "one of three old voters");
    }

    #[test]
    fn the_leaders_store_knows_best_whether_there_is_one() {
        let three = [(1, "Voter"), (2, "Voter"), (3, "Voter")];
        assert_eq!(probes(&[], &[3], &[1, 2]).loss(&region(1, &three)), None, "store 3 is cut off");
        assert_eq!(probes(&[], &[1, 3], &[2]).loss(&region(1, &three)), Some(Loss::NoLeader));
        assert_eq!(probes(&[1], &[3], &[2]).loss(&region(1, &three)), Some(Loss::NoLeader));
        assert_eq!(probes(&[], &[], &[1, 2, 3]).loss(&region(0, &three)), None);
    }

    #[test]
    fn a_store_that_the_placement_driver_hears_is_not_silent() {
        let store = |id: u64, state: &str, heard_ms: u64| -> Store {
            let store = json!({ "id": id, "state_name": state, "last_heartbeat": heard_ms * 1_000_000 });
            serde_json::from_value(json!({ "store": store })).unwrap()
        };
        let stores = [
            store(1, "Up", 95_000),
            store(2, "Up", 80_001),
            store(3, "Disconnected", 95_000),
            store(4, "Up", 0),
            store(5, "Up", 0),
        ];
        let unanswered = [1, 2, 3, 4].map(|id| (StoreId(id), "refused".to_owned())).into();
        let mut probes = Probes { unanswered, ..Probes::default() };
        probes.judge(&stores, true);
        assert_eq!(probes.silent, [3, 4].map(StoreId).into(), "store 2 is 15 s behind the others, not more");
        probes.judge(&stores[..1], true);
        assert!(probes.silent.is_empty());
        probes.judge(&stores, false);
        assert_eq!(probes.silent, [1, 2, 3, 4].map(StoreId).into(), "the coordinator's last state is old");
    }

    #[test]
    fn an_emptied_server_that_cannot_join_does_not_answer_for_its_old_store() {
        let mut store = Store::default();
        store.store.id = 2;
        let answers = [(StoreId(2), StoreNow { is_empty: true, ..StoreNow::default() })].into();
        let (mut probes, stores) = (Probes { answers, ..Probes::default() }, [store]);
        probes.judge(&stores, true);
        assert!(probes.silent.is_empty(), "the server is about to join");
        probes.judge(&stores, false);
        assert!(probes.silent.contains(&StoreId(2)) && probes.answers.is_empty());
    }
}
