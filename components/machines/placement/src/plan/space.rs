//! Free space: which stores take replicas, and which shed or drop them (B5).

use std::time::Duration;

use types::StoreId;

use crate::plan::candidates::Context;
use crate::table::store::YOUNG_STORE_REGIONS;
use crate::table::{StoreLoad, StoreState};

/// A shed replica goes to a store that stays so many percent below `low-space-ratio`. So that store does not shed it
/// again.
const SHEDDING_MARGIN_PERCENT: u64 = 10;

/// From so many percent of a disk, stale data are more than errors of the regions' estimated sizes.
const STALE_PERCENT: u64 = 10;

/// For so long a full store may need to compact what it has deleted. Its data do not count as stale before.
const COMPACTED_WITHIN: Duration = Duration::from_secs(60);

/// The pause after the drop of a stale replica. The store's next report may show that it has space again.
const DROP_PAUSE: Duration = Duration::from_secs(10);

impl Context<'_> {
    /// Whether the copies under way will leave a store low on space.
    pub(crate) fn fills_up(&self, store: &StoreState) -> bool {
        let coming = self.controller.influence(store.id).adding_bytes;
        store.is_low_on_space_with(self.config.low_space_percent, coming)
    }

    /// Whether a store is so full that replicas leave it: above halfway from `low-space-ratio` to a full disk.
    pub(crate) fn is_shedding(&self, store: &StoreState) -> bool {
        let low = self.config.low_space_percent;
        if store.is_leaving || !store.is_low_on_space(low) || !store.is_connected(self.now) {
            return false;
        }
        // A full store compacts at once. If it is still full after that, the estimates of its removals were too high.
        let recent = self.controller.recent();
        let removed = match store.is_full() {
            true => recent.removals_within(self.now, COMPACTED_WITHIN, store.id).sum(),
            false => recent.removed_bytes(store.id),
        };
        let gone = self.controller.influence(store.id).removing_bytes + removed;
        is_nearly_full(store, store.used_bytes().saturating_sub(gone), low)
    }

    /// Whether a young store would shed as soon as it is old. Balancers stop halfway to that age, so that splits do not
    /// reach it.
    pub(crate) fn would_shed(&self, store: &StoreState) -> bool {
        is_nearly_full(store, store.used_bytes(), self.config.low_space_percent)
            && self.counts_ahead(store.id).regions >= YOUNG_STORE_REGIONS / 2
    }

    /// Whether a store may take a shed replica of that many bytes. Young stores have no exception here: they will grow
    /// old.
    pub(crate) fn takes_shed(&self, store: &StoreState, bytes: u64) -> bool {
        let used = store.used_bytes().saturating_add(self.controller.influence(store.id).adding_bytes + bytes);
        let most_percent = self.config.low_space_percent.saturating_sub(SHEDDING_MARGIN_PERCENT);
        !exceeds(used, most_percent, store.capacity_bytes())
    }

    /// Whether a store's files are far larger than its regions are at their leaders, and the store would take replicas
    /// without that excess. A store that has missed deletes looks like this.
    pub(crate) fn has_stale_data(&self, store: StoreId, load: &StoreLoad) -> bool {
        let stale = load.data_bytes.saturating_sub(self.cluster.counts(store).bytes);
        let used = load.capacity_bytes.saturating_sub(load.available_bytes);
        exceeds(stale, STALE_PERCENT, load.capacity_bytes)
            && !exceeds(used.saturating_sub(stale), self.config.low_space_percent, load.capacity_bytes)
    }

    /// Whether it is time for a store with stale data to drop one more replica.
    pub(crate) fn may_drop_stale(&self, store: &StoreState) -> bool {
        store.stale_since.is_some_and(|since| self.now.since(since) >= COMPACTED_WITHIN)
            && store.is_connected(self.now)
            && self.controller.influence(store.id).removing == 0
            && self.controller.recent().removals_within(self.now, DROP_PAUSE, store.id).next().is_none()
    }
}

fn exceeds(bytes: u64, percent: u64, capacity_bytes: u64) -> bool {
    u128::from(bytes) * 100 > u128::from(capacity_bytes) * u128::from(percent)
}

fn is_nearly_full(store: &StoreState, used_bytes: u64, low_space_percent: u64) -> bool {
    u128::from(used_bytes) * 200 > u128::from(store.capacity_bytes()) * u128::from(low_space_percent + 100)
}
