//! What a store tells the coordinator: a heartbeat of each region that it leads (`regions`), and a heartbeat of its own
//! (`store`).
//!
//! `health`, `sizes` and `flows` have the figures of a region. For our coordinator, `warm` finds the regions under
//! load, and `slowness` decides whether the store is slow. For pd-server, `slow` has the slow score, and `recovery` the
//! answer to an unsafe recovery. `soundness` tells of damage, and proves quorums for a rebuild.

mod flows;
mod health;
mod links;
mod recovery;
mod regions;
mod sizes;
mod slow;
mod slowness;
mod soundness;
mod store;
mod warm;

pub(super) use self::regions::RegionReports;
pub(super) use self::sizes::Measurements;
pub use self::soundness::rebuild_request;
pub(super) use self::store::{EngineFigures, StoreReports};
