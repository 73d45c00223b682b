//! The driver of a store: routes messages by region id, carries out the effects of regions, and returns the results as
//! inputs.
//!
//! - **Raft pollers** step a batch of regions, write their entries and hard states in one synced batch of the log
//!   engine, and then send the messages that waited for the write (D1).
//! - **Apply pollers** execute the committed entries of a batch of regions in one batch of the state engine (D2).
//! - **Read workers** read user data, except for short reads under a lease, which run on the caller's thread (V1, V2).
//! - **The ticker** sends beats to the other stores, and ticks to the regions that are awake (P1, Q1).
//! - **The split checker** splits regions that are too large or too busy, if the store leads them. It also frees the
//!   space of deleted data and log entries.
//! - **Upkeep** watches the flush watermark, deletes unnecessary log entries (D3, D5), and watches the disk (D18).
//! - **The lifecycle** does what no raft log can replay: it creates peers for messages, installs snapshots and removes
//!   peers (D6, D7, D9, D10, D11).
//! - **The snapshot worker** builds snapshots and hashes regions, apart from the pollers. In a store with threads it
//!   also deletes the files of unnecessary snapshots.
//!
//! [`Stepper`] runs the whole store on the calling thread. [`RunningStore`] runs the same parts on threads.
//!
//! This crate must never read a real clock, draw random numbers, or start a thread by itself.
//!
//! Invariants:
//! - While a region's machine runs, only the region's poller writes the region's log. While the machine rests, only the
//!   lifecycle does.
//! - Each key is owned or reserved by one claim at a time.
//! - A peer is in the table of regions only while it is a member that serves.
//! - One bound holds for the entries and commands that wait for either engine (`unwritten`).
//!
//! Reading order: [`handle`], [`mod@bootstrap`], `restart`, [`drive`], `pollers` with `peer`, [`reads`], `lifecycle`, `snapshots`,
//! `upkeep` with `disk`, [`split`], `liveness`.

#[macro_use(fail_point)]
extern crate engine;

pub mod bootstrap;
pub mod config;
mod disk;
pub mod drive;
mod env;
pub mod error;
pub mod handle;
mod lifecycle;
mod liveness;
mod peer;
mod pollers;
pub mod reads;
mod regions;
mod restart;
mod shared;
mod snapshots;
pub mod split;
mod upkeep;

pub use bootstrap::layout;
pub use drive::threads;
pub use env::carrier;
pub use restart::survey;

pub use bootstrap::{bootstrap, bootstrap_holding, bootstrapped};
pub use config::StoreConfig;
pub use disk::usage::{DiskStatus, make_room};
pub use drive::threads::{RunningStore, StopProgress};
pub use drive::{Bystanders, Stepper, Store};
pub use env::carrier::{DeliveryResponder, NoCarrier, Shipment, SnapshotCarrier};
pub use error::StoreError;
pub use handle::catch_up::{Backlog, CatchUp};
pub use handle::vitals::Vitals;
pub use handle::{Outbox, RegionView, StoreCounts, StoreHandle, StoreObserver, StoreState, WeakStoreHandle};
pub use lease::Signal;
pub use peer::rest::RebuildResponder;
pub use reads::ReadConfig;
pub use reads::query::{AnswerResponder, Found, MemoryBudget, Query, ReadAnswer, ReadRequest, ReadResponder, Scan};
pub use regions::served::Served;
pub use regions::trouble::Trouble;
pub use restart::survey::{Survey, survey};
pub use shared::{Engines, Surroundings};
pub use snapshots::SnapshotConfig;
pub use split::config::SplitConfig;
pub use split::flow::RegionFlow;
pub use split::ids::{SplitIds, SplitIdsAnswer};
pub use split::size::RegionSize;
