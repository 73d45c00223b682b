//! The etcd gateway: serves etcd's keys, watches and leases, as futures over transactions.
//!
//! etcd is one raft group with one revision counter, and its clients rely on that order. Here the keys lie in many
//! regions. So the gateway turns each request into a transaction, and derives the revision from its commit timestamp.
//! For example, a Put of `foo` writes the key `etcd/k/foo`, and the commit timestamp becomes the key's mod revision. A
//! Range at that revision is a snapshot read at that timestamp. If two writes could share a revision, etcd's mutex
//! could have two owners, and a resumed watch could miss an event.
//!
//! The code calls a gateway a *front*. A [`Front`] answers etcd's requests from the keys below [`PREFIX`]. Each server
//! with an etcd port has one, and the gateways of a cluster share nothing but those keys.
//! `docs/internals/design/etcd.md` and `docs/internals/design/etcd-watches.md` have the rules E1 to E22.
//!
//! Invariants:
//! - A revision is a timestamp of the TSO in another form, and no two writes share one (E1, E2).
//! - A write with an unknown outcome is never repeated (E5).
//! - A watch gets each event once and in order, or is cancelled. A progress notification never overtakes an event (E6,
//!   E7).
//!
//! This crate must never know a socket, read a clock or start a thread, so the simulator runs it as it is.
//!
//! Reading order: `error`, `revision`, `records`, `turns`, `check`, `context`; `view`, `range`, `evaluate`, `write`;
//! `compact`, `leases`, `adoption`, `watch`, `front`, `range_stream`, `election`, `keys`, `grants`, `snapshot`.

mod adoption;
mod check;
mod compact;
mod context;
mod election;
mod error;
mod evaluate;
mod front;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod fuzz;
mod grants;
mod keys;
mod leases;
mod range;
mod range_stream;
mod records;
mod revision;
pub mod snapshot;
mod turns;
mod view;
mod watch;
mod write;

pub use adoption::{adopt_standby, delete_leased_keys, is_adopted, mark_copy, reset};
pub use compact::COMPACT;
pub use context::{Config, SpanBounds};
pub use election::Candidate;
pub use error::Error;
pub use evaluate::{TXN, TXN_APART};
pub use front::Front;
pub use grants::{grant_of, permission_of};
pub use keys::{MAX_REQUEST_BYTES, Writer, client_pair, stored_pair};
pub use leases::{MIN_TTL_S, revoke_all};
pub use range_stream::{Cursor, Step};
pub use records::{
    LEASES, MAX_KEY_BYTES, OWNER, PREFIX, copied_value, is_leased, is_of_cluster, stored_key, stored_range,
};
pub use view::Budget;
pub use watch::{Memory, WatchAuthorizer, WatchStream};
