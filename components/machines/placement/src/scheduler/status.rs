//! What a scheduler does, or why it does nothing (B9).

use std::fmt;
use std::time::Duration;

use types::{RegionId, StoreId};

use crate::checker::obstacle::Obstacle;
use crate::operator::Scheduler;
use crate::plan::candidates::Unfit;

/// Whether a scheduler makes operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchedulerState {
    /// It has moves to make.
    Working,
    /// It has no move to make.
    Resting,
    /// People have paused it.
    Paused,
    /// People have halted all of placement.
    Halted,
    /// Too few regions have reported yet (C11).
    Unprepared,
}

impl SchedulerState {
    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Working => "working",
            Self::Resting => "resting",
            Self::Paused => "paused",
            Self::Halted => "halted",
            Self::Unprepared => "waiting for reports",
        }
    }
}

/// A scheduler at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct SchedulerStatus {
    /// Whether it makes operators.
    pub state: SchedulerState,
    /// Its operators under way.
    pub running: usize,
    /// Its operators since the coordinator began to lead.
    pub begun: u64,
    /// Its best move that was refused.
    pub refusal: Option<Refusal>,
}

/// A move that was not made. It prints as a sentence.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Refusal {
    /// The region; `None` if the reason holds for all regions.
    pub region: Option<RegionId>,
    /// The source.
    pub from: StoreId,
    /// The target; `None` if the reason holds for all targets.
    pub to: Option<StoreId>,
    /// The numbers or the limit that decided.
    pub reason: Reason,
}

/// Why a move was not made.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reason {
    /// The source has no region that counts for the score.
    NoRegion,
    /// No other store could take the replica or the leadership.
    NoStore,
    /// The source's load is not above `schedule.load-floor`.
    Floor {
        /// Its load.
        load: f64,
        /// The floor.
        floor: f64,
    },
    /// The scores are too near to each other (B1).
    Band {
        /// The scheduler of the score.
        scheduler: Scheduler,
        /// The source's score.
        from: f64,
        /// The target's score.
        to: f64,
        /// The difference that the scores must exceed.
        threshold: f64,
    },
    /// The region has an operator.
    Occupied,
    /// The region's members are not as they should be.
    Unhealthy,
    /// The target's peer has not caught up.
    Behind,
    /// The move would make the load uneven (B2).
    Load {
        /// The source's load.
        from: f64,
        /// The target's load.
        to: f64,
        /// The load that would move.
        amount: f64,
    },
    /// The region was moved a short while ago (B3).
    Rests {
        /// The rest of its rest time.
        left: Duration,
    },
    /// The target was away a short while ago, and gets no leaders yet (B10).
    Returned {
        /// For how long still.
        left: Duration,
    },
    /// The target is not fit.
    Unfit(Unfit),
    /// A limit that the checkers have too.
    Limit(Obstacle),
    /// A store has as many copies coming or going as the balancers allow.
    Copies {
        /// The store.
        store: StoreId,
        /// The limit.
        most: u64,
    },
    /// The balancers have their half of `schedule.replica-schedule-limit`.
    HalfLimit {
        /// That half.
        most: usize,
    },
    /// Repairs wait for a limit, and go first.
    Repairs,
    /// Too many stores say that they are slow (B7).
    Overload {
        /// Their number.
        slow: usize,
        /// How many may lose their leaders.
        most: usize,
    },
}

impl Reason {
    /// Whether the move is only delayed (B6).
    pub fn is_limit(&self) -> bool {
        match self {
            Self::Unfit(unfit) => unfit.is_limit(),
            Self::Limit(obstacle) => obstacle.is_limit(),
            Self::Copies { .. } | Self::HalfLimit { .. } | Self::Repairs => true,
            _ => false,
        }
    }

    /// How near the move came to be made. Of two moves within the band, the one that lacks less is nearer.
    fn nearness(&self) -> (u8, f64) {
        match self {
            _ if self.is_limit() => (6, 0.0),
            Self::NoRegion => (0, 0.0),
            Self::NoStore | Self::Floor { .. } => (1, 0.0),
            Self::Band { from, to, threshold, .. } => (2, from - to - threshold),
            Self::Occupied => (3, 0.0),
            Self::Rests { left } | Self::Returned { left } => (5, -left.as_secs_f64()),
            _ => (4, 0.0),
        }
    }
}

impl Refusal {
    pub(super) fn keep_nearer(&mut self, other: Self) {
        if other.reason.nearness() > self.reason.nearness() {
            *self = other;
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.region {
            Some(region) => write!(f, "region {region} does not move from store {}", self.from)?,
            None => write!(f, "nothing moves from store {}", self.from)?,
        }
        if let Some(to) = self.to {
            write!(f, " to store {to}")?;
        }
        write!(f, ": {}", self.reason)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NoRegion => f.write_str("the store has no region to offer"),
            Self::NoStore => f.write_str("no other store can take it"),
            Self::Floor { load, floor } => {
                write!(f, "its load of {load:.0} is the highest, and not above schedule.load-floor ({floor:.0})")
            }
            Self::Band { scheduler: Scheduler::Fill, from, to, threshold } => {
                // Small regions on large disks need more digits.
                let digits = (2.0 - (from * 100.0).log10().floor()).clamp(1.0, 6.0) as usize;
                let [from, to, threshold] = [from, to, threshold].map(|share| format!("{:.digits$} %", share * 100.0));
                write!(f, "their fills are {from} and {to}, and a move needs a difference above {threshold}")
            }
            Self::Band { scheduler: Scheduler::Load, from, to, threshold } => {
                write!(f, "their loads are {from:.0} and {to:.0}, and a move needs a difference above {threshold:.0}")
            }
            Self::Band { from, to, threshold, .. } => {
                write!(f, "they lead {from:.0} and {to:.0} regions, and a move needs a difference above {threshold:.1}")
            }
            Self::Occupied => f.write_str("the region has an operator"),
            Self::Unhealthy => f.write_str("a member of the region is not healthy, or the region needs a repair first"),
            Self::Behind => f.write_str("the target's peer has not caught up"),
            Self::Load { from, to, amount } => {
                write!(f, "their loads are {from:.0} and {to:.0}, and the move would take {amount:.0} along")
            }
            Self::Rests { left } => write!(f, "it was moved lately, and rests for {} s more", left.as_secs() + 1),
            Self::Returned { left } => {
                write!(f, "the target has just returned, and clients may avoid it for {} s more", left.as_secs() + 1)
            }
            Self::Unfit(unfit) => write!(f, "the target is not fit, because {}", unfit.why()),
            Self::Limit(obstacle) => f.write_str(obstacle.why()),
            Self::Copies { store, most } => write!(f, "store {store} takes part in {most} copies already"),
            Self::HalfLimit { most } => {
                write!(
                    f,
                    "schedulers may copy {most} regions at a time, which is half of schedule.replica-schedule-limit"
                )
            }
            Self::Repairs => f.write_str("repairs wait for a limit, and go first"),
            Self::Overload { slow, most } => {
                write!(f, "{slow} stores say that they are slow, and more than {most} means overload")
            }
        }
    }
}
