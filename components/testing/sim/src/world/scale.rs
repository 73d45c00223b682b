//! In a run at a small scale the coordinator hears the sizes of production, because its rules have fixed sizes. For
//! example, it counts 16 MiB for each region, which is more than a whole disk of such a run.

use node::agent::Call;
use types::RegionId;

use crate::node::Running;
use crate::node::coordinator_node::ToCoordinator;

/// The least size that a store reports for a region.
const EMPTY_REGION_BYTES: u64 = 1 << 20;

/// Multiplies the sizes in a store's heartbeat.
pub(super) fn enlarge(scale: u64, store: Option<&Running>, message: &mut ToCoordinator) {
    match message {
        _ if scale == 1 => {}
        ToCoordinator::RegionHeartbeat { heartbeat, .. } => {
            let region = heartbeat.region.as_ref().filter(|_| heartbeat.approximate_size == EMPTY_REGION_BYTES);
            let small = store.zip(region).and_then(|(store, region)| measure(store, RegionId(region.id)));
            let bytes = small.map_or(heartbeat.approximate_size, |bytes| bytes.max(EMPTY_REGION_BYTES / scale));
            heartbeat.approximate_size = bytes * scale;
        }
        ToCoordinator::Call { call: Call::StoreHeartbeat { stats, .. }, .. } => {
            [&mut stats.capacity, &mut stats.available, &mut stats.used_size].into_iter().for_each(|it| *it *= scale);
        }
        _ => {}
    }
}

fn measure(store: &Running, region: RegionId) -> Option<u64> {
    let handle = store.stepper.handle();
    handle.engines().state.approximate_bytes(&handle.region(region)?.descriptor.range).ok()
}
