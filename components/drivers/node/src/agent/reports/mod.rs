//! What a store tells the coordinator: a heartbeat of each region that it leads (`regions`), and a heartbeat of its own (`store`).
//!
//! `health`, `sizes` and `flows` have the figures of a region. `slow` has the store's slow score, and `recovery` its answer to
//! pd-server's unsafe recovery.

mod flows;
mod health;
mod recovery;
mod regions;
mod sizes;
mod slow;
mod store;

pub(super) use self::regions::RegionReports;
pub(super) use self::sizes::Measurements;
pub(super) use self::store::{EngineFigures, StoreReports};
