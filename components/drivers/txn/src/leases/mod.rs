//! Key leases, as in etcd: keys that are deleted unless their owner sends keep-alives. Distributed locks and elections
//! are built on them (X9 to X11, F1 to F4). Key leases have nothing to do with the leader leases of the crate `lease`.
//!
//! For example, a service grants a lease with a time to live (TTL) of 10 s, and puts its address with that lease. A
//! background task, the *keeper*, sends the keep-alives. When the service dies, they stop. A task of the stores, the
//! *reaper*, sees no keep-alive for 10 s, and *revokes* the lease: it deletes the lease and the address in one
//! transaction. Watchers see an ordinary delete. Without this code, the address of a dead service would stay for ever,
//! and so would the lock of a dead process.
//!
//! Invariants: all state is in ordinary keys below one prefix, and each change of that state is a transaction. So a
//! process may die at any step. Clocks decide only *when* a lease ends. No guarantee of a lock depends on them.
//!
//! Reading order:
//!
//! 1. The stored keys, and how a transaction attaches a key: `lease_records` and `transaction::leased` of this crate.
//! 2. The operations on a lease: `registry`, `tickets`, `revoke`, `sweep`, `lease`.
//! 3. Expiry: `counts`, `reaper_slot`, `pace`, `reaper`.
//! 4. Keep-alives, locks and elections: `keeper`, `queue`, `lock`, `election`.

mod counts;
mod election;
mod keeper;
mod lease;
mod lock;
mod pace;
mod procedure;
mod queue;
mod reaper;
mod reaper_slot;
mod registry;
mod revoke;
mod sweep;
mod tickets;

pub use self::election::{Election, Observer};
pub use self::keeper::{Keeper, LeaseLoss};
pub use self::lease::Lease;
pub use self::lock::Lock;
pub use self::procedure::{Answering, Done, Footprint, Procedure, procedures};
pub use self::queue::{Leader, Token};
pub use self::reaper::Reaper;
pub use self::registry::{Leases, TimeToLive};
