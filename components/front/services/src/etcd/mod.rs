//! The etcd port: etcd's gRPC services and its JSON gateway, in front of the crate `etcd`.
//!
//! Both protocols carry the same calls, so a call is written once, and a `wire` reads and writes its messages.
//!
//! Invariants:
//! - Errors have etcd's codes and texts. A call that is not served says so.
//! - Requests and answers count against the same bounds as those of the main port. The answers of watches and of
//!   single keys have their own.
//! - A read-only certificate changes no key and no lease.
//!
//! Reading order: [`json`], `wire`, `outbox`, `memory`, `member`, `calls`, `routes`.

mod calls;
pub mod json;
mod member;
mod memory;
mod outbox;
mod routes;
mod wire;

pub use self::member::Member;
pub use self::routes::routes;
