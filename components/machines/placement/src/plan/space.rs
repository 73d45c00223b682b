//! Free space: which stores take replicas, and which shed them (B5).

use crate::plan::candidates::Context;
use crate::table::StoreState;
use crate::table::store::YOUNG_STORE_REGIONS;

/// A shed replica goes to a store that stays so many percent below `low-space-ratio`. So that store does not shed it
/// again.
const SHEDDING_MARGIN_PERCENT: u64 = 10;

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
        let gone =
            self.controller.influence(store.id).removing_bytes + self.controller.recent().removed_bytes(store.id);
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
        u128::from(used) * 100 <= u128::from(store.capacity_bytes()) * u128::from(most_percent)
    }
}

fn is_nearly_full(store: &StoreState, used_bytes: u64, low_space_percent: u64) -> bool {
    u128::from(used_bytes) * 200 > u128::from(store.capacity_bytes()) * u128::from(low_space_percent + 100)
}
