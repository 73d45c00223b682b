//! Stored procedures: small built-in transactions that the leader of their region runs (N1 to N5). A call of one is a
//! *command*. Procedures may use leases.
//!
//! For example, a keep-alive reads a lease's record and writes it again. Run by the caller, that takes several round
//! trips, and concurrent writers of one key conflict. As a command it takes one round trip. The leader runs the waiting
//! commands of a region one after the other, as a *group* that shares one TSO request and one raft entry. Without
//! commands, a hot key would make most of its writers retry.
//!
//! A [`Procedure`] is ordinary code over a [`Transaction`]. The same code runs in three places: in the leader's group
//! (`runner`); at the caller as a transaction, if the leader cannot run it; and at the caller on an old snapshot, to
//! compute an answer that was lost (`submit`). `own` has the procedures of leases.

mod own;
mod runner;
mod submit;

use bytes::Bytes;
use layer::BoxFuture;
use types::{KeyRange, Timestamp};

pub(super) use self::own::{GRANT, RENEW, RENEW_WITH_TTL_SLACK, REVOKE, decode, encode};
pub use self::runner::procedures;
pub(super) use self::submit::Submitted;
use crate::error::Error;
use crate::leases::Leases;
use crate::ranges::{joined, only};
use crate::transaction::Transaction;

/// The future answer of a procedure. The leader does not send a procedure's error: the caller runs the procedure again
/// as a transaction, and gets the error there.
pub type Answering<'a> = BoxFuture<'a, Result<Bytes, Error>>;

/// A stored procedure, which is compiled into every store. It may only read at the transaction's start timestamp, and
/// put, insert and delete. Its answer must depend only on its argument and its reads. It must check its argument, which
/// may come from an untrusted caller.
#[derive(Clone, Copy)]
pub struct Procedure {
    /// The number that names the procedure in requests. A procedure whose behaviour changes gets a new number.
    pub number: u32,
    /// Whether the procedure never makes the live data grow, so that a full disk takes its puts like deletes (T8). A
    /// caller that runs the procedure as a transaction must then use a client from `adding_no_data`.
    pub adds_no_data: bool,
    /// The procedure's code. The last parameter is the command's argument.
    pub run: for<'a> fn(&'a Leases, &'a Transaction, Bytes) -> Answering<'a>,
}

/// The keys that a command uses, as far as they are known before it runs. They are user keys, without the MVCC
/// encoding. A command that writes must write at least one of them: after a lost answer, the leader looks there to
/// learn whether the command has run.
#[derive(Clone, Default)]
pub struct Footprint {
    /// The single keys.
    pub keys: Vec<Bytes>,
    /// All ranges that the command may scan. No range is empty.
    pub ranges: Vec<KeyRange>,
}

impl Footprint {
    /// Returns all keys and ranges as one sorted list of ranges.
    pub fn to_ranges(&self) -> Vec<KeyRange> {
        joined(self.keys.iter().map(only).chain(self.ranges.iter().cloned()).collect())
    }
}

/// A command that has run.
pub struct Done {
    /// The timestamp at which the command has read and written.
    pub at: Timestamp,
    /// The procedure's answer.
    pub answer: Bytes,
    /// Whether the command has changed a key.
    pub has_written: bool,
}
