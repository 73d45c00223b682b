//! Whole clusters on one thread, from one seed: stores and a coordinator with the code that serves users. The simulator
//! controls time, order, random numbers and IO.
//!
//! - Every event is an [`Observation`]. The simulator watches the engines, the network and the stores from outside, so
//!   the product's code does not know about the simulator.
//! - The [`Ledger`](ledger::Ledger) records the contents of both engines of every store, and which entries are
//!   committed.
//! - A [`Checker`](check::Checker) sees every observation in order, can ask the ledger, and reports what is wrong.
//! - Clients send [`Call`](call::Call)s over the simulated network and record the answers.
//!
//! Invariants: the seed and the profile determine every event. This crate reads no clock, takes random numbers only
//! from the seed, starts no thread, and iterates over no unordered map.
//!
//! Reading order: [`run()`], then `simulation` (the events), `stores` (how nodes start, work and end), `joining`,
//! `agent` and `coordinator_node` (stores and their coordinator), `scheduling` and `directives` (its schedulers, and what
//! people tell it), `delivery` and `wire` (the network), `serving` (the calls
//! of clients), `faults`, with `cell` and `engines` (what a process touches) and `shape` (the random
//! choices for a run); then [`observation`], [`call`], [`ledger`], [`check`], [`history`], [`workload`];
//! `balance` for the checkers of the schedulers, `txn` for transactional clusters, `hosting` for a coordinator inside the stores,
//! `static_mode` for members without a coordinator, `disaster` for a lost quorum, and [`cluster`] for
//! tests of programs that embed a store.

mod absence;
mod agent;
mod balance;
pub mod call;
mod capacities;
mod cell;
pub mod chance;
pub mod check;
mod clock;
pub mod cluster;
mod coordinator_node;
mod delivery;
mod direct_moves;
mod directives;
mod disaster;
mod drains;
mod engines;
mod executor;
mod faults;
pub mod guests;
mod health;
pub mod history;
mod hosting;
mod joining;
pub mod ledger;
mod losses;
mod missed_merges;
mod moves;
mod node;
pub mod observation;
pub mod planted;
mod probe;
pub mod profile;
mod races;
mod recorder;
mod reports;
mod rules;
pub mod run;
pub mod scenes;
mod schedule;
mod scheduling;
mod serving;
mod session;
mod settle;
pub mod shape;
mod simulation;
mod sleep;
mod small_disks;
mod static_mode;
mod stores;
mod streams;
mod trace;
mod txn;
mod wire;
pub mod workload;

pub use self::txn::Api;
pub use cluster::{Cluster, scenario, scenario_of_members};
pub use guests::{Guests, Host};
pub use hosting::WayIn;
pub use observation::{DiskContent, Event, Observation};
pub use profile::Profile;
pub use races::Topic;
pub use run::{Failure, Report, Settings, run};
pub use static_mode::{Members, OpenMember, Programs};
