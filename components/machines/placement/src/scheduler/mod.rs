//! The balancers: three schedulers that even out load, fill and leaders by one rule.
//!
//! Invariants:
//! - A move passes the band of its own score (B1), and harms no rule, no isolation and no even load (B2). So with
//!   steady sizes and loads the moves end, and a balanced cluster has no operator.
//! - Scores come from the reports of regions, with the operators under way counted as finished (B4).
//! - The work of one tick is bounded, at any number of regions.
//!
//! Reading order: `score` has the rule, `moves` judges one move, `pace` delays it, `search` finds a source's best move,
//! and `balancer` decides when to search. `status` has the words for people. Evictions are in `checker`, because they
//! look at one region at a time.

mod balancer;
mod moves;
mod pace;
mod score;
mod search;
mod status;

pub use balancer::TICK;
pub(crate) use balancer::{Balancer, Budget};
pub use score::Scores;
pub use status::{Reason, Refusal, SchedulerState, SchedulerStatus};
