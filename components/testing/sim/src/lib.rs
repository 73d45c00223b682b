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
//! choices for a run); then [`observation`], [`call`], [`ledger`], [`check`], [`history`], [`clients`];
//! `balance` for the checkers of the schedulers, `txn` for transactional clusters, `hosting` for a coordinator inside the stores,
//! `static_mode` for members without a coordinator, `disaster` for a lost quorum, and [`cluster`] for
//! tests of programs that embed a store.

pub mod call;
pub mod chance;
pub mod check;
pub mod clients;
pub mod cluster;
mod faults;
pub mod history;
pub mod ledger;
mod node;
pub mod observation;
mod oversight;
mod phases;
pub mod planted;
mod process;
mod profiles;
pub mod run;
pub mod scenes;
mod setup;
mod simulation;
mod world;

pub use self::node::guests::{Guests, Host};
pub use clients::txn::Api;
pub use cluster::{ScenarioCluster, scenario, scenario_of_members};
pub use faults::races::Topic;
pub use observation::{DiskContent, Event, Observation};
pub use process::hosting::WayIn;
pub use profiles::static_mode::{Members, OpenMember, Programs};
pub use run::{Failure, Report, Settings, run};
pub use setup::profile::Profile;
