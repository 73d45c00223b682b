//! The health of a running cluster, as a pure function of the answers of the coordinator and the stores.
//!
//! A [`Poll`] holds one answer of each process. [`PendingFindings`] compares successive polls, because some findings
//! are normal for a moment and wrong when they last. An [`Overview`] has the verdict. `raftyard ctl`, the status page
//! and the coordinator's metrics all show that overview, and the simulator checks it. `client::admin` collects the
//! answers over HTTP.
//!
//! Invariants:
//! - The cluster is healthy only when that is proven: each key has one region, each region has a leader that serves and
//!   all of its replicas, a new client is served, and repairs can proceed. A question without an answer is a problem
//!   too.
//! - Each problem has a remedy. A listed remedy is safe, and is not refused, as far as the poll shows.
//! - The crate uses no network, clock or thread.
//!
//! Reading order: [`condition`], [`collection`], [`answers`], [`balance`], [`hosting`], [`trial`], [`quorum`],
//! [`poll`], `owners`, [`findings`], `isolation`, `summary`, [`problem`], [`overview`].
//! [`heat`] and [`selection`] are for the status page. [`activity`] has slow requests and the load by client.

pub mod activity;
pub mod answers;
pub mod balance;
pub mod collection;
pub mod condition;
pub mod findings;
pub mod heat;
pub mod hosting;
mod isolation;
pub mod overview;
mod owners;
pub mod poll;
pub mod problem;
pub mod quorum;
pub mod selection;
mod summary;
pub mod trial;
pub mod upgrade;
pub mod usage;
pub mod watches;

pub use condition::{Counts, RegionCondition};
pub use findings::PendingFindings;
pub use overview::{Overview, RegionRow, StoreRow};
pub use poll::Poll;
pub use problem::Problem;
pub use quorum::Probes;
pub use selection::Selection;
