//! When a copy waits for a better store, so that its data move only once (B15).
//!
//! For example, a new store replaces an old one. The new store is soon at its limit, while the other stores could take
//! a copy at once. But the balancer would then move as much data from them to the new store.

use crate::config::PlacementConfig;
use crate::plan::candidates::{Context, Unfit};
use crate::plan::score::{fill, isolation};
use crate::table::{RegionReport, StoreCounts, StoreState};

/// A store is much emptier if its fill with the region stays below so many percent of the other store's. The balancer
/// stops at the same difference.
const MUCH_EMPTIER_PERCENT: u128 = 95;

impl<'a> Context<'a> {
    /// Like [`best_store`](Self::best_store), but takes no store that would only pass the copy on.
    ///
    /// # Errors
    /// Also `Detour`, while the copy waits for a better store that is at a limit.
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
        let config =
            PlacementConfig { low_space_percent: self.config.low_space_percent, ..self.config.without_limits() };
        let best = Context { config: &config, ..*self }.best_store(region, others, &check)?;
        let is_worth_waiting = self.takes_copies(best) && self.is_much_better(region, others, best, open);
        if is_worth_waiting { Err(Unfit::Detour) } else { Ok(open) }
    }

    /// Whether a region has all its voters, and none of them is in danger.
    fn can_wait(&self, region: &RegionReport) -> bool {
        let is_sound = |store: &StoreState| {
            !self.policy.damaged.contains(&store.id) && !store.is_low_on_space(self.config.low_space_percent)
        };
        region.voters().count() >= self.replicas(&region.descriptor.range)
            && region
                .voters()
                .all(|peer| self.is_healthy(region, peer) && self.cluster.store(peer.store_id).is_some_and(is_sound))
    }

    /// Whether a store has begun a copy lately. This bounds the wait.
    fn takes_copies(&self, store: &StoreState) -> bool {
        let began = self.controller.copies().last_begun(store.id);
        began.is_some_and(|began| self.now.since(began) <= self.config.slow_step_timeout)
    }

    /// Whether a checker or the balancer would move a replica from `open` to `best`.
    fn is_much_better(
        &self,
        region: &RegionReport,
        others: &[&StoreState],
        best: &StoreState,
        open: &StoreState,
    ) -> bool {
        let isolation = |store| isolation(&self.config.location_labels, store, others.iter().copied());
        let counts = self.counts_ahead(best.id);
        let with_region = StoreCounts { regions: counts.regions + 1, bytes: counts.bytes + region.bytes(), ..counts };
        isolation(best) > isolation(open)
            || fill(best, with_region) * 100 < fill(open, self.counts_ahead(open.id)) * MUCH_EMPTIER_PERCENT
    }
}
