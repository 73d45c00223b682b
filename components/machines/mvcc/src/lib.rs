//! MVCC transactions at a region's leader: the [layer] that serves TiKV's transactional requests.
//!
//! The protocol is Percolator's (Peng and Dabek, 2010), with TiKV's additions. A transaction reads at its start
//! timestamp. A *prewrite* puts a lock with the new value on each key, and each lock names the transaction's *primary*
//! key. The commit of the primary's lock decides the transaction; anyone may then resolve the other locks. With *async
//! commit* the presence of all locks decides. With *one-phase commit* one request writes the versions at once.
//! `docs/internals/design/transactions.md` has the rules T9 to T26. Scans skip known ranges of deleted keys, and
//! counts add up known sums, by G1 to G6 in `docs/internals/design/scans.md`.
//! The store's side of watches has the rules of `docs/internals/design/journal.md`.
//! Groups of commands and advisory range locks have the rules of `docs/internals/design/contention.md`.
//! Followers serve reads too, by V9 to V12 in `docs/internals/design/replica-reads.md`.
//!
//! Invariants:
//! - A key never has both a version and a rollback of one transaction, and a decided transaction takes no new lock.
//! - A commit timestamp that this layer computes is above each timestamp at which the key was read without that version
//!   (T9, T10).
//! - A pessimistic lock may be lost with its tenure. Its transaction then commits only if the key has not changed (T30,
//!   T31).
//! - Every request may arrive late. All but `Command` and `Group` may be repeated (N5).
//! - A request that answers with an error about a key writes nothing for the transaction that asked, unless it is
//!   served in several batches, and an earlier one is written (T25).
//!
//! This crate must never know the store or raft, and never waits. For the oracle and for other regions it queues
//! [`LayerTask`]s.
//!
//! Reading order: [`key`], [`record`], [`history`], `message`, `versions`, `feed_reads`, `tasks`, `lock_map`,
//! `lock_table`, `gaps`, `pending`, `journal`, `state`, `poll`, `graph`, `waiters`, `replica`, `tenure`, `lock_view`,
//! `context`, `lock_reads`, `changes`, then `commands`.

mod changes;
mod commands;
mod context;
mod credits;
mod errors;
mod feed_reads;
mod gaps;
mod graph;
pub mod history;
mod journal;
pub mod key;
mod limits;
mod lock_map;
mod lock_reads;
mod lock_table;
mod lock_view;
mod message;
mod pending;
mod poll;
mod procedures;
mod range_deletes;
mod range_locks;
mod reapers;
pub mod record;
mod renewals;
mod replica;
mod role;
pub mod seals;
mod state;
mod tasks;
mod tenure;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
mod versions;
mod waiters;
mod whole_store;

pub use commands::{CommandProgress, LOCKS_ONCE_SOURCE};
pub use credits::CREDIT;
pub use errors::turn_into_conflict;
pub use feed_reads::{MAX_HOLDERS, MAX_PUSHED, change_bytes};
pub use gaps::GapBounds;
pub use journal::{JournalBounds, Subscribed, Upkeep, Visit};
pub use limits::{MAX_GROUP_COMMANDS, MAX_KEY_BYTES, MAX_KEYS_PER_WRITE, MAX_VALUE_BYTES, command_bytes, fits_group};
pub use lock_map::LockBounds;
pub use message::{Answer, Command, Request};
pub use poll::{Poll, Polled, watched_rows};
pub use procedures::{Effect, Procedures, Reads, Runner};
pub use range_deletes::BACKUP_SOURCE;
pub use range_locks::MAX_LOCKED_RANGES;
pub use reapers::REAPER_SILENCE;
pub use role::STANDBY;
pub use state::Mvcc;
pub use tasks::{Goal, LayerTask, ORACLE_PATIENCE, Outcome, QueuedCommand, Resolve, StoreCall, TaskQueue};
pub use tenure::Memory;
pub use whole_store::last_known_request;
