//! Which regions are unhealthy. Problems, lists, counts and metrics are all made of this one result.

use std::collections::{BTreeMap, BTreeSet};

use types::StoreId;

use crate::answers::{Peer, Region};
use crate::condition::{Counts, RegionCondition};
use crate::isolation::Locations;
use crate::poll::{PendingFinding, Poll};
use crate::quorum::Loss;

/// The unhealthy regions, by id.
#[derive(Debug, Default)]
pub(crate) struct RegionSummary {
    pub(crate) lost: BTreeMap<u64, Loss>,
    pub(crate) frozen: BTreeSet<u64>,
    pub(crate) stalled: BTreeSet<u64>,
    pub(crate) short: BTreeSet<u64>,
    pub(crate) not_isolated: BTreeSet<u64>,
}

impl RegionSummary {
    pub(crate) fn of(poll: &Poll) -> Self {
        let mut summary = Self::default();
        let probes = &poll.probes;
        let locations = Locations::of(poll);
        for region in &poll.regions {
            let is_unled = poll.lasting.contains(&PendingFinding::Unserved(region.id))
                && probes.claimants(region).next().is_none();
            if let Some(loss) = probes.loss(region).or(is_unled.then_some(Loss::NoLeader)) {
                summary.lost.insert(region.id, loss);
            }
            let voters = || region.peers.iter().filter(|peer| !peer.is("learner"));
            let working = voters().filter(|peer| !is_missing(poll, region, peer)).count();
            let wanted = poll.rule_of(region).map(|rule| rule.replicas).or(poll.settings.replicas);
            if working < wanted.unwrap_or_else(|| voters().count()) {
                summary.short.insert(region.id);
            }
            if locations.breaks_level(region) || locations.has_majority_in_zone(region) {
                summary.not_isolated.insert(region.id);
            }
        }
        // Stores tell of regions that the coordinator does not know. One store alone may only be cut off from their
        // leaders.
        let known: BTreeSet<u64> = poll.regions.iter().map(|region| region.id).collect();
        for (region, stores) in probes.leaderless() {
            if poll.has_keys(region.0) && !known.contains(&region.0) && (stores > 1 || !probes.silent.is_empty()) {
                summary.lost.insert(region.0, Loss::NoLeader);
            }
        }
        let has_quorum = |region: &u64| !summary.lost.contains_key(region);
        summary.frozen =
            probes.all_vitals().flat_map(|(_, vitals)| &vitals.frozen).copied().filter(has_quorum).collect();
        let unserved = poll.lasting.iter().filter_map(|finding| match finding {
            PendingFinding::Unserved(region) => Some(region),
            _ => None,
        });
        let stalled = probes.all_vitals().flat_map(|(_, vitals)| &vitals.stalled).chain(unserved).copied();
        let stalled = stalled.filter(|region| poll.has_keys(*region));
        summary.stalled = stalled.filter(|region| has_quorum(region) && !summary.frozen.contains(region)).collect();
        summary
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts([self.lost.len(), self.frozen.len(), self.stalled.len(), self.short.len(), self.not_isolated.len()])
    }

    pub(crate) fn conditions(&self, region: u64) -> Vec<RegionCondition> {
        let has = |condition: &RegionCondition| match condition {
            RegionCondition::NoQuorum => self.lost.contains_key(&region),
            RegionCondition::Frozen => self.frozen.contains(&region),
            RegionCondition::Stalled => self.stalled.contains(&region),
            RegionCondition::LacksReplica => self.short.contains(&region),
            RegionCondition::NotIsolated => self.not_isolated.contains(&region),
        };
        RegionCondition::ALL.into_iter().filter(has).collect()
    }
}

/// Whether a region has to do without a member: its store is silent, or the leader does not reach it.
pub(crate) fn is_missing(poll: &Poll, region: &Region, peer: &Peer) -> bool {
    let store = StoreId(peer.store_id);
    let is_cut = |leader| poll.lasting.contains(&PendingFinding::cut(leader, store));
    poll.probes.silent.contains(&store)
        || region.down_peers.iter().any(|down| down.peer.store_id == peer.store_id)
        || !poll.lasting.is_empty() && poll.probes.leader(region).is_some_and(is_cut)
}
