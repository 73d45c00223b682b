//! The cluster's clock, as a leader learns it from the voters (C13).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use layer::{Pauses, Retry};
use placement::Members;
use runtime::clock::{Clock, WallClock};
use slog::warn;
use types::{Instant, Peer, RegionDescriptor, StoreId, Term};

use super::gossip::gossip_with;
use super::membership::MembershipList;
use super::state::Discovery;
use super::wire::Destination;
use crate::Coordinator;

/// How far a store's clock may differ from the cluster's clock.
pub(super) const MAX_OFFSET_MS: u64 = 5000;
/// The time between two readings of the voters' clocks.
const INTERVAL: Duration = Duration::from_secs(10);
/// The first and the longest pause while no quorum answers.
const PAUSES: Pauses = Pauses::growing_ms(50, 1000);

/// The wall clock of a hosted coordinator: the store's own clock while that is near the voters' median, and else the
/// median. The median runs on by the monotonic clock, so a jump of the store's clock between two readings is not
/// believed either.
pub(super) struct ClusterClock {
    clock: Arc<dyn Clock>,
    own: Arc<dyn WallClock>,
    /// The median minus the monotonic clock, in milliseconds and modulo 2⁶⁴.
    origin_ms: AtomicU64,
}

impl ClusterClock {
    /// The store's own clock is the median until the first reading.
    pub(super) fn new(clock: Arc<dyn Clock>, own: Arc<dyn WallClock>) -> Self {
        let cluster_clock = Self { clock, own, origin_ms: AtomicU64::default() };
        cluster_clock.set(cluster_clock.own.unix_ms(), cluster_clock.clock.now());
        cluster_clock
    }

    pub(super) fn set(&self, median: u64, at: Instant) {
        self.origin_ms.store(median.wrapping_sub(at.0 / 1_000_000), Ordering::Relaxed);
    }
}

impl WallClock for ClusterClock {
    fn unix_ms(&self) -> u64 {
        let own = self.own.unix_ms();
        let median = self.origin_ms.load(Ordering::Relaxed).wrapping_add(self.clock.now().0 / 1_000_000);
        if own.abs_diff(median) <= MAX_OFFSET_MS { own } else { median }
    }
}

/// The wall clocks of stores at one moment, in milliseconds since the Unix epoch.
pub(super) type Clocks = BTreeMap<StoreId, u64>;

/// The latest time that the clocks of a quorum have reached: the median if all voters have answered, and never a later
/// time.
pub(super) fn median(system: &RegionDescriptor, clocks: &Clocks) -> Option<u64> {
    let members = Members::of(system);
    let has_reached = |peer: &Peer, time: u64| clocks.get(&peer.store_id).is_some_and(|clock| *clock >= time);
    clocks.values().copied().filter(|time| members.has_quorum(|peer| has_reached(peer, *time))).max()
}

/// The clocks that differ too much from the median, and how far each is ahead.
pub(super) fn differing(clocks: &Clocks, median: u64) -> BTreeMap<StoreId, i64> {
    let ahead = |clock: u64| (i128::from(clock) - i128::from(median)).clamp(i64::MIN.into(), i64::MAX.into()) as i64;
    let off = clocks.iter().filter(|(_, clock)| clock.abs_diff(median) > MAX_OFFSET_MS);
    off.map(|(store, clock)| (*store, ahead(*clock))).collect()
}

/// Sets the cluster's clock again and again. The coordinator hears of its election after the first time. Runs until it
/// is dropped.
pub(super) async fn keep(discovery: &Discovery, coordinator: &Coordinator, clock: &ClusterClock, term: Term) {
    let set = |median, at| {
        clock.set(median, at);
        coordinator.elected(term);
    };
    let mut retry = Retry::endless(discovery.executor(), PAUSES);
    loop {
        let (id, membership) =
            discovery.until(&|state| state.known.id().zip(state.known.membership_list().cloned())).await;
        let has_read = read(discovery, id, &membership, &set).await;
        if has_read { discovery.sleep(INTERVAL).await } else { retry.pause().await }
    }
}

/// Gossips with the voters, and calls `set` as soon as a quorum agrees. Clocks that differ make it wait for the other
/// voters, which show which clock is wrong. False if no quorum has answered.
async fn read(
    discovery: &Discovery,
    id: StoreId,
    membership: &MembershipList,
    set: &(dyn Fn(u64, Instant) + Sync),
) -> bool {
    let machine = &discovery.env.machine;
    // The wall clock first: a pause between both readings must not put the cluster's clock ahead.
    let own = machine.wall_clock.unix_ms();
    let now = machine.clock.now();
    let at_start = |(unix_ms, at): (u64, Instant)| unix_ms.saturating_sub(at.since(now).as_millis() as u64);
    let mut clocks = Clocks::from([(id, own)]);
    let others = membership.voters().filter(|voter| *voter != id);
    let mut exchanges: FuturesUnordered<_> =
        others.map(|voter| gossip_with(discovery, Destination::in_membership_list(membership, voter))).collect();
    loop {
        if let Some(unix_ms) = median(&membership.system, &clocks) {
            let off = differing(&clocks, unix_ms);
            if off.is_empty() || exchanges.is_empty() {
                set(unix_ms, now);
                show(discovery, off, exchanges.is_empty());
            }
        }
        match exchanges.next().await {
            Some(heard) => clocks.extend(heard.map(|heard| (heard.store, at_start(heard.clock)))),
            None => return median(&membership.system, &clocks).is_some(),
        }
    }
}

/// Notes the clocks that differ. Only a complete reading replaces an earlier one.
fn show(discovery: &Discovery, off: BTreeMap<StoreId, i64>, is_complete: bool) {
    let before = discovery.read(|state| state.clocks_off_ms.clone());
    for (store, ahead_ms) in off.iter().filter(|(store, _)| !before.iter().any(|known| known.contains_key(*store))) {
        warn!(discovery.logger(), "the clock of a voter differs from the cluster's clock: synchronize the clocks";
            "voter" => store.0, "ahead_ms" => ahead_ms);
    }
    if is_complete || before.is_none() {
        discovery.change(|state| state.clocks_off_ms = Some(off));
    }
}
