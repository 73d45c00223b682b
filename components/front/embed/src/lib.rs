//! A replicated multi-region store as a library, with no placement driver.
//!
//! In **static mode** a fixed set of members and a list of split keys are the whole layout. Each member opens a [`Store`] with
//! the same [`Config`] and its own store id, and the regions elect their leaders. Every member accepts requests and forwards
//! them to the leader of their region.
//!
//! Every operation is an [`Operation`]: a future, with [`Operation::wait`] for blocking callers.
//!
//! Invariants:
//! - A batch or a compare-and-swap is atomic, within one region. Scans and delete-ranges cross regions piece by piece.
//! - Reads are linearizable.
//! - An operation with an unknown outcome ends with [`Error::Undetermined`] and is never repeated automatically.
//! - A member is its disk. If a member returns with another disk, the other members refuse it for good (D14), and continue
//!   without it. [`Store::replace`] moves its regions to a new member.
//! - Members that were created with different cluster ids, members or split keys do not form a cluster.
//!
//! This crate must never know gRPC: how members reach each other is a [`Network`].
//!
//! A store that stops by itself tells its program at once ([`Config::on_failure`]).
//!
//! Reading order: [`config`] with [`settings`], [`store`], [`failure`], [`network`], [`member`], [`agreement`], [`sealed`],
//! [`request`], [`ids`], `carrier`.

pub mod agreement;
mod carrier;
pub mod config;
#[doc(hidden)]
pub mod engines;
pub mod error;
pub mod failure;
pub mod ids;
pub mod member;
pub mod network;
pub mod operation;
pub mod parts;
mod pulse;
mod reader;
pub mod request;
mod routing;
pub mod sealed;
pub mod settings;
pub mod snapshot;
pub mod store;

pub use config::Config;
pub use error::Error;
pub use failure::StoreFailure;
pub use ids::IdAllocator;
pub use member::Member;
pub use network::{LocalNetwork, Network};
pub use operation::Operation;
pub use pulse::Timers;
pub use reader::Reader;
pub use sealed::Sealed;
pub use settings::Settings;
pub use snapshot::Snapshot;
pub use store::{Attached, ScanOptions, Store, Swap, WriteBatch};
