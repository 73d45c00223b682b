//! Sums over all regions of a store. Each region's share is changed where the region changes, so that no sum needs a
//! walk over all regions.

use std::collections::{BTreeMap, BTreeSet};

use observe::StoreMetrics;
use parking_lot::Mutex;
use region::Condition;
use types::RegionId;

use super::problem::RegionProblem;

/// What a region adds to the sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    /// Bytes of raft entries in memory.
    pub(crate) cached_bytes: u64,
    /// Whether the region wants ticks of any kind.
    pub(crate) is_awake: bool,
    /// How the region does.
    pub(crate) condition: Condition,
    /// A wait that has lasted too long.
    pub(crate) problem: Option<RegionProblem>,
}

/// What no gauge can hold. The metrics hold the rest.
#[derive(Default)]
pub(crate) struct Totals {
    leaderless: Mutex<BTreeSet<RegionId>>,
    problems: Mutex<BTreeMap<RegionId, RegionProblem>>,
}

impl Totals {
    /// Takes a region's old share out of the sums, and the new one in.
    pub(crate) fn change(&self, region: RegionId, old: Share, new: Share, metrics: &StoreMetrics) {
        let difference = |old: u64, new: u64| new.cast_signed() - old.cast_signed();
        metrics.entry_cache_bytes.add(difference(old.cached_bytes, new.cached_bytes));
        metrics.awake_regions.add(difference(old.is_awake.into(), new.is_awake.into()));
        if old.problem != new.problem {
            let change = |problem| i64::from(new.problem == Some(problem)) - i64::from(old.problem == Some(problem));
            metrics.frozen_regions.add(change(RegionProblem::Frozen));
            metrics.stalled_regions.add(change(RegionProblem::Stalled));
            match new.problem {
                Some(problem) => self.problems.lock().insert(region, problem),
                None => self.problems.lock().remove(&region),
            };
        }
        let old = old.condition;
        let new = new.condition;
        metrics.lagging_members.add(difference(old.lagging_members.into(), new.lagging_members.into()));
        metrics.missing_entries.add(difference(old.missing_entries, new.missing_entries));
        if old.is_leaderless != new.is_leaderless {
            let mut leaderless = self.leaderless.lock();
            if new.is_leaderless {
                leaderless.insert(region);
            } else {
                leaderless.remove(&region);
            }
            // Under the lock: two pollers must not set the gauge in the wrong order.
            metrics.leaderless_regions.set(leaderless.len() as i64);
        }
    }

    /// Regions with a problem.
    pub(crate) fn problems(&self) -> BTreeMap<RegionId, RegionProblem> {
        self.problems.lock().clone()
    }

    /// Regions without a leader.
    pub(crate) fn leaderless(&self) -> Vec<RegionId> {
        self.leaderless.lock().iter().copied().collect()
    }
}
