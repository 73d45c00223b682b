//! How much log a region keeps for a member whose machine is off: no more than its data are worth (D18).

use std::time::Duration;

use types::{LogIndex, RegionId, StoreId};

use crate::setup::shape::Shape;
use crate::setup::topic::Topic;
use crate::world::{World, Wrong};

/// How many times longer than it should be a log may be for a moment: sizes are measured now and then.
const TOLERANCE: u64 = 2;

/// How many looks one after the other may find a log too long that still grows: a compaction waits for its tick, and
/// for a quorum, and the bound of a new leader for the first measurement.
const MOST_LOOKS: u32 = 35;

/// A region's log at the last looks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeptLog {
    /// Who leads the region, and up to where it has applied and compacted the log.
    seen: (StoreId, LogIndex, LogIndex),
    too_long: u32,
}

impl Shape {
    /// The same cluster; when runs are about long absences, nothing but the size of their data keeps logs short.
    pub(crate) fn with_long_absences(mut self, topic: Option<Topic>) -> Self {
        if topic == Some(Topic::LongAbsence) {
            let (region, split) = (&mut self.store.region, &mut self.store.split);
            (region.compact_bytes, region.max_log_bytes) = (256, 1 << 30);
            (split.check_interval, split.check_diff_bytes) = (Duration::from_millis(200), 1);
            // A member that got a snapshot and died with it counts as absent soon: sooner than MOST_LOOKS are over.
            region.newcomer_ticks = 60;
            self.has_long_absences = true;
        }
        self
    }
}

/// Looks at the log that a leader keeps while another member's machine is off.
pub(super) fn look_at_kept_log(
    world: &World,
    leader: usize,
    region: RegionId,
    kept: &mut KeptLog,
) -> Result<(), Wrong> {
    let store = world.nodes[leader].store;
    let ledger = world.stores_watch.ledger();
    let (Some(account), Some(log)) = (ledger.store(store), ledger.log(store, region)) else { return Ok(()) };
    let Some(state) = account.state.regions().get(&region) else { return Ok(()) };
    let (applied, truncated) = (state.apply_state.applied, state.apply_state.truncated);
    let before = std::mem::replace(&mut kept.seen, (store, applied, truncated));
    let entries = (truncated.next().0..=applied.0).filter_map(|index| log.slot(LogIndex(index)));
    let log_bytes: usize = entries.map(|entry| entry.data.len() + entry.context.len()).sum();
    let range = &state.descriptor.range;
    let data_bytes: usize = account.state.pairs(range).map(|(key, value)| key.1.len() + value.len()).sum();
    let worth = (data_bytes as u64).max(16 * world.shape.store.region.compact_bytes);
    let goes_on = before.0 == store && applied > before.1 && truncated == before.2;
    let is_too_long = log_bytes as u64 > TOLERANCE * worth && goes_on && !world.has_all_regions();
    kept.too_long = if is_too_long { kept.too_long + 1 } else { 0 };
    if kept.too_long > MOST_LOOKS {
        return Err(format!(
            "absence: region {region} holds {data_bytes} bytes, and store {store} keeps a log of {log_bytes} for a store that is away"
        ));
    }
    Ok(())
}
