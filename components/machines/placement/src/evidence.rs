//! Whether the reports are enough to act on (C11). Missing reports make a store look emptier than it is.

use std::time::Duration;

use types::{Instant, StoreId, planted};

use crate::plan::candidates::Context;
use crate::table::{ClusterState, StoreState};

/// Checkers act after that time even when not all regions have reported.
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// In this time each hot region has sent a sample of its load.
const SAMPLES_WITHIN: Duration = Duration::from_secs(15);

/// Whether checkers may act, so long after the start: most regions of each store have reported.
pub(crate) fn suffices_for_checkers(cluster: &ClusterState, now: Instant, age: Duration) -> bool {
    let has_reported = |store: &StoreState| match store.load {
        Some(load) => cluster.peers(store.id) * 10 >= load.region_count.saturating_mul(9),
        None => !store.is_connected(now),
    };
    age > PREPARE_TIMEOUT || cluster.stores().all(has_reported)
}

/// Whether balancers may act, so long after the start: the reports cover 99 % of the peers that connected stores count.
pub(crate) fn suffices_for_balancers(cluster: &ClusterState, now: Instant, age: Duration) -> bool {
    let mut reported = 0;
    let mut counted = 0;
    for store in cluster.stores().filter(|store| store.is_connected(now)) {
        let Some(load) = store.load else { return false };
        reported += u128::from(cluster.peers(store.id).min(load.region_count));
        counted += u128::from(load.region_count);
    }
    // The stores of a new cluster may have counted their peers before they had any, so the first layout counts too.
    let regions = cluster.table().counts();
    let has_layout = regions.with_leader > 0 && regions.with_leader * 100 >= regions.known * 99;
    // Without all loads, fill and leaders would undo the moves that an earlier coordinator has made for load.
    let has_loads = age >= SAMPLES_WITHIN || cluster.table().hot().len() == 0;
    reported * 100 >= counted * 99 && has_layout && has_loads
}

/// Whether no region can have a peer on a store that no report and no operator names. `told` is when it was told to
/// leave.
pub(crate) fn proves_empty(context: Context<'_>, store: StoreId, told: Option<Instant>) -> bool {
    let Context { now, cluster, controller, .. } = context;
    let Some(known) = cluster.store(store) else { return false };
    if planted!("buried-by-old-reports") {
        return cluster.table().is_complete();
    }
    // An operator that has ended may still have added its peer, so the store must have counted afterwards.
    let counts_none = known.load.is_some_and(|load| load.region_count == 0)
        && controller.recent().targeted(store).is_none_or(|ended| known.heard >= ended);
    let is_unnamed = || !known.is_connected(now) && told.is_some_and(|told| cluster.table().has_reported_since(told));
    (counts_none || is_unnamed()) && cluster.table().is_complete()
}
