//! The limits on where replicas and leaders may be: rules for key ranges, evictions, slow and absent stores, and paused
//! schedulers.
//!
//! The coordinator keeps rules, evictions and pauses durable, and gives them to each new
//! [`Placement`](crate::Placement). Slow, absent and damaged stores are known from heartbeats alone.

mod absence;
mod label;
mod rule;
mod slow;

use std::collections::BTreeSet;

pub use absence::RETURN_DELAY;
pub use label::{LabelConstraint, LabelOp};
pub use rule::{MAX_RULE_BYTES, MAX_RULES, Rule, RuleError, Rules};
pub use slow::Slowness;
use types::{Instant, StoreId};

use self::absence::Absences;
pub(crate) use self::slow::SlowStores;
use crate::operator::Scheduler;
use crate::table::StoreState;

/// Why a store should not lead a region, from the weakest reason to the strongest. A leader moves only to a store with
/// a weaker reason, or with none. So these moves end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaderBar {
    /// The region's rule wants other labels.
    Rule,
    /// The store was slow a short while ago.
    Recovering,
    /// The store is slow.
    Slow,
    /// People have evicted its leaders.
    Evicted,
    /// The store is damaged (H2). This outweighs an eviction, because a rebuild needs leaders on whole stores (H5).
    Damaged,
}

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    pub(crate) rules: Rules,
    pub(crate) evicted: BTreeSet<StoreId>,
    pub(crate) damaged: BTreeSet<StoreId>,
    /// The damaged stores whose drain or rebuild the coordinator has recorded (H5).
    pub(crate) in_repair: BTreeSet<StoreId>,
    pub(crate) paused: BTreeSet<Scheduler>,
    pub(crate) slow: SlowStores,
    pub(crate) absences: Absences,
    /// Whether the cluster has a system region.
    pub(crate) is_hosted: bool,
    /// Whether the first regions still lack their voters. Clients have no routes meanwhile.
    pub(crate) is_founding: bool,
}

impl Policy {
    /// Whether a store keeps only the system region, and the regions of rules that name its label (C4).
    pub(crate) fn is_reserved(&self, store: &StoreState) -> bool {
        self.is_hosted && store.is_for_coordinator()
    }

    /// Why a store should lead no region at all.
    pub(crate) fn store_bar(&self, now: Instant, store: StoreId) -> Option<LeaderBar> {
        if self.damaged.contains(&store) {
            return Some(LeaderBar::Damaged);
        }
        if self.evicted.contains(&store) {
            return Some(LeaderBar::Evicted);
        }
        match self.slow.slowness(now, store) {
            Slowness::Normal | Slowness::Overloaded => None,
            _ if self.paused.contains(&Scheduler::Slow) => None,
            Slowness::Recovering => Some(LeaderBar::Recovering),
            Slowness::Slow => Some(LeaderBar::Slow),
        }
    }

    /// Whether a store says that it is slow, and keeps its leaders all the same. It should get no more work.
    pub(crate) fn is_overloaded(&self, now: Instant, store: StoreId) -> bool {
        self.slow.slowness(now, store) == Slowness::Overloaded && !self.paused.contains(&Scheduler::Slow)
    }
}
