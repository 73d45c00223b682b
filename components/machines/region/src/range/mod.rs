//! The region's range and epoch: splits, both sides of a merge, and the guard under which readers read.
//!
//! Invariants:
//! - A leader has at most one command in flight that changes the epoch (D12). While a command changes the version,
//!   users' writes wait in the leader, because apply would refuse a write after it. Afterwards the waiting writes get
//!   the answer `EpochNotMatch`, with the regions that have the range now.
//! - A range guard ends before the event that makes it untrue (V2). A frozen region has no guard.

mod absorb;
mod guard;
mod handover;
mod in_flight;
mod merge;
mod split;

use types::{CommandKind, Gap, LogIndex, RangeChanges, RegionDescriptor, RegionEpoch, RequestError};

pub(crate) use self::absorb::is_sound_source;
use self::guard::GuardState;
pub(crate) use self::handover::Handover;
use self::in_flight::InFlight;
pub(crate) use self::in_flight::{InFlightCommand, leadership_lost};
use self::merge::{Frozen, PendingMerge};
pub(crate) use self::split::check_split;
use crate::contract::{Effect, RangeGuard, Restored, Tenure};
use crate::core::Core;

/// What a peer knows of its region's range, as far as it has applied the log.
#[derive(Debug)]
pub(crate) struct Range {
    guard: GuardState,
    /// The peer's newest tenure, while it leads. The tenure may have ended with its guard.
    tenure: Option<Tenure>,
    /// The regions that the last split separated from this one.
    siblings: Vec<RegionDescriptor>,
    /// The last changes of the range.
    changes: RangeChanges,
    /// The merges that this store may have missed.
    gap: Gap,
    frozen: Option<Frozen>,
}

/// A leader's changes of the epoch.
#[derive(Debug, Default)]
pub(crate) struct LeaderRange {
    in_flight: Option<InFlight>,
    pending_merge: Option<PendingMerge>,
}

impl Range {
    pub(crate) fn new(core: &Core, restored: Restored) -> Self {
        let Restored { range_changes, gap, freeze, .. } = restored;
        let mut guard = GuardState::new();
        if freeze.is_some() {
            guard.freeze();
        }
        Self {
            guard,
            tenure: None,
            siblings: Vec::new(),
            gap: gap.unwrap_or_else(|| range_changes.gap(core.config().capacities.ended_regions)),
            changes: range_changes,
            frozen: freeze.map(Frozen::from),
        }
    }

    /// The last changes of the range, for a peer that must not skip them (D9, D10).
    pub(crate) fn changes(&self) -> &RangeChanges {
        &self.changes
    }

    /// The guard for readers, if the peer's data are complete for the range.
    pub(crate) fn guard(&self, core: &Core) -> Option<RangeGuard> {
        let guard = self.guard.range_guard(core.descriptor());
        assert!(guard.is_none() || self.frozen.is_none(), "a frozen region has a range guard (V2)");
        guard
    }

    /// The peer's tenure, if it has one now.
    pub(crate) fn tenure(&self) -> Option<Tenure> {
        self.tenure.clone().filter(|tenure| !tenure.has_ended())
    }

    /// Begins a tenure, if the peer has none and may have one (T1).
    pub(crate) fn begin_tenure(&mut self, core: &Core) {
        // An entry of the leader's own term stands behind all writes of earlier leaders. A change of the range ends the
        // guard, and no write enters the log behind such a change.
        if self.tenure.as_ref().is_none_or(Tenure::has_ended) && core.leads() && core.raft().apply_to_current_term() {
            self.tenure = self.guard(core).map(|guard| Tenure::new(guard, core.term()));
        }
    }

    /// Ends the tenure with the leadership.
    pub(crate) fn end_tenure(&mut self) {
        if let Some(tenure) = self.tenure.take() {
            tenure.end();
        }
    }

    /// Whether reads must wait: there is no guard now, and there may be one after a split or a thaw.
    pub(crate) fn suspends_reads(&self) -> bool {
        self.guard.may_return()
    }

    /// Ends the guard, because a change of the range at this index is about to go to apply.
    pub(crate) fn suspend_guard(&mut self, index: LogIndex) {
        self.guard.split(index);
    }

    /// Begins a new guard, if all changes of the range that went to apply are applied and adopted by this index.
    pub(crate) fn resume_guard(&mut self, applied: LogIndex) {
        self.guard.applied(applied);
    }

    /// Ends the guard for the rest of this machine's life.
    pub(crate) fn end_guard(&mut self) {
        self.guard.give_up();
    }

    /// The answer to a request under another epoch: the region, and the siblings of its last split. So a client finds
    /// its keys without asking the coordinator.
    pub(crate) fn epoch_not_match(&self, core: &Core) -> RequestError {
        let own = std::iter::once(&**core.descriptor());
        RequestError::EpochNotMatch { region: core.region(), current: own.chain(&self.siblings).cloned().collect() }
    }

    /// Checks a command's epoch before it is proposed. Apply checks it again.
    pub(crate) fn check_epoch(&self, core: &Core, kind: CommandKind, stated: RegionEpoch) -> Result<(), RequestError> {
        if core.descriptor().epoch.admits(kind, stated) { Ok(()) } else { Err(self.epoch_not_match(core)) }
    }
}

impl LeaderRange {
    /// Whether a change of the epoch is in flight, or a merge waits.
    pub(crate) fn is_busy(&self) -> bool {
        self.in_flight.is_some() || self.pending_merge.is_some()
    }

    /// Whether users' writes must wait in the leader.
    pub(crate) fn parks_writes(&self, range: &Range) -> bool {
        range.is_frozen()
            || self.pending_merge.is_some()
            || self.in_flight.as_ref().is_some_and(InFlight::changes_version)
    }

    /// The leadership has ended.
    pub(crate) fn abandon(mut self, not_leader: &RequestError, effects: &mut Vec<Effect>) {
        if let Some(in_flight) = self.in_flight.take() {
            in_flight.abandon(effects);
        }
        self.refuse_merge(not_leader.clone(), effects);
    }
}
