//! Runs the coordinator (PD in TiKV): drives the machine of the crate [`metadata`], and lets the stores of a cluster
//! find its leader.
//!
//! [`Coordinator`] drives the machine on a [`Journal`]. The *single* coordinator has a store of its own, and a
//! [`StoreJournal`]. A *hosted* coordinator runs beside the leader of the system region, on a [`SystemJournal`]. The
//! gRPC services are in `services`.
//!
//! Invariants:
//! - Clocks, tasks and the network come from the caller. So the simulator runs the same code.
//! - **C5.** A hosted coordinator answers only after its leadership was confirmed. So a leader that does not know its
//!   successor gives no timestamp below the successor's.
//!
//! Each part imports only parts below it in this table, and begins with its own invariants.
//!
//! | part | holds |
//! |---|---|
//! | [`member`] | an embedded member under a hosted coordinator |
//! | [`recovery`] | the recovery after a lost quorum |
//! | [`discovery`] | a store's part of the hosted coordinator: founding, gossip, and the way to the leader |
//! | [`api`] | the protobuf forms of requests and errors, and the requests of members |
//! | [`driver`] | the machine's mailbox, journal and ticks |

pub mod api;
pub mod discovery;
pub mod driver;
pub mod member;
pub mod recovery;

pub use driver::journal::{ConfirmDone, Journal, LoadDone, ReplicatedJournal, StoreJournal, SystemJournal, WriteDone};
pub use driver::leadership::{Leadership, home_region};
pub use driver::{CommandSink, Coordinator, CoordinatorEnv, HandOver, Hosting, ROUTE_TIMEOUT, WeakCoordinator};
