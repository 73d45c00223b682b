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
//! Each module imports only from the ones below it:
//!
//! | module | content |
//! |---|---|
//! | [`planted`], [`mod@run`], [`scenes`], [`cluster`] | the entrances: hunts for planted bugs, a seed, a script, a program that embeds a store |
//! | `outcome`, `phases` | the end of a run, and the scripts that let time pass |
//! | `simulation` | owns the world and the parts, and hands each event to its part |
//! | `oversight`, `profiles`, `faults`, [`clients`] | the parts: each has its own state, and borrows the world for one event |
//! | `process` | what processes do at their events, as functions over the world |
//! | `world` | the state that all parts share: the time, the nodes, the wires |
//! | `node` | one node: its disk, its clocks, and the state of its process |
//! | `setup` | the settings of a run, its profile of faults, and the shape of its cluster |
//! | [`check`], [`ledger`], [`observation`] | the checkers and what they read; they lie below the world, which feeds them |
//! | [`history`], [`call`], [`chance`] | the clients' records, their calls, and the random numbers |
//!
//! Reading order: [`run()`], `phases`, `simulation`, `world`; then the part that you need.

pub mod call;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod calm;
pub mod chance;
pub mod check;
pub mod clients;
pub mod cluster;
mod faults;
mod fronts;
pub mod history;
pub mod ledger;
mod node;
pub mod observation;
mod outcome;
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
pub use self::node::member::programs::{Members, OpenMember, Programs};
pub use cluster::{ScenarioCluster, scenario, scenario_of_members};
pub use node::txn::kept::{LockCounts, LockLoss};
pub use node::txn::watchers::WatchCounts;
pub use observation::{DiskContent, Event, Observation};
pub use outcome::{Failure, Report};
pub use run::run;
pub use setup::Settings;
pub use setup::api::Api;
pub use setup::feature::Feature;
pub use setup::profile::Profile;
pub use setup::topic::Topic;
pub use setup::way_in::WayIn;
