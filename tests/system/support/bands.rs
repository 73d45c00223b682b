//! Whether a cluster is balanced, judged from the routes that clients get. The coordinator's own scores take no part.
//!
//! The regions of these tests are small and the disks equal, so the fill of a store is its number of replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use client::RegionRoute;
use types::StoreId;

use super::placement::{Placement, check_cover, check_settled};
use super::wait::until;

/// The wide band of fill and of leaders (B1).
const BAND: f64 = 0.1;

/// How many replicas and leaders each store has.
pub struct Shares {
    pub replicas: BTreeMap<StoreId, u32>,
    pub leaders: BTreeMap<StoreId, u32>,
}

impl Shares {
    /// Each of `stores` counts, also one without a replica.
    pub fn of(routes: &[RegionRoute], stores: &BTreeSet<StoreId>) -> Self {
        let nothing: BTreeMap<StoreId, u32> = stores.iter().map(|store| (*store, 0)).collect();
        let mut shares = Self { replicas: nothing.clone(), leaders: nothing };
        for route in routes {
            route.descriptor.peers.iter().for_each(|peer| *shares.replicas.entry(peer.store_id).or_default() += 1);
            route.leader.iter().for_each(|leader| *shares.leaders.entry(leader.store_id).or_default() += 1);
        }
        shares
    }
}

impl fmt::Display for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replicas {:?}, leaders {:?}", self.replicas.values(), self.leaders.values())
    }
}

/// Whether B1 allows no move from the highest count to the lowest.
fn is_within_band(counts: impl Iterator<Item = u32> + Clone) -> bool {
    let [lowest, highest] = [counts.clone().min(), counts.max()].map(|count| f64::from(count.unwrap()));
    highest - lowest <= 1.0 + BAND * (highest + lowest) / 2.0
}

/// The shares, if all regions are complete on these stores, replicas and leaders are within the bands, and no operator
/// runs.
pub async fn check(placement: &Placement, stores: &BTreeSet<StoreId>) -> Result<Shares, String> {
    // Operators come first: the routes then show the result of each operator that has ended.
    let running = placement.operators().await?;
    let routes = placement.routes().await?;
    let shares = Shares::of(&routes, stores);
    let is_even = [&shares.replicas, &shares.leaders].iter().all(|counts| is_within_band(counts.values().copied()));
    if !is_even || running > 0 {
        return Err(format!("{shares}, and {running} operators run"));
    }
    check_cover(&routes)?;
    routes.iter().try_for_each(|route| check_settled(route, stores))?;
    Ok(shares)
}

/// Waits until [`check`] holds.
pub async fn reached(placement: &Placement, stores: &BTreeSet<StoreId>) -> Shares {
    until("replicas and leaders are within the bands", async || check(placement, stores).await).await
}

#[test]
fn the_band_is_one_region_and_a_tenth() {
    for counts in [&[7, 8, 8, 7][..], &[21, 24, 22, 23], &[0, 1], &[9, 11]] {
        assert!(is_within_band(counts.iter().copied()), "{counts:?}");
    }
    for counts in [&[7, 9, 7, 7][..], &[20, 24, 23, 23], &[0, 2], &[30, 30, 30, 0]] {
        assert!(!is_within_band(counts.iter().copied()), "{counts:?}");
    }
}
