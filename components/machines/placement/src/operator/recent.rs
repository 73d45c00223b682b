//! The traces of operators that ended a short while ago.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{Instant, RegionId, StoreId};

use super::origin::Origin;
use super::step::Step;
use super::{Ending, Operator};
use crate::config::PlacementConfig;

/// For so long the bytes of a removed replica count as free, because its store frees them only by compaction (B5).
const FREED_WITHIN: Duration = Duration::from_secs(10 * 60);

/// Leaders that have moved without an operator begin no rest while so many leaders rest. People move few leaders by
/// hand, but the loss of a zone moves a third of them.
const MAX_UNPLANNED_RESTS: usize = 4096;

/// Rests of regions (B3), bytes that have left stores (B5), and the stores that were to get a peer (C11).
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent {
    replica_moved: BTreeMap<RegionId, Instant>,
    leader_moved: BTreeMap<RegionId, Instant>,
    /// Removed replicas with their bytes, the oldest first.
    removals: VecDeque<(Instant, StoreId, u64)>,
    /// The sums of `removals`.
    removed_bytes: BTreeMap<StoreId, u64>,
    targeted: BTreeMap<StoreId, Instant>,
}

impl Recent {
    pub(super) fn ended(&mut self, now: Instant, operator: &Operator, ending: &Ending) {
        let begins_rest = match operator.origin {
            Origin::Checker => false,
            Origin::People => true,
            Origin::Scheduler(scheduler) => !scheduler.evicts(),
        };
        // An operator that has failed begins a rest too. Otherwise a balancer would repeat it at once.
        for step in operator.steps() {
            match step {
                Step::TransferLeader { .. } if begins_rest => {
                    self.leader_moved.insert(operator.region, now);
                }
                Step::AddLearner { .. } | Step::RemovePeer { .. } if begins_rest => {
                    self.replica_moved.insert(operator.region, now);
                }
                _ => {}
            }
            if let Step::AddLearner { peer } = step {
                self.targeted.insert(peer.store_id, now);
            }
        }
        for store in operator.removes_from().filter(|_| *ending == Ending::Finished) {
            self.removals.push_back((now, store, operator.approximate_bytes));
            *self.removed_bytes.entry(store).or_default() += operator.approximate_bytes;
        }
    }

    /// A leadership has moved without an operator. A person may have asked the store directly.
    pub(super) fn leader_changed(&mut self, now: Instant, region: RegionId) {
        if self.leader_moved.len() < MAX_UNPLANNED_RESTS {
            self.leader_moved.insert(region, now);
        }
    }

    /// For how long a region's replicas still rest.
    pub(crate) fn replica_rest(&self, config: &PlacementConfig, now: Instant, region: RegionId) -> Option<Duration> {
        remaining(*self.replica_moved.get(&region)?, config.replica_rest_time, now)
    }

    /// For how long a region's leader still rests.
    pub(crate) fn leader_rest(&self, config: &PlacementConfig, now: Instant, region: RegionId) -> Option<Duration> {
        remaining(*self.leader_moved.get(&region)?, config.leader_rest_time, now)
    }

    /// The bytes that have left a store, and may still lie on its disk.
    pub(crate) fn removed_bytes(&self, store: StoreId) -> u64 {
        self.removed_bytes.get(&store).copied().unwrap_or_default()
    }

    /// The bytes of each replica that has left a store within so much time.
    pub(crate) fn removals_within(&self, now: Instant, time: Duration, store: StoreId) -> impl Iterator<Item = u64> {
        let recent = self.removals.iter().rev().take_while(move |(at, ..)| now.since(*at) < time);
        recent.filter(move |(_, from, _)| *from == store).map(|(.., bytes)| *bytes)
    }

    /// When the last operator ended that was to add a peer to a store.
    pub(crate) fn targeted(&self, store: StoreId) -> Option<Instant> {
        self.targeted.get(&store).copied()
    }

    /// Forgets the rests that have ended, and the removals whose bytes are free.
    pub(super) fn expire(&mut self, config: &PlacementConfig, now: Instant) {
        self.replica_moved.retain(|_, moved| now.since(*moved) < config.replica_rest_time);
        self.leader_moved.retain(|_, moved| now.since(*moved) < config.leader_rest_time);
        while let Some(&(_, store, bytes)) = self.removals.front().filter(|(at, ..)| now.since(*at) >= FREED_WITHIN) {
            self.removals.pop_front();
            self.removed_bytes.entry(store).and_modify(|sum| *sum -= bytes);
        }
        self.removed_bytes.retain(|_, sum| *sum > 0);
    }

    pub(super) fn forget_store(&mut self, store: StoreId) {
        self.targeted.remove(&store);
    }
}

fn remaining(began: Instant, lasts: Duration, now: Instant) -> Option<Duration> {
    Some(lasts.saturating_sub(now.since(began))).filter(|left| !left.is_zero())
}
