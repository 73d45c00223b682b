//! The interface through which a group commit runs stored procedures (N1). This crate defines no procedure.
//!
//! A *stored procedure* is a small built-in transaction that runs at the region's leader, such as etcd's Txn. A
//! *command* is one call of a procedure. A *group* is a batch of commands that share one raft entry. The leader may run
//! all commands of a group several times, and each time is a *pass*.

use bytes::Bytes;
use proto::kvrpcpb::Mutation;
use proto::txn::CommandRequest;
use types::Timestamp;

use crate::message::{Answer, Request};

/// Serves a procedure's `Get`, `BatchGet` and `Scan`. `None` means that the read cannot be served, for example because
/// of a lock, and that the command must leave its group.
pub type Reads<'a> = &'a mut dyn FnMut(Request) -> Option<Answer>;

/// Runs a command at a timestamp, and returns its writes without making them. Returns `None` if the command cannot run
/// in a group.
pub type Runner = Box<dyn Fn(&CommandRequest, Timestamp, Reads<'_>) -> Option<Effect>>;

/// Makes the runner for one pass over a group.
pub type Procedures = Box<dyn Fn() -> Runner + Send + Sync>;

/// The result of a procedure.
pub struct Effect {
    /// The puts, inserts and deletes. No key occurs twice.
    pub mutations: Vec<Mutation>,
    /// The encoded answer for the command's caller.
    pub answer: Bytes,
}
