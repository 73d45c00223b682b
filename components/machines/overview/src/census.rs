//! Which regions are unwell. Problems, lists, counts and metrics are all made of this one result.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use types::StoreId;

use crate::answers::{Peer, Region};
use crate::doubts::Doubt;
use crate::quorum::Loss;
use crate::told::Told;

/// What can be wrong with a region. A region has at most one of the first three.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ailment {
    /// Most of its voters are silent, or they elect no leader.
    NoQuorum,
    /// It has waited for a merge for long.
    Frozen,
    /// It has a leader, and its writes are not committed or not applied.
    Stalled,
    /// It has fewer working voters than it should have.
    LacksReplica,
}

impl Ailment {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::NoQuorum, Self::Frozen, Self::Stalled, Self::LacksReplica];

    /// Its name in JSON, in metrics and on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoQuorum => "no-quorum",
            Self::Frozen => "frozen",
            Self::Stalled => "stalled",
            Self::LacksReplica => "lacks-replica",
        }
    }
}

/// How many regions have each ailment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts([usize; Ailment::ALL.len()]);

impl Counts {
    /// The regions with an ailment.
    pub const fn of(self, ailment: Ailment) -> usize {
        self.0[ailment as usize]
    }
}

impl Serialize for Counts {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(Ailment::ALL.map(|ailment| (ailment, self.of(ailment))))
    }
}

/// The unwell regions, by id.
#[derive(Debug, Default)]
pub(crate) struct Census {
    pub(crate) lost: BTreeMap<u64, Loss>,
    pub(crate) frozen: BTreeSet<u64>,
    pub(crate) stalled: BTreeSet<u64>,
    pub(crate) short: BTreeSet<u64>,
}

impl Census {
    pub(crate) fn take(told: &Told) -> Self {
        let (mut census, voices) = (Self::default(), &told.voices);
        for region in &told.regions {
            let is_unled =
                told.lasting.contains(&Doubt::Unserved(region.id)) && voices.claimants(region).next().is_none();
            if let Some(loss) = voices.loss(region).or(is_unled.then_some(Loss::NoLeader)) {
                census.lost.insert(region.id, loss);
            }
            let voters = || region.peers.iter().filter(|peer| !peer.is("learner"));
            let working = voters().filter(|peer| !is_missing(told, region, peer)).count();
            if working < told.settings.replicas.unwrap_or_else(|| voters().count()) {
                census.short.insert(region.id);
            }
        }
        // Stores tell of regions that the placement driver does not know. One store alone may only be cut off from their leaders.
        let known: BTreeSet<u64> = told.regions.iter().map(|region| region.id).collect();
        for (region, stores) in voices.leaderless() {
            if !known.contains(&region.0) && (stores > 1 || !voices.silent.is_empty()) {
                census.lost.insert(region.0, Loss::NoLeader);
            }
        }
        let has_quorum = |region: &u64| !census.lost.contains_key(region);
        census.frozen =
            voices.all_vitals().flat_map(|(_, vitals)| &vitals.frozen).copied().filter(has_quorum).collect();
        let unserved = told.lasting.iter().filter_map(|doubt| match doubt {
            Doubt::Unserved(region) => Some(region),
            _ => None,
        });
        let stalled = voices.all_vitals().flat_map(|(_, vitals)| &vitals.stalled).chain(unserved).copied();
        census.stalled = stalled.filter(|region| has_quorum(region) && !census.frozen.contains(region)).collect();
        census
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts([self.lost.len(), self.frozen.len(), self.stalled.len(), self.short.len()])
    }

    pub(crate) fn ailments(&self, region: u64) -> Vec<Ailment> {
        let has = |ailment: &Ailment| match ailment {
            Ailment::NoQuorum => self.lost.contains_key(&region),
            Ailment::Frozen => self.frozen.contains(&region),
            Ailment::Stalled => self.stalled.contains(&region),
            Ailment::LacksReplica => self.short.contains(&region),
        };
        Ailment::ALL.into_iter().filter(has).collect()
    }
}

/// Whether a region has to do without a member: its store is silent, or the leader does not reach it.
pub(crate) fn is_missing(told: &Told, region: &Region, peer: &Peer) -> bool {
    let store = StoreId(peer.store_id);
    let is_cut = |leader| told.lasting.contains(&Doubt::cut(leader, store));
    told.voices.silent.contains(&store)
        || region.down_peers.iter().any(|down| down.peer.store_id == peer.store_id)
        || !told.lasting.is_empty() && told.voices.leader(region).is_some_and(is_cut)
}
