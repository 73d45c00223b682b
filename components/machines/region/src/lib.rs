//! One region's raft peer as a machine without IO.
//!
//! [`Region::step`] takes an [`Input`], and [`Region::finish_round`] ends a round. Both return [`Effect`]s, which the
//! driver carries out. These two enums are the whole contract. This crate does not block, read a clock, start a thread,
//! open a file or draw random numbers. Time comes in ticks, and random values are a function of the configured seed
//! ([`types::seed`]). The crate must never know the store, a socket, or RocksDB.
//!
//! Invariants, with their rules in `docs/internals/design/`:
//! - A message that relies on a write is held here, and leaves after [`Completion::Persisted`] (D1).
//! - Apply gets only entries that are durable in the local log, in order, each once (D1).
//! - Every proposal's responder is moved exactly once: into an [`Effect::Apply`] with its entry, or into an
//!   [`Answer::Write`]. Only the end of the machine drops responders of undecided proposals, which answers *unknown*.
//! - A peer that has not yet applied what was committed before a restart gets no tick and ignores a TimeoutNow (D8).
//! - A peer takes no snapshot and is not destroyed while its own log holds an entry that it knows to be committed and
//!   has not applied (D9, D10).
//! - A change of the epoch is proposed only under the epoch of its request, and one at a time. The machine adopts the
//!   change before raft learns that the entry is applied (D12).
//! - A removed peer serves no requests and never campaigns. But it votes and acknowledges until a leader tells it that
//!   the members no longer need it (D9).
//! - A peer whose state is missing neither votes nor acknowledges, and asks for a snapshot (D10).
//! - A peer that lacks entries which it has acknowledged stops its store (H3). A peer whose committed entries differ
//!   from its leader's falls silent, and keeps its data (H4).
//! - A peer that has fortified a leader neither votes nor campaigns until the leader's lease is over (P5).
//! - After [`ApplySnapshot`], [`Destroy`] or [`Yielded`], a machine sends no promise and no request (D10, D11).
//!
//! # The parts
//!
//! A part's fields are private to its module. A module imports only modules that stand above it in this table, and no
//! part knows [`Region`]. The state in the last column begins and ends with the leadership of one term.
//!
//! | module | job | every peer has | a leader also has |
//! |---|---|---|---|
//! | `contract` | the types that the driver sees | | |
//! | `core` | identity, descriptor, raft's node and its storage | `Core` | |
//! | `health` | which members answer, lag, or have a full disk | `EntrySpace` | `Health` |
//! | `log` | writes and applies in progress; compaction, snapshots | `Log` | `LeaderLog`, `Laggards` |
//! | `election` | timeouts, restraint after a start, leader transfers | `Election` | `PreTransfer` |
//! | `range` | splits, merges, the range guard, handovers | `Range` | `LeaderRange`, `Handover` |
//! | `members` | changes of members, removal | `Members` | `LeaderMembers` |
//! | `consistency` | comparing the replicas | `Consistency` | |
//! | `recovery` | recovery-fenced, stranded and diverged peers | `Recovery` | |
//! | `lease` | fortification and the read lease | `Lease` | `LeaderLease` |
//! | `requests` | writes and reads that wait | `Requests` | `LeaderRequests` |
//! | `sleep` | which ticks the peer needs | `Sleep` | |
//! | `machine` | the steps that need several parts, and their order | `Region` | `Leader` |
//!
//! Reading order: `contract/mod.rs`, `machine/mod.rs`, `machine/step.rs`, `machine/ready.rs`, then a part together with
//! its file in `machine`. `tests/transcripts/` shows each behaviour as a readable log.

mod consistency;
mod contract;
mod core;
mod election;
mod health;
mod lease;
mod log;
mod machine;
mod members;
mod range;
mod recovery;
mod requests;
mod sleep;

/// What [`RegionMessage::raft`] is made of.
pub use raft_proto;

pub use crate::contract::*;
pub use crate::lease::Fortification;
pub use crate::machine::Region;
