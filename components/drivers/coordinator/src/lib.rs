//! The core of the coordinator: cluster metadata, ids, timestamps and routing, stored in a region of its own.
//!
//! [`Machine`] is pure: it takes an [`Input`] and returns [`Effect`]s. It reads no clock (every request and tick carries its
//! [`Moment`]), starts no thread, draws no random number and does no IO. So the simulator runs the same machine.
//! [`Coordinator`] drives the machine on a [`Journal`]. The *single* coordinator has a store of its own, and a [`StoreJournal`].
//! A *hosted* coordinator runs beside the leader of the system region, on a [`SystemJournal`]. The gRPC services are in `server`.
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
//! - **C5.** A hosted coordinator answers only after its leadership was confirmed. So a leader that does not know its successor
//!   gives no timestamp below the successor's.
//! - **C3.** A hosted coordinator never founds a cluster. A sealed coordinator never serves again.
//! - A founded cluster gives no route until all of its regions have had their voters.
//!
//! Reading order: [`request`], [`machine`], `leader`, `meta_update`, then [`timestamp`], [`layout`] with [`kind`], [`routing`],
//! `scheduling` with [`pause`] and [`notice`], [`record`], [`recovery`], [`first_records`], and last [`journal`],
//! [`host`] and [`leadership`]. [`hosted`] stands on all of them, and [`remote`] puts an embedded member on top.

pub mod config;
pub mod convert;
pub mod error;
pub mod first_records;
mod gauges;
pub mod host;
pub mod hosted;
mod ids;
pub mod journal;
pub mod kind;
pub mod layout;
mod leader;
pub mod leadership;
pub mod lost_quorum;
pub mod machine;
mod member_requests;
mod meta;
mod meta_update;
pub mod notice;
pub mod pause;
pub mod record;
pub mod recovery;
pub mod remote;
pub mod request;
pub mod routing;
pub mod safe_point;
mod scheduling;
mod serve;
pub mod store_info;
pub mod timestamp;
pub mod version;
pub mod view;

pub use config::{Admission, CoordinatorConfig, even_split_keys};
pub use error::CoordinatorError;
pub use first_records::{FirstRecords, Member};
pub use host::{CommandSink, Coordinator, HandOver, Hosting, ROUTE_PATIENCE, Surroundings, WeakCoordinator};
pub use journal::{Journal, ReplicatedJournal, StoreJournal, SystemJournal};
pub use layout::LayoutAnswer;
pub use leadership::{Leadership, home_region};
pub use machine::{Effect, Input, Machine};
pub use notice::Notice;
pub use pause::{MAX_PAUSE, Pause};
pub use placement::{DownPeer, Flow, RegionCounts, RegionInfo, RegionReport};
pub use recovery::{Recovery, RecoveryError, Roll, StoreSurvey, recover};
pub use request::{Change, IdBatch, Moment, Reply, Request, StoreAnswer};
pub use safe_point::{Barrier, ServiceAnswer, TxnAdvance};
pub use serve::serve;
pub use store_info::{SplitSize, StoreDescription, StoreHealth, StoreRecord, StoreState, StoreStats, StoreView};
pub use types::{SafePoints, Timestamp};
pub use view::View;
