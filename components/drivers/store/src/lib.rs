//! The driver of a store: routes messages by region id, carries out the effects of regions, and returns the results as
//! inputs.
//!
//! - **Raft pollers** step a batch of regions, write their entries and hard states in one synced batch of the log
//!   engine, and then send the messages that waited for the write (D1).
//! - **Apply pollers** execute the committed entries of a batch of regions in one batch of the state engine (D2).
//! - **Read workers** read user data, except for short reads under a lease, which run on the caller's thread (V1, V2).
//!   They also evaluate the requests of a layer (T6).
//! - **The ticker** sends liveness heartbeats to the other stores, and ticks to the regions that are awake (P1, Q1).
//! - **The split checker** splits regions that are too large or too busy, if the store leads them. It also frees the
//!   space of deleted data and log entries.
//! - **Upkeep** watches the flush watermark, deletes unnecessary log entries (D3, D5), and watches the disk (D18).
//! - **The scrubber** reads files again after a failed read, and all files once in a while (H2, H6).
//! - **The lifecycle** does what no raft log can replay: it creates peers for messages, installs snapshots and removes
//!   peers (D6, D7, D9, D10, D11). It also creates the first peers of the system region (C2).
//! - **The snapshot worker** builds snapshots and hashes regions, apart from the pollers. In a store with threads it
//!   also deletes the files of unnecessary snapshots.
//!
//! [`Stepper`] runs the whole store on the calling thread. [`RunningStore`] runs the same parts on threads.
//!
//! This crate must never read a real clock, draw random numbers, or start a thread by itself.
//!
//! # The parts
//!
//! A module imports only from the modules above it in this table. Each part keeps its state in one type with private
//! fields, and states its invariants at its top. A worker holds the parts that it uses.
//!
//! | module | state | job | effects that it carries out |
//! |---|---|---|---|
//! | [`error`], [`config`] | | fatal errors; settings | |
//! | `env` | `Env` | identity, engines, the store's state, interfaces to the outside | `Send`, `Answer` |
//! | `regions` | `Regions` | the table of regions, their load, sums | `Members` |
//! | `peer` | `Router` | mailboxes; a peer between two machines | `Apply` |
//! | `repair` | `Repair` | keys that cannot be read; the scrub | |
//! | `expiry` | `Expiry` | whether TTL is on; the time by several clocks | |
//! | `liveness` | `Liveness` | ticks, liveness heartbeats, threads that hang | `Lease` |
//! | `disk` | `DiskWatch`, `Watermark`, `Instances` | free space, flush watermark, instance ids | |
//! | `snapshots` | `Snapshots` | building, sending and receiving snapshots | `Snapshot` |
//! | [`reads`] | `Reads` | reads of user data and of logs | `ReadLog` |
//! | `passes` | `Passes` | deletes the expired keys that no client reads | |
//! | `layers` | `Layers` | a layer's requests: tenures, latches and waits; the cover | |
//! | `notices` | `Notices` | the changed keys for watches of raw keys | |
//! | `lifecycle` | `Lifecycle` | creating, replacing and removing peers | `Range`, `Consistency` |
//! | [`mod@bootstrap`], `restart` | | the first start; every later start | |
//! | `parts` | `StoreParts`, `Supervisor` | puts the parts together; stops them after a failure | |
//! | `pollers` | | rounds of raft and of apply | `Persist` |
//! | `upkeep` | | forced flushes, deletion of logs | |
//! | [`handle`] | | all requests from outside | |
//! | [`split`] | | automatic splits and merges; space of deleted data | |
//! | [`drive`] | | opens the store, and runs its workers | |
//!
//! Reading order, along a write: [`handle`], `peer`, `pollers`. Then [`drive`] with `restart`, [`reads`], and
//! `lifecycle`.

#[macro_use(fail_point)]
extern crate engine;

pub mod bootstrap;
pub mod config;
mod disk;
pub mod drive;
mod env;
pub mod error;
mod expiry;
pub mod handle;
mod layers;
mod lifecycle;
mod liveness;
mod notices;
mod parts;
mod passes;
mod peer;
mod pollers;
pub mod reads;
mod regions;
mod repair;
mod restart;
mod snapshots;
pub mod split;
mod upkeep;

pub use bootstrap::{
    bootstrap, bootstrap_holding, bootstrap_system, bootstrapped, check_state_engine, layout, stored_membership_list,
};
pub use config::{ReadConfig, SnapshotConfig, SplitConfig, StoreConfig};
pub use disk::{DiskStatus, make_room};
pub use drive::threads::{self, RunningStore, StopProgress};
pub use drive::{Bystanders, Stepper, Store};
pub use env::carrier::{self, DeliveryResponder, NoCarrier, Shipment, SnapshotCarrier};
pub use env::ids::{SplitIds, SplitIdsAnswer};
pub use env::{Engines, Outbox, RegionView, StoreEnv, StoreObserver, StoreState};
pub use error::StoreError;
pub use expiry::{Census, TtlState};
pub use handle::{
    Backlog, CatchUp, Contact, ExpiryStatus, LayerHandle, LinkSurvey, RegionEvent, RegionWatch, StoreCounts,
    StoreHandle, Vitals, WeakStoreHandle,
};
pub use lease::{Position, Signal};
pub use peer::RebuildResponder;
pub use reads::query::{AnswerResponder, Found, MemoryBudget, Query, ReadAnswer, ReadRequest, ReadResponder, Scan};
pub use regions::flow::{RegionFlow, RegionSize};
pub use regions::{RegionProblem, Served};
pub use repair::Soundness;
pub use restart::survey::{self, Survey, survey};
pub use types::{RecordChanges, Records};
