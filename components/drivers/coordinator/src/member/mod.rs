//! An embedded member under a hosted coordinator. [`open_member`] puts such a member together, for `embed` and for the
//! simulator.
//!
//! The first members found a static cluster. When all of them ask for replicas, one of them *closes* the counter of
//! ids, and the closed counter holds the system region's first records (C3). Later members are admitted by the
//! coordinator (C8). Each member then runs the same agent as a server, and its calls travel by the member's network.
//!
//! Invariants:
//! - A cluster has one decision, because one compare-and-swap closes the counter. The coordinator's ids lie above the
//!   counter's.
//! - The first records name the disk of each store that a member has ever met (D14).
//! - A member that joins takes no part before the coordinator has recorded its disk.
//! - The agent takes orders only from the leader that its member follows (C12).
//! - Only the member's tasks hold its store. A [`ClusterHandle`] and an oracle do not keep the member open.
//!
//! Reading order: `open`, `life`, `closing`, `agent`; then `cluster`, `oracle` and `recovery`; below them `link`,
//! `mailbox` and `wire`.

mod agent;
mod closing;
mod cluster;
mod life;
mod link;
mod mailbox;
mod open;
mod oracle;
mod recovery;
mod wire;

pub use self::cluster::{ClusterHandle, MemberInfo, MemberState, RouteInfo};
pub use self::open::{Replicas, open_member};
pub use self::recovery::recovery_env;
