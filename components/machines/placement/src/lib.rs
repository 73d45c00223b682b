//! Decides where regions should be: heartbeats in, operators out.
//!
//! [`Placement`] is a pure machine. Its inputs are the reports of stores and regions, the requests of people, and a
//! tick. Its outputs are commands for regions. An *operator* is a plan for one region, made of typed [`Step`]s. Each
//! heartbeat of the region shows whether the present step is finished, still under way, or impossible. While the step
//! is under way, each answer repeats the command. Commands carry the region's epoch, so a late or repeated command does
//! no harm.
//!
//! Invariants:
//! - A region has one operator at a time. Only a more urgent one replaces it.
//! - A plan is complete before it begins: the membership after each step, with its conf_ver, is known. If the region's
//!   members change in another way, the operator ends, with the reason.
//! - No plan goes through a membership in which fewer voters than a quorum are known to be healthy. An operator ends
//!   when its present step needs stores that have fallen silent since.
//! - New replicas are added before old ones are removed. A new replica votes only after it has caught up.
//! - A merge occupies both of its regions: neither has another operator.
//! - The load of operators on a store is bounded: their number, snapshots, and peers added and removed per minute.
//! - A copy that makes progress never times out, however slow it is (B14).
//! - With steady sizes and loads the schedulers come to rest, and then make no operator (B1 to B3).
//! - **C4.** Only checkers and people move the system region. No operator takes the vote from its leader: the
//!   leadership moves first, and the next coordinator's placement moves the peer.
//! - The same inputs give the same outputs, in the same order.
//!
//! This crate must never read a clock (the caller passes the time), draw random numbers, do IO, or hold state that must
//! survive a restart. Operators are only in memory. After a restart the checkers find half-finished changes, and finish
//! or undo them.
//!
//! Reading order, which is also the direction of the imports:
//! 1. [`table`]: what is known of regions and stores. The coordinator routes clients from the same table.
//! 2. [`operator`]: steps, the commands that carry them out, and the operators under way with their limits.
//! 3. [`policy`]: rules for key ranges, evictions, slow stores and pauses.
//! 4. `plan`: which store is fit for a peer, and which steps lead from one membership to another.
//! 5. `checker`, [`admin`] and `scheduler`: the three sources of operators. `evidence` says when they may begin.
//! 6. [`machine`], then [`drain`], `repairs`, `remedies` and `scheduling`, which tell people how the work goes.
//!    `spares` tells whether a damaged store can be drained.

pub mod admin;
mod checker;
pub mod config;
pub mod drain;
mod evidence;
pub mod machine;
pub mod operator;
mod plan;
pub mod policy;
mod remedies;
mod repairs;
mod scheduler;
mod scheduling;
mod spares;
pub mod table;
mod unplaced;

pub use admin::AdminRequest;
pub use checker::obstacle::Obstacle;
pub use config::{ConfigError, PlacementConfig};
pub use drain::Drain;
pub use machine::{LEAST_LEADERSHIP, Placement};
pub use operator::command::{CommandKind, RegionCommand, SplitPolicy};
pub use operator::controller::{OperatorRecord, Totals};
pub use operator::copies::{CopyPhase, CopyPosition, SnapshotReport, StoreCopies};
pub use operator::error::PlacementError;
pub use operator::members::Members;
pub use operator::step::Step;
pub use operator::{Ending, Operator, OperatorId, Origin, Priority, Scheduler};
pub use plan::candidates::Unfit;
pub use policy::{LabelConstraint, LabelOp, MAX_RULE_BYTES, MAX_RULES, RETURN_DELAY, Rule, RuleError, Rules, Slowness};
pub use scheduler::{Reason, Refusal, SchedulerState, SchedulerStatus, Scores, TICK};
pub use table::{
    ClusterState, DownPeer, Few, Flow, Rates, RegionCounts, RegionInfo, RegionLoad, RegionReport, RegionTable,
    ReportError, Route, Sample, StoreCounts, StoreLoad, StoreMerges, StoreState,
};
