//! How a group commit runs stored procedures (N1). This crate defines no procedure.

use bytes::Bytes;
use proto::kvrpcpb::Mutation;
use proto::txn::CommandRequest;
use types::Timestamp;

use crate::message::{Answer, Request};

/// Serves a procedure's `Get`, `BatchGet` and `Scan`. After `None` the command has left its group.
pub type Reads<'a> = &'a mut dyn FnMut(Request) -> Option<Answer>;

/// Runs a command at a timestamp, and has no other effect. `None` if the command must run as a transaction.
pub type Runner = Box<dyn Fn(&CommandRequest, Timestamp, Reads<'_>) -> Option<Effect>>;

/// Makes the runner for one pass over a group.
pub type Procedures = Box<dyn Fn() -> Runner + Send + Sync>;

/// What a procedure has done.
pub struct Effect {
    /// Puts, inserts and deletes, each key once.
    pub mutations: Vec<Mutation>,
    /// For the command's caller.
    pub answer: Bytes,
}
