//! The state machine of the coordinator (PD in TiKV): the cluster's identity and stores, ids, timestamps, safe points
//! and routes.
//!
//! For example, a client asks for a timestamp. The machine answers from memory while the timestamp lies below a durable
//! *bound*. Before the timestamps reach the bound, the machine has a higher bound written. After a crash the next
//! leader begins at that bound. Without it, a leader with a slow clock could give a timestamp twice.
//!
//! [`Machine`] is pure: it takes an [`Input`] and returns [`Effect`]s. It reads no clock (every request and tick
//! carries its [`Moment`]), starts no thread, draws no random number and does no IO. The crate `coordinator` drives it,
//! and keeps its *records* (keys and values) in a region. A *hosted* coordinator runs inside the store that leads the
//! *system region*, which holds these records. The *single* coordinator is a process of its own. It is *sealed* when it
//! has given its records to a system region.
//!
//! The records hold the cluster's identity and kind (raw, transactional, or still *open*), its stores, its *layout*
//! (the first regions), the GC safe points, the barriers (service GC safe points), changed settings, pauses of
//! schedulers, evictions of leaders, placement rules, and the bounds of timestamps and ids. A new leader learns the
//! rest from heartbeats: the regions, their leaders, and which stores are up. The crate `placement` derives the
//! operators from that.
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
//! - **D14.** The first layout goes only to the disks for which it was made, and never to a disk that has confirmed its
//!   bootstrap. A random *instance id* identifies each disk. So an emptied disk cannot vote again as its former store.
//! - **C11.** A store that is being removed becomes a tombstone only when [`placement::Placement::is_empty`] says that
//!   it holds no peer.
//! - **H5.** One server at a time has the permit to replace its damaged store by a new one. The server is told so only
//!   while no region needs the damaged store for its quorum.
//! - **T18.** Safe points only advance. They pass no barrier, and every later timestamp lies above them.
//! - **T21.** Only an open cluster changes its kind, by one write. Only a raw cluster has region borders that are not
//!   encoded keys.
//! - A pause, an eviction or a rule has a record only while it is in force. Without them, and with the schedulers'
//!   settings at their defaults, a release without schedulers can read all records.
//! - Routes and operators come from one table of regions, [`placement::table`], which states its own invariants.
//! - **C3.** A hosted coordinator never creates a cluster by itself. A sealed coordinator never serves again.
//! - A cluster that was founded on one store gives clients no route until each region has had all its voters.
//!
//! Each part imports only parts below it in this table. Begin to read at [`contract::request`], then [`machine`] and
//! `leader`.
//!
//! | part | holds |
//! |---|---|
//! | [`machine`] | the phases of a leadership, and the one write that is under way |
//! | [`view`] with [`routing`] | the reads |
//! | `leader` | the state in memory while the machine serves: timestamps, heartbeats and waiting callers |
//! | `meta_update` | the requests that change records |
//! | `repair` | what becomes of a damaged store |
//! | [`rebuild`] | new records from the stores' reports, after the loss of the coordinator's disk |
//! | [`records`] | the durable state |
//! | [`allocate`] | ids and timestamps |
//! | [`contract`] | settings, requests, errors and notices |

pub mod allocate;
pub mod contract;
mod leader;
pub mod machine;
mod meta_update;
pub mod rebuild;
pub mod records;
mod repair;
pub mod routing;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
pub mod view;

pub use contract::config::{Admission, CoordinatorConfig, MAX_INITIAL_REGIONS, even_split_keys};
pub use contract::error::CoordinatorError;
pub use contract::notice::Notice;
pub use contract::pause::{MAX_PAUSE, Pause};
pub use contract::policy::{PolicyRecord, PolicyStamp};
pub use contract::repair::RepairStatus;
pub use contract::request::{Change, IdBatch, LayoutAnswer, Moment, Reply, Request, StoreAnswer};
pub use contract::safe_point::{Barrier, ServiceAnswer, TxnAdvance};
pub use contract::store_info::{StoreDescription, StoreHealth, StoreRecord, StoreView};
pub use contract::totals::Totals;
pub use machine::{Effect, Input, LoadError, Machine};
pub use records::first_records::{FirstRecords, Member};
pub use records::record::{RawRecord, Record, RecordWrite};
pub use view::View;
