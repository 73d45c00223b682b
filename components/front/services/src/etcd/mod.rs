//! The etcd port: etcd's gRPC services and its JSON gateway, in front of the crate `etcd`.
//!
//! Both protocols carry the same calls, so a call is written once, and a `wire` reads and writes its messages.
//!
//! Invariants:
//! - Errors have etcd's codes and texts. A call that is not served says so.
//! - Requests and answers count against the same bounds as those of the main port. The answers of watches and of
//!   single keys have their own.
//! - A call is judged by its path, and then by its keys and leases. Only then does the front act, as a store (J3).
//!
//! Reading order: [`json`], `wire`, `outbox`, `memory`, `member`, `needs`, `owners`, `logins`, `auth`, `unary`,
//! `calls`, `routes`.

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
mod renewals;
mod routes;
mod unary;
mod wire;

pub use self::member::Member;
pub use self::routes::routes;
