//! Key leases: keys that go away unless their owner renews them, and locks on top of them (X9 to X11, F1 to F4). They
//! have nothing to do with the read leases of the crate `lease`.
//!
//! Invariants: all state is in ordinary keys below one prefix, and each change of it is a transaction. So a process may
//! die at any step. Clocks decide only *when* a lease ends. No guarantee of a lock depends on them.
//!
//! Reading order: `lease_records` and `transaction::leased` of this crate; `registry`, `tickets`, `revoke`, `sweep`,
//! `lease`; `counts`, `seat`, `pace`, `reaper`; `keeper`, `queue`, `lock`, `election`.

mod counts;
mod election;
mod keeper;
mod lease;
mod lock;
mod pace;
mod procedure;
mod queue;
mod reaper;
mod registry;
mod revoke;
mod seat;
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
