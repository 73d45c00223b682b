//! Turns committed entries into batches of the state engine, deterministically.
//!
//! A [`RegionApplier`] holds one region's apply state. An [`ApplyRound`] collects the entries of many regions into one
//! batch of the state engine, and sends the answers after the batch is written (D2, D3, D12).
//!
//! Invariants:
//! - A command takes effect completely or not at all (each command has a save point). The apply state is in the same
//!   batch.
//! - An error is an answer only if it is the same on every replica. All other errors are an [`ApplyError`], which stops
//!   the store.
//! - A command reads only its own region's keys, in the state just before the command, and reads no clock.
//! - Answers leave after the write.
//! - A batch ends between two entries, never inside one.
//!
//! # Why a batch never ends inside an entry
//!
//! A compare-and-swap, like a guard, reads what earlier commands of the same batch wrote. A simple way would be to
//! write the pending batch first and then read the engine. Inside an entry this is wrong, because the apply state can
//! only say "up to this entry", not "up to this command".
//!
//! Example: a region does not have the key `a`. One entry holds two commands, `a: absent → 1` and `b: absent → 1`.
//! 1. Apply writes the first command's change before it evaluates the second command. This batch must carry the apply
//!    state of the entry *before*.
//! 2. A crash puts the state engine back to exactly this batch.
//! 3. The replay executes the entry again, finds `a = 1`, which is its own effect, and refuses the command. All other
//!    replicas have accepted it, so the answers differ, and soon the data too.
//!
//! So apply writes nothing early. A compare-and-swap reads the pending batch through an overlay of its changes, and
//! reads the engine only for keys that the batch does not change. This is also cheaper: many compare-and-swaps of one
//! round still make one batch. A batch is written before the end of its round in two cases: it has reached its limit
//! ([`MAX_BATCH_BYTES`], [`MAX_BATCH_CHANGES`]), or the next entry asks for a hash of the data. In both cases it is
//! written between two entries.
//!
//! # Commands of the store itself
//!
//! Splits, changes of members, merges, log compactions and hashes follow a table of epochs that never changes
//! ([`types::epoch`]). A refused command changes only the applied index. The region's new descriptor, and the records
//! of a split's children, are in the batch that has the entry's apply state (D2). [`Applied::changes`] lists what the
//! store and the region's peer must do next, in the order of the entries. After a restart, the replayed entries report
//! the same changes again:
//!
//! - [`ChangeKind::Split`](engine::ChangeKind::Split): give it to the peer, which says when to create the peers of the
//!   children. Apply claims each child through the [`Arbiter`] before it puts the child's records into the batch (D11).
//!   A child that is not `created` has no records, and its range belongs to no region of this store: clear the range
//!   (D6, D8).
//! - [`ChangeKind::Members`](engine::ChangeKind::Members): give it to the peer, which tells raft about the members
//!   before it reports the entry as applied (D12). If the peer itself is no longer a member, apply executes no later
//!   entry. The peer is destroyed when a leader orders it to go (D9), not now.
//! - [`ChangeKind::Frozen`](engine::ChangeKind::Frozen), [`ChangeKind::Thawed`](engine::ChangeKind::Thawed): between
//!   the two, apply executes nothing and refuses users' commands.
//! - [`ChangeKind::Absorbed`](engine::ChangeKind::Absorbed): the region has the keys of its neighbour. Before apply
//!   gets this entry, the neighbour's peer must have applied its log up to the freeze, and ended. The neighbour's
//!   records are deleted, except for a note ([`Gone`](engine::Gone)) that says which region has the keys.
//! - [`ChangeKind::HashAsked`](engine::ChangeKind::HashAsked): compute [`hash_region`] on a worker, and give the hash
//!   to the peer. The task keeps a snapshot of the state engine alive.
//! - [`ChangeKind::HashStated`](engine::ChangeKind::HashStated) and
//!   [`ChangeKind::Refused`](engine::ChangeKind::Refused): give them to the peer.
//!
//! # What this crate must never do
//!
//! Read a clock, draw random numbers, start a thread, or give an answer that could differ on another replica.
//! [`check_command`] checks the limits of [`types::limits`] before a command is proposed, never at apply, because two
//! releases may have different limits.
//!
//! Reading order: [`build`], [`command`], [`applier`], [`round`], [`arbiter`]; inside, `entry`, `execute`, `admin`,
//! `overlay`, `ends`, `pending`, `plain`, `sweeps`.

mod admin;
pub mod applier;
pub mod arbiter;
pub mod build;
pub mod command;
mod ends;
mod entry;
mod execute;
pub mod hash;
mod overlay;
mod pending;
mod plain;
pub mod round;
mod sweeps;
mod tail;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod testing;
#[cfg(test)]
mod tests;

pub use applier::{ApplyError, RegionApplier};
pub use arbiter::{Arbiter, Birth, SplitsAlone};
pub use command::{CommandError, check_command, spare_reserved};
pub use entry::holds_commands;
pub use hash::hash_region;
pub use pending::{MAX_BATCH_BYTES, MAX_BATCH_CHANGES};
pub use round::{Applied, ApplyRound, ApplyTask, RoundOutcome, Truncation, Written};
pub use sweeps::Sweeps;
pub use tail::execute_tail;
