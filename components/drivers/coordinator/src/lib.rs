//! The core of the coordinator: cluster metadata, ids, timestamps and routing, stored in a region of its own.
//!
//! [`Machine`] is pure: it takes an [`Input`] and returns [`Effect`]s. It reads no clock (every request and tick carries its
//! [`Moment`]), starts no thread, draws no random number and does no IO. So the simulator runs the same machine.
//! [`Coordinator`] drives the machine on a [`Journal`]; [`StoreJournal`] is the journal in a region of a `store`. The
//! gRPC services are in `server`.
//!
//! | durable | learned again from heartbeats |
//! |---|---|
//! | the cluster's identity and kind, its stores, its first layout, safe points, barriers, changed settings, pauses, evictions, rules, and the bounds of the given timestamps and ids | regions, leaders, which stores are up, and the operators that follow (`placement`) |
//!
//! Invariants:
//! - **D16.** A new leader first writes an entry of its own term. After that entry is applied, the leader reads the
//!   whole state with a linearizable read. A leader that loses the leadership forgets its state and answers "not
//!   leader".
//! - A change is written before it is visible in memory and before its answer leaves. Only one write is under way at a
//!   time, and a new leadership begins only after that write has its answer. So the state in memory is the state in the
//!   region.
//! - Every given timestamp lies below a durable bound, and every given id at or below one. A new leader continues above
//!   both bounds. So no timestamp or id repeats or goes back, after any crash and with any clock. The stores
//!   also know both bounds. So a new coordinator that replaces one with a lost disk continues above them too.
//! - **D14.** The first layout goes only to the disks for which it was made, by instance id, and never to a disk that
//!   has confirmed its bootstrap.
//! - **C11.** A leaving store is gone only when [`placement::Placement::is_empty`] says so.
//! - **T18.** Safe points only advance. They pass no barrier, and every later timestamp lies above them.
//! - **T21.** Only an open cluster changes its kind, by one write. Only a raw cluster has plain borders.
//! - A pause, an eviction or a rule has a record only while it holds. Without them, and with the schedulers' settings at
//!   their defaults, a release without schedulers can read all records.
//! - Routes and operators come from one table of regions, [`placement::table`], which states its own invariants.
//!
//! The region has only one member so far. With several members, an old leader that does not know its successor could
//! still give timestamps below its bound. These would be unique, but older than the successor's. To prevent this, each
//! batch of timestamps, and each answer about safe points or the kind, would first need a read index.
//!
//! Reading order: [`request`], [`machine`], `leader`, `meta_update`, then [`timestamp`], [`layout`] with [`kind`], [`routing`],
//! `scheduling` with [`pause`] and [`notice`], [`record`], [`recovery`], and last [`journal`], [`host`] and [`leadership`].

pub mod config;
pub mod convert;
pub mod error;
mod gauges;
pub mod host;
mod ids;
pub mod journal;
pub mod kind;
pub mod layout;
mod leader;
pub mod leadership;
pub mod machine;
mod meta;
mod meta_update;
pub mod notice;
pub mod pause;
pub mod record;
pub mod recovery;
pub mod request;
pub mod routing;
pub mod safe_point;
mod scheduling;
pub mod store_info;
pub mod timestamp;
pub mod version;
pub mod view;

pub use config::{CoordinatorConfig, even_split_keys};
pub use error::CoordinatorError;
pub use host::{CommandSink, Coordinator, Surroundings};
pub use journal::{Journal, StoreJournal};
pub use layout::LayoutAnswer;
pub use leadership::{Leadership, home_region};
pub use machine::{Effect, Input, Machine};
pub use notice::Notice;
pub use pause::{MAX_PAUSE, Pause};
pub use placement::{DownPeer, Flow, RegionCounts, RegionInfo, RegionReport};
pub use recovery::{Recovery, RecoveryError, Roll, StoreSurvey, recover};
pub use request::{Change, IdBatch, Moment, Reply, Request, StoreAnswer};
pub use safe_point::{Barrier, ServiceAnswer, TxnAdvance};
pub use store_info::{SplitSize, StoreDescription, StoreHealth, StoreRecord, StoreState, StoreStats, StoreView};
pub use types::{SafePoints, Timestamp};
pub use view::View;
