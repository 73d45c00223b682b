//! MVCC transactions at a region's leader: the [layer] that serves TiKV's transactional requests.
//!
//! The protocol is Percolator's (Peng and Dabek, 2010), with TiKV's additions. A transaction reads at its start
//! timestamp. A *prewrite* puts a lock with the new value on each key, and each lock names the transaction's *primary*
//! key. The commit of the primary's lock decides the transaction; anyone may then resolve the other locks. With *async
//! commit* the presence of all locks decides. With *one-phase commit* one request writes the versions at once.
//!
//! For example, a transaction with the start timestamp 10 prewrites the key `a`, and commits it at 12. A read at 11
//! that comes between these steps gets the lock as an error, and must ask the primary key for the outcome. After the
//! commit, a read at 11 gets the old value, and a read at 12 the new one. Without the lock, a reader could see half of
//! a transaction that spans two regions.
//!
//! Words of this crate:
//! - A *plain key* is a key as the client knows it. Its *row* is its memcomparable encoding, with which all stored keys
//!   of that key begin. Latches are taken on rows.
//! - A *record* is an entry of the column family `write`: a committed version, or a rollback.
//! - A *tenure* is one peer's leadership of one range in one raft term. What a leader keeps in memory ends with it.
//! - The *oracle* is the timestamp oracle (TSO). A *sync* is a tenure's request for a timestamp and the safe points.
//! - A request first *declares* its rows. The store then takes latches or waits for writers, takes a snapshot, and lets
//!   this crate *evaluate* the request. A long read is evaluated in several *slices* on one snapshot.
//! - A *command* is the code for one kind of request. But the request `Command` is a call of a *stored procedure*: a
//!   small built-in transaction that runs at the leader. A *group* is a group commit of such calls.
//!
//! Comments cite the rules of these pages in `docs/internals/design`:
//! - `transactions.md`: reads, commits and locks (T9 to T16, T25). `locks.md`: locks in memory (T28 to T31).
//! - `old-versions.md`: the TSO, safe points and GC (T17 to T20). `txn-client.md`: our client (T22 to T24).
//! - `scans.md`: scans skip known ranges of deleted keys (G1 to G4, G7). `counts.md`: leaders cache counts (G5, G6).
//! - `journal.md`: the store's side of watches (W).
//! - `contention.md`: group commit (N1 to N8). `range-locks.md`: advisory range locks (A1 to A4).
//! - `replica-reads.md`: reads at followers (V9 to V12).
//!
//! Invariants:
//! - A key never has both a version and a rollback of one transaction, and a decided transaction takes no new lock.
//! - A commit timestamp that this layer computes is above each timestamp at which the key was read without that version
//!   (T9, T10).
//! - A pessimistic lock may be lost with its tenure. Its transaction then commits only if the key has not changed (T30,
//!   T31).
//! - Every request may arrive late. All but `Command` and `Group` may be repeated (N5).
//! - A request that answers with an error about a key writes nothing for the transaction that asked. The exception is a
//!   request that is served in several batches, of which an earlier one is written already (T25).
//!
//! This crate must never know the store or raft, and never blocks. When it needs the TSO or another region, it queues a
//! [`LayerTask`], which the store runs.
//!
//! Reading order: [`key`], [`record`], [`history`], `message`, `versions`, `feed_reads`, `tasks`, `lock_map`,
//! `lock_table`, `gaps`, `pending`, `journal`, `state`, `poll`, `graph`, `waiters`, `replica`, `tenure`, `lock_view`,
//! `context`, `lock_reads`, `changes`, then `commands`.

mod changes;
mod commands;
mod context;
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
mod ttl_slacks;
mod version_cache;
mod versions;
mod waiters;
mod whole_store;

pub use commands::{CommandProgress, LOCKS_ONCE_SOURCE};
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
pub use tasks::{GROUP_ORACLE_TIMEOUT, Goal, LayerTask, Outcome, QueuedCommand, Resolve, StoreCall, TaskQueue};
pub use tenure::Memory;
pub use ttl_slacks::TTL_SLACK;
pub use whole_store::last_known_request;
