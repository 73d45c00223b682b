//! One region's raft peer as a machine without IO.
//!
//! [`Region::step`] takes an [`Input`], and [`Region::finish_round`] ends a round. Both return [`Effect`]s, which the
//! driver carries out. This crate does not block, read a clock, start a thread, open a file or draw random numbers.
//! Time comes in ticks, and random values are a function of the configured seed ([`types::seed`]).
//!
//! Invariants, with their rules in `docs/design/`:
//! - A message that relies on a write is held here, and leaves after [`Completion::Persisted`] (D1).
//! - Apply gets only entries that are durable in the local log, in order, each once (D1).
//! - Every proposal's responder is moved exactly once: into an [`Effect::Apply`] with its entry, or into an
//!   [`Answer::Write`] if the proposal will certainly never be applied. Only [`Region::shut_down`] drops responders of
//!   undecided proposals, which answers *unknown*.
//! - A peer that has not yet applied what was committed before a restart gets no tick and ignores a TimeoutNow (D8).
//! - A peer takes no snapshot and is not destroyed while its own log holds an entry that it knows to be committed and
//!   has not applied (D9, D10).
//! - A change of the epoch is proposed only under the epoch of its request, and one at a time. The machine adopts the
//!   change before raft learns that the entry is applied (D12).
//! - A removed peer serves no requests and never campaigns. But it votes and acknowledges until a leader tells it that
//!   the members no longer need it (D9).
//! - A peer whose state is missing neither votes nor acknowledges, and asks for a snapshot (D10).
//! - A peer that gave its word to a leader neither votes nor campaigns until the leader's lease is over (P5).
//! - After [`SnapshotEffect::Apply`] or [`MembersEffect::Destroy`], a machine sends no promise and no request (D10, D11).
//!
//! # What the driver must do
//!
//! [`Input`] and [`Effect`] are the whole contract. Each effect says before or after what the driver acts, and the type
//! of its content lists the steps. One duty has no effect: for a message to a peer that does not exist here, the driver
//! creates the peer ([`Restored::uninitialized`]) and records the sender, if no later peer was here (D7, D11).
//!
//! This crate must never know the store, a thread, a socket, or RocksDB.
//!
//! Reading order: [`input`], [`effect`], [`config`], then [`machine`]. Then the files that extend it, one for each
//! concern:
//! - when work may leave the machine: `ready` with `persists` and `applies`;
//! - requests: `role`, `requests`, `proposals` with `waiting`, `reads` with [`range_guard`], `transfer`, `validate` with
//!   `contacts`;
//! - elections: `elections` with `backlog`;
//! - leases and sleep: `fortification`, `read_lease`, `follower_reads`, `sleep`;
//! - the log: `compaction`, `progress`, `room`, `status`, `condition`; below raft, `storage`, `cache` and `log_reads`;
//! - changes of the region: `admin`, `splits`, `merges` and `absorb`, `membership` with `plan`, `roll_call` and `joint`,
//!   `consistency`;
//! - the life of a peer: `snapshots` and `install`, `newcomer`, `removal`, `unapplied`, `fence`.
//!
//! `tests/transcripts/` shows each behaviour as a readable log.

mod absorb;
mod admin;
mod applies;
mod backlog;
mod cache;
mod compaction;
mod condition;
pub mod config;
mod consistency;
mod contacts;
pub mod effect;
mod elections;
mod fence;
mod follower_reads;
mod fortification;
pub mod input;
mod install;
mod joint;
mod library_log;
mod log_reads;
pub mod machine;
mod membership;
mod merges;
pub mod message;
mod newcomer;
mod persists;
mod plan;
mod progress;
mod proposals;
pub mod range_guard;
mod read_lease;
mod reads;
mod ready;
mod removal;
mod requests;
mod role;
mod roll_call;
mod room;
mod sleep;
mod snapshots;
mod splits;
mod status;
mod storage;
mod transfer;
mod unapplied;
mod validate;
mod waiting;

pub use cache::entries_bytes;
pub use condition::{Condition, Waits};
pub use config::RegionConfig;
pub use effect::{
    Absorbed, Answer, Apply, ApplySnapshot, BuildSnapshot, CancelSnapshot, ConsistencyEffect, Decline, DeclineSnapshot,
    Destroy, Drain, Effect, Inconsistency, LeaseEffect, MembersEffect, Persist, RangeEffect, ReadGrant, ReadLog, Role,
    RoleChange, SendSnapshot, SnapshotEffect, Split, Yielded,
};
pub use fortification::Fortification;
pub use input::{
    AbsorbRequest, BuiltSnapshot, Completion, GrantResponder, Input, Inspector, LeaseInput, MemberStatus,
    MembersRequest, MembersResponder, MergeRequest, MergeResponder, Proposal, RangeInput, Read, RegionStatus, Request,
    SplitRequest, SplitResponder, StoreInput, TransferResponder,
};
pub use machine::{Region, RegionError, Restored};
pub use message::{Evidence, MessageType, Note, RegionMessage};
/// What [`RegionMessage::raft`] is made of.
pub use raft_proto;
pub use range_guard::RangeGuard;
pub use read_lease::ReadLease;
pub use sleep::Pace;
pub use validate::{DropReason, Dropped};
