//! Quotas of disk space by key prefix (J21): measuring the prefixes, marking the full ones, and refusing their puts.
//!
//! For example, the prefix `shop/` has a quota of 10 GiB. Each second the [`Marker`] at the coordinator's leader asks
//! all stores about it, and the [`Meter`] of each store answers with its engine's estimate for the regions that it
//! leads. From a sum of 8 GiB on, the prefix is *near* its quota. The estimate also holds garbage and the history of
//! the etcd port, which the application cannot remove. So the meters now count the keys themselves, and the stores
//! reclaim the garbage (T20). At a count of 10 GiB the marker marks the prefix as *full* in the policy, and the ports
//! [refuse](refusal()) its puts.
//!
//! The caller carries the questions and the answers, keeps the policy, and provides the threads.
//!
//! Reading order: `cover`, `count`, `meter`, `marker`, `refusal`.

mod count;
mod cover;
mod marker;
mod meter;
mod refusal;

pub use self::marker::{Marker, Turn};
pub use self::meter::Meter;
pub use self::refusal::{check_raw, refusal};
