//! The etcd port: etcd's gRPC services and its JSON gateway.
//!
//! The crate `etcd` turns etcd's calls into transactions. Its entry point, `Front`, has all rights, like a store, and
//! knows no network. This module adds what a port needs: decoding, authentication, authorization and limits of memory.
//! Without this module, any client could read all keys, and a few large lists could exhaust the server's memory.
//!
//! For example, a Range arrives by gRPC, or as a POST to `/v3/kv/range`. `routes` finds its handler in `calls`, and
//! `wire` decodes the message. `needs` checks the range against the caller's rights. `Front` reads the keys while
//! `memory` counts their bytes, and `wire` encodes the answer. Both protocols carry the same calls, so each call is
//! written once.
//!
//! Invariants:
//! - Errors have etcd's codes and texts. A call that is not served says so.
//! - Requests and answers count against the same limits as those of the main port, which serves TiKV's protocol. The
//!   answers of watches and of single keys have memory budgets of their own.
//! - A call is authorized by its path, and then by its keys and leases. Only then does `Front` run it, with the rights
//!   of a store (J3).
//!
//! Reading order: [`json`], `wire`, `outbox`, `memory`, `member`, `needs`, `owners`, `logins`, `auth`, `unary`,
//! `calls`, `range_stream`, `routes`.

mod auth;
mod backlog;
mod calls;
pub mod json;
mod logins;
mod member;
mod memory;
mod needs;
mod outbox;
mod owners;
mod range_stream;
mod renewals;
mod routes;
mod unary;
mod wire;

pub use self::member::Member;
pub use self::routes::routes;
