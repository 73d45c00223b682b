//! How a running cluster is, and what is wrong with it.
//!
//! The cluster is well only when that is proven: each key has a region, each region has a leader that serves and all of its
//! replicas, and repairs can proceed. A question without an answer is a problem too.
//!
//! **Judging** is a pure function of the answers, which are collected in [`Told`]. [`Doubts`] remembers what is normal for a moment
//! and wrong when it lasts. An [`Overview`] has the verdict. `raftyard ctl`, the status page and the coordinator's metrics show
//! that overview, and the simulator checks it.
//!
//! **Asking** needs the feature `ask`. `Cluster` asks the placement driver and the stores over HTTP, one question each; `Gathered`
//! asks many stores the same. `Watch` asks all of them, and remembers the overview for a moment. While the placement driver is
//! away, the overview is made of the stores' answers alone.
//!
//! Reading order: [`answers`], [`told`], [`quorum`], [`doubts`], [`census`], [`problem`], [`overview`]; then `cluster`, `gathered`,
//! `hearing`, `watch`.

pub mod answers;
pub mod census;
#[cfg(feature = "ask")]
pub mod cluster;
pub mod doubts;
#[cfg(feature = "ask")]
pub mod error;
#[cfg(feature = "ask")]
pub mod gathered;
#[cfg(feature = "ask")]
pub mod hearing;
pub mod overview;
pub mod problem;
pub mod quorum;
pub mod told;
#[cfg(feature = "ask")]
pub mod watch;

pub use census::{Ailment, Counts};
pub use doubts::Doubts;
pub use overview::{Overview, RegionRow, StoreRow};
pub use problem::Problem;
pub use quorum::Voices;
pub use told::Told;
#[cfg(feature = "ask")]
pub use {
    cluster::Cluster,
    error::{AskError, Whom},
    gathered::{Gathered, signed},
    watch::Watch,
};
