//! Stored procedures: small transactions that the leader of their region runs (N1 to N5). A call of one is a *command*.
//! They may use leases.
//!
//! A [`Procedure`] is ordinary code over a [`Transaction`]. The same code runs in the leader's group, at the caller as
//! a transaction, and once more on an old snapshot when an answer was lost.

mod own;
mod runner;
mod submit;

use bytes::Bytes;
use layer::BoxFuture;
use types::{KeyRange, Timestamp};

pub(super) use self::own::{GRANT, RENEW, RENEW_ON_CREDIT, REVOKE, decode, encode};
pub use self::runner::procedures;
pub(super) use self::submit::Submitted;
use crate::error::Error;
use crate::leases::Leases;
use crate::ranges::{joined, only};
use crate::transaction::Transaction;

/// The answer of a procedure. After an error its command runs as a transaction, which tells the error.
pub type Answering<'a> = BoxFuture<'a, Result<Bytes, Error>>;

/// Code that every store has. It may only read at the transaction's start timestamp, and put, insert and delete. Its
/// answer must depend only on its argument and its reads. The argument may come from a stranger.
#[derive(Clone, Copy)]
pub struct Procedure {
    /// Names the procedure between stores. A procedure that changes gets a new number.
    pub number: u32,
    /// Whether it only rewrites one small record, so that a full disk takes it (X12).
    pub passes_full_disk: bool,
    /// Takes the argument.
    pub run: for<'a> fn(&'a Leases, &'a Transaction, Bytes) -> Answering<'a>,
}

/// The plain keys of a command, as far as they are known before its run. If it writes, it must write one of them.
#[derive(Clone, Default)]
pub struct Footprint {
    /// The single keys.
    pub keys: Vec<Bytes>,
    /// All ranges that it may scan. None is empty.
    pub ranges: Vec<KeyRange>,
}

impl Footprint {
    /// All keys, as sorted ranges.
    pub fn to_ranges(&self) -> Vec<KeyRange> {
        joined(self.keys.iter().map(only).chain(self.ranges.iter().cloned()).collect())
    }
}

/// A command that has run.
pub struct Done {
    /// It has read and written at this timestamp.
    pub at: Timestamp,
    /// The procedure's answer.
    pub answer: Bytes,
    /// Whether it has changed a key.
    pub has_written: bool,
}
