//! Decides where regions should be: heartbeats in, operators out.
//!
//! [`Placement`] is a pure machine. Its inputs are the reports of stores and regions, and the requests of people. Its
//! outputs are commands for regions. An *operator* is a plan for one region, made of typed [`Step`]s. Each heartbeat of
//! the region shows whether the present step is finished, still under way, or impossible. While the step is under way,
//! each answer repeats the command. Commands carry the region's epoch, so a late or repeated command does no harm.
//!
//! Invariants:
//! - A region has one operator at a time. Only a more urgent one replaces it.
//! - A plan is complete before it begins: the membership after each step, with its conf_ver, is known. If the region's
//!   members change in another way, the operator ends, with the reason.
//! - No plan goes through a membership in which fewer voters than a quorum are known to be healthy. An operator ends
//!   when its present step needs stores that have fallen silent since.
//! - New replicas are added before old ones are removed. A new replica votes only after it has caught up.
//! - A merge occupies both of its regions: neither has another operator.
//! - The checkers' load on a store is bounded: operators, snapshots, and peers added and removed per minute.
//! - The same inputs give the same outputs, in the same order.
//!
//! This crate must never read a clock (the caller passes the time), draw random numbers, do IO, or hold state that must
//! survive a restart. Operators are only in memory. After a restart the checkers find half-finished changes, and finish
//! or undo them.
//!
//! There are no schedulers that balance load yet. They will use [`Cluster`]'s counts and propose operators in the same
//! way as the checkers.
//!
//! Reading order, which is also the direction of the imports:
//! 1. [`table`]: what is known of regions and stores. The coordinator routes clients from the same table.
//! 2. [`operator`]: steps, the commands that carry them out, and the operators under way with their limits.
//! 3. `plan`: which store is fit for a peer, and which steps lead from one membership to another.
//! 4. `checker` and [`admin`]: the two sources of operators.
//! 5. [`machine`], then [`drain`] and `repairs`, which tell people how the work goes.

pub mod admin;
mod checker;
pub mod config;
pub mod drain;
pub mod machine;
pub mod operator;
mod plan;
mod repairs;
pub mod table;

pub use admin::AdminRequest;
pub use checker::obstacle::Obstacle;
pub use config::{ConfigError, PlacementConfig};
pub use drain::Drain;
pub use machine::Placement;
pub use operator::command::{CommandKind, RegionCommand, SplitPolicy};
pub use operator::controller::{OperatorRecord, Totals};
pub use operator::error::PlacementError;
pub use operator::members::Members;
pub use operator::step::Step;
pub use operator::{Ending, Operator, OperatorId, Origin, Priority};
pub use plan::candidates::Unfit;
pub use table::{
    Cluster, DownPeer, Flow, RegionCounts, RegionInfo, RegionLoad, RegionReport, RegionTable, ReportError, Route,
    StoreCounts, StoreLoad, StoreMerges, StoreState,
};
