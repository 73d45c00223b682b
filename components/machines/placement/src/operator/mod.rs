//! Operators: a plan for one region, and how far it has come.
//!
//! Invariants:
//! - An operator's steps, and the membership after each of them, are fixed when it begins.
//! - Only a report of the region finishes a step.
//! - The [`controller`] holds one operator for a region at most, and counts what each operator does to the stores.

pub mod command;
pub mod controller;
pub(crate) mod copies;
pub mod error;
mod influence;
mod limits;
pub mod members;
mod origin;
mod recent;
mod shift;
pub mod step;

use std::fmt;

pub use origin::{Origin, Scheduler};
pub(crate) use shift::Shift;
use types::{Instant, Peer, RegionDescriptor, RegionEpoch, RegionId, StoreId};

use crate::config::PlacementConfig;
use crate::operator::command::RegionCommand;
use crate::operator::step::{PlannedStep, Step, StepProgress};
use crate::table::{Rates, RegionReport};

/// Numbers operators, from one on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperatorId(pub u64);

impl fmt::Display for OperatorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// How urgent an operator is. A more urgent one takes a region's operator's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// It makes things nicer.
    Low,
    /// It repairs what is not as it should be.
    Medium,
    /// It repairs what endangers data or availability.
    High,
    /// People asked for it.
    Urgent,
}

impl Priority {
    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
            Self::Urgent => "urgent",
        }
    }
}

/// How an operator ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// As planned.
    Finished,
    /// It took too long; says at which step.
    TimedOut(&'static str),
    /// The operator became impossible, or was cancelled, with the reason.
    Cancelled(String),
    /// A more urgent one took its place.
    Replaced(OperatorId),
}

/// A plan for one region, on its way.
#[derive(Clone, Debug)]
pub struct Operator {
    pub(crate) id: OperatorId,
    pub(crate) region: RegionId,
    pub(crate) name: &'static str,
    pub(crate) origin: Origin,
    pub(crate) priority: Priority,
    pub(crate) plan: Vec<PlannedStep>,
    pub(crate) current: usize,
    pub(crate) created: Instant,
    /// When its present step began, or the copy of that step made progress last.
    pub(crate) advanced: Instant,
    /// When its command was given last.
    pub(crate) commanded: Instant,
    pub(crate) epoch: RegionEpoch,
    pub(crate) approximate_bytes: u64,
    pub(crate) source: StoreId,
    /// The changes of the stores' counts from the region's last report to the operator's end.
    pub(crate) shifts: Vec<(StoreId, Shift)>,
}

/// What a heartbeat made of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Advance {
    /// It goes on; perhaps with a command.
    UnderWay(Option<RegionCommand>),
    /// It ended.
    Ended(Ending),
}

impl Operator {
    /// Its number.
    pub fn id(&self) -> OperatorId {
        self.id
    }

    /// Its region.
    pub fn region(&self) -> RegionId {
        self.region
    }

    /// What it is for.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Who wanted it.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// How urgent it is.
    pub fn priority(&self) -> Priority {
        self.priority
    }

    /// Its steps.
    pub fn steps(&self) -> impl ExactSizeIterator<Item = &Step> {
        self.plan.iter().map(|planned| &planned.step)
    }

    /// The index of the step that is under way.
    pub fn current(&self) -> usize {
        self.current
    }

    /// When it was made.
    pub fn created(&self) -> Instant {
        self.created
    }

    /// The region's epoch when it was made.
    pub fn epoch(&self) -> RegionEpoch {
        self.epoch
    }

    /// The steps that are not finished.
    pub(crate) fn remaining(&self) -> impl Iterator<Item = &Step> {
        self.plan[self.current..].iter().map(|planned| &planned.step)
    }

    /// The stores that it takes a peer from.
    fn removes_from(&self) -> impl Iterator<Item = StoreId> {
        self.steps().filter_map(|step| match step {
            Step::RemovePeer { peer } => Some(peer.store_id),
            _ => None,
        })
    }

    /// Works out its `shifts` from a report that the table has already.
    fn count_shifts(&mut self, region: &RegionReport, rates: Rates) {
        // No score sees the system region (C1).
        if region.is_system() {
            return;
        }
        let successors = self.remaining().filter_map(|step| match step {
            Step::TransferLeader { to } => to.first(),
            _ => None,
        });
        let leader = successors.last().unwrap_or(&region.leader).store_id;
        // From the report, and not from the plan: a split goes on although others have changed the members.
        let mut members: Vec<StoreId> = region.stores().collect();
        for step in self.remaining() {
            match step {
                Step::AddLearner { peer } if !members.contains(&peer.store_id) => members.push(peer.store_id),
                Step::RemovePeer { peer } => members.retain(|store| *store != peer.store_id),
                _ => {}
            }
        }
        self.shifts = Shift::towards(region, rates, members.into_iter(), leader);
    }

    /// Whether it only moves a leadership.
    pub(crate) fn only_moves_leader(&self) -> bool {
        self.steps().all(|step| matches!(step, Step::TransferLeader { .. }))
    }

    /// Whether it moves neither peers nor leaderships, and only merges.
    pub(crate) fn only_merges(&self) -> bool {
        self.steps().all(|step| matches!(step, Step::Merge { .. }))
    }

    /// The region and the neighbour that it merges into, as they were when the merge was planned.
    pub(crate) fn merge(&self) -> Option<(&RegionDescriptor, &RegionDescriptor)> {
        self.steps().find_map(|step| match step {
            Step::Merge { source, target } => Some((&**source, &**target)),
            _ => None,
        })
    }

    /// The learner that its present step adds.
    fn adding(&self) -> Option<Peer> {
        match self.remaining().next()? {
            Step::AddLearner { peer } => Some(*peer),
            _ => None,
        }
    }

    /// Takes what its region reports.
    pub(crate) fn advance(&mut self, config: &PlacementConfig, now: Instant, region: &RegionReport) -> Advance {
        while let Some(planned) = self.plan.get(self.current) {
            match planned.progress(region, &self.plan[self.current + 1..]) {
                StepProgress::Finished => {
                    self.current += 1;
                    self.advanced = now;
                }
                StepProgress::UnderWay { command } => return self.go_on(config, now, region, command),
                StepProgress::Impossible(why) => return Advance::Ended(Ending::Cancelled(why.to_owned())),
            }
        }
        Advance::Ended(Ending::Finished)
    }

    fn go_on(&self, config: &PlacementConfig, now: Instant, region: &RegionReport, command: bool) -> Advance {
        let step = &self.plan[self.current].step;
        if let Some(ending) = self.overdue(config, now) {
            return Advance::Ended(ending);
        }
        let command = command.then(|| RegionCommand {
            region: self.region,
            epoch: region.descriptor.epoch,
            leader: region.leader,
            kind: step.command(config),
        });
        Advance::UnderWay(command)
    }

    /// The ending of an operator that has made no progress for the time of its step.
    pub(crate) fn overdue(&self, config: &PlacementConfig, now: Instant) -> Option<Ending> {
        let step = &self.plan.get(self.current)?.step;
        let late = now.since(self.advanced) > step.timeout(config, self.approximate_bytes);
        late.then(|| Ending::TimedOut(step.name()))
    }
}
