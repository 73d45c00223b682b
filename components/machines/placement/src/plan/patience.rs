//! When a copy waits for a better store, so that its data move only once (B15).
//!
//! For example, a new store replaces an old one. The new store is soon at its limit, while the other stores could take
//! a copy at once. But the balancer would then move as much data from them to the new store.

use crate::plan::candidates::{Context, Unfit};
use crate::plan::score::{fill, is_isolated, isolation};
use crate::table::store::DISCONNECTED_AFTER;
use crate::table::{RegionReport, StoreCounts, StoreState};

/// A store is much emptier if its fill with the region stays below so many percent of the other store's. The balancer
/// stops at the same difference.
const MUCH_EMPTIER_PERCENT: u128 = 95;

impl<'a> Context<'a> {
    /// Like [`best_store`](Self::best_store), but takes no store that would only pass the copy on.
    ///
    /// # Errors
    /// Also `Detour`, while the copy waits for a better store.
    pub(crate) fn lasting_store(
        &self,
        region: &RegionReport,
        others: &[&StoreState],
        check: impl Fn(&StoreState) -> Result<(), Unfit>,
    ) -> Result<&'a StoreState, Unfit> {
        let open = self.best_store(region, others, &check)?;
        if !self.can_wait(region) {
            return Ok(open);
        }
        // A replica on a bad disk does not wait for a better balance. But it gives up no zone and no label (H5).
        let waits_for_balance = self.has_sound_disks(region);
        let is_better = |store: &StoreState| {
            let is_emptier = waits_for_balance && self.is_much_emptier(region, store, open);
            (self.place(region, others, store), is_emptier) > (self.place(region, others, open), false)
        };
        let is_awaited = |store: &StoreState| {
            region.peer_on(store.id).is_none()
                && is_better(store)
                && is_isolated(
                    &self.config.location_labels,
                    &self.config.isolation_level,
                    store,
                    others.iter().copied(),
                )
                && check(store).is_ok()
                && self.will_soon_take(region, store)
        };
        if self.cluster.stores().any(is_awaited) { Err(Unfit::Detour) } else { Ok(open) }
    }

    /// Whether a region has all its voters, and each of them answers. A pending voter is no sign of danger: each new
    /// leader reports its members so.
    fn can_wait(&self, region: &RegionReport) -> bool {
        let is_connected = |store: &StoreState| store.is_connected(self.now);
        !self.is_urgent(region)
            && region.down_peers.is_empty()
            && region.voters().count() >= self.replicas(&region.descriptor.range)
            && region.stores().all(|store| self.cluster.store(store).is_some_and(is_connected))
    }

    /// Whether no store of a region is damaged or low on space.
    fn has_sound_disks(&self, region: &RegionReport) -> bool {
        let is_sound = |store: &StoreState| {
            !self.policy.damaged.contains(&store.id) && !store.is_low_on_space(self.config.low_space_percent)
        };
        region.stores().all(|store| self.cluster.store(store).is_some_and(is_sound))
    }

    /// Whether a store is unfit only for the moment: it is at a limit, or it has just started. It must have joined or
    /// begun a copy lately, which bounds the wait.
    fn will_soon_take(&self, region: &RegionReport, store: &StoreState) -> bool {
        let copies = self.controller.copies();
        let passes = |unfit: Unfit| match unfit {
            Unfit::Disconnected => store.load.is_none(),
            Unfit::Stopping | Unfit::FillsUp => false,
            _ => unfit.passes_soon(),
        };
        // A new leader of the coordinator cannot tell a store that has just joined from a dead one.
        let patience = if store.load.is_some() { self.config.slow_step_timeout } else { DISCONNECTED_AFTER };
        self.check_candidate(region, store).is_err_and(passes)
            && copies.timed_out(store.id) == 0
            && copies.last_begun(store.id).is_some_and(|began| self.now.since(began) <= patience)
    }

    /// How well a store suits a replica beside those on `others`: whether the region then has a store that its rule
    /// wants as the leader, and the store's isolation. A checker would move the replica on to a better place.
    fn place(&self, region: &RegionReport, others: &[&StoreState], store: &StoreState) -> (bool, u64) {
        let fits_leader = self.fits_leader(region);
        let has_leader = fits_leader(store) || others.iter().any(|other| fits_leader(other));
        (has_leader, isolation(&self.config.location_labels, store, others.iter().copied()))
    }

    /// Whether the balancer would move a replica from `open` to `best`.
    fn is_much_emptier(&self, region: &RegionReport, best: &StoreState, open: &StoreState) -> bool {
        let counts = self.counts_ahead(best.id);
        let with_region = StoreCounts { regions: counts.regions + 1, bytes: counts.bytes + region.bytes(), ..counts };
        fill(best, with_region) * 100 < fill(open, self.counts_ahead(open.id)) * MUCH_EMPTIER_PERCENT
    }
}
