//! Decides where regions should be: heartbeats in, operators out.
//!
//! [`Placement`] is a pure machine. Its inputs are the reports of stores and regions, and the requests of people. Its
//! outputs are orders for regions. An *operator* is a plan for one region, made of typed [`Step`]s. Each heartbeat of
//! the region shows whether the present step is finished, still under way, or impossible. While the step is under way,
//! each answer repeats the order. Orders carry the region's epoch, so a late or repeated order does no harm.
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
//! Reading order: [`region`], [`store`], [`members`], [`step`], [`operator`], `plan`, [`controller`], [`obstacle`],
//! `checker`, [`merges`], [`machine`], [`drain`], `repairs`.

mod candidates;
mod checker;
pub mod cluster;
pub mod command;
pub mod config;
pub mod controller;
pub mod drain;
pub mod error;
mod limits;
pub mod machine;
pub mod members;
pub mod merges;
pub mod obstacle;
pub mod operator;
pub mod order;
mod plan;
pub mod region;
mod repairs;
mod scatter;
mod score;
pub mod step;
pub mod store;

pub use candidates::Unfit;
pub use cluster::{Cluster, StoreCounts};
pub use command::Command;
pub use config::{ConfigError, PlacementConfig};
pub use controller::{OperatorRecord, Totals};
pub use drain::Drain;
pub use error::PlacementError;
pub use machine::Placement;
pub use members::Members;
pub use merges::StoreMerges;
pub use obstacle::Obstacle;
pub use operator::{Ending, Operator, OperatorId, Origin, Priority};
pub use order::{OrderKind, RegionOrder, SplitPolicy};
pub use region::{DownPeer, RegionLoad, RegionState};
pub use step::Step;
pub use store::{StoreLoad, StoreState};
