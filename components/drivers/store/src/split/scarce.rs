//! Compacts deleted keys at once where space is scarce: on a short disk, and below a quota that is nearly used (T20).
//!
//! Elsewhere a compaction waits for minutes, and until a third of its region is gone. Here any delete is enough,
//! because a count of deletes does not show how much they free. So some of these compactions free almost nothing, and
//! those get only a small share of the time.
//!
//! A store with space compacts at once too while another member of the region is full. The region's size is measured in
//! the leader's files, and the coordinator decides by that size whether the full store has space for a new replica.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use slog::warn;
use types::{Instant, KeyRange, RegionId, planted};

use super::reclaim::BYTES_PER_PASS;
use crate::env::Env;
use crate::handle::StoreHandle;
use crate::regions::flow::Counters;

/// A compaction is *in vain* if it frees less than one in so many bytes of its keys.
const FREED_SHARE: u64 = 8;

/// The compactions in vain take at most one in so many parts of the time.
const TIME_SHARE: u32 = 20;

/// The weight of a region's deletes is halved at most so often, so that a large delete still comes first.
const MAX_HALVINGS: u32 = 10;

/// A region with deletes whose space may not be free yet. The region may have split or ended since.
pub(super) struct Deleted {
    pub(super) region: RegionId,
    pub(super) range: KeyRange,
    pub(super) counters: Arc<Counters>,
}

/// The last compaction in a region.
struct Compacted {
    range: KeyRange,
    /// The region's count of deletes before it.
    deletes: u64,
    /// How many compactions in a row were in vain.
    in_vain: u32,
}

#[derive(Default)]
pub(super) struct ScarceCompactions {
    last: BTreeMap<RegionId, Compacted>,
    /// The time at which the compactions in vain have had no more than their share.
    paid_at: Instant,
}

impl ScarceCompactions {
    /// One pass. Returns the regions that it has compacted.
    pub(super) fn run(
        &mut self,
        store: &StoreHandle,
        env: &Env,
        deleted: impl Iterator<Item = Deleted>,
    ) -> Vec<RegionId> {
        // `planted!` switches on a deliberate bug for mutation tests, and is false in production.
        if planted!("roomy-member-keeps-garbage") && store.scarce_bytes().is_none() {
            return Vec::new();
        }
        let scarce =
            deleted.filter_map(|all| Some(Deleted { range: store.scarce_part_of(all.region, &all.range)?, ..all }));
        let mut compacted = Vec::new();
        let mut bytes = 0;
        for Deleted { region, range, counters } in self.due(scarce) {
            let began = env.clock.now();
            if bytes >= BYTES_PER_PASS || self.paid_at.since(began) > env.config.split.check_interval {
                break;
            }
            // An engine that fails here fails the compaction too, which says why.
            let size = || env.engines.state.approximate_bytes(&range).unwrap_or(0);
            let before = size();
            // Before the compaction, so that a delete which comes meanwhile counts for the next time.
            let deletes = counters.deleted_keys.get();
            if let Err(cause) = store.compact(&range) {
                warn!(env.logger, "deleted keys keep their space for now"; "region_id" => region.0, "cause" => cause);
                break;
            }
            let mut in_vain = 0;
            if size() >= before - before / FREED_SHARE {
                in_vain = self.last.get(&region).map_or(0, |last| last.in_vain) + 1;
                self.paid_at = self.paid_at.max(began) + env.clock.now().since(began) * TIME_SHARE;
            }
            bytes += before;
            self.last.insert(region, Compacted { range, deletes, in_vain });
            compacted.push(region);
        }
        compacted
    }

    /// The scarce parts with deletes since their last compaction, those with the most deletes first. Each compaction in
    /// vain halves the weight of a region's deletes: a busy region deletes locks all the time, and must not take all
    /// turns.
    fn due(&mut self, scarce: impl Iterator<Item = Deleted>) -> Vec<Deleted> {
        let mut earlier = std::mem::take(&mut self.last);
        let mut due = Vec::new();
        for part in scarce {
            let deletes = part.counters.deleted_keys.get();
            // The count of deletes begins anew when the region leaves the store, or is compacted as a whole.
            let last =
                earlier.remove(&part.region).filter(|last| last.range.encloses(&part.range) && last.deletes <= deletes);
            let (new_deletes, in_vain) =
                last.as_ref().map_or((deletes, 0), |last| (deletes - last.deletes, last.in_vain));
            self.last.extend(last.map(|last| (part.region, last)));
            if new_deletes > 0 {
                due.push((new_deletes >> in_vain.min(MAX_HALVINGS), part));
            }
        }
        due.sort_by_key(|(weight, _)| Reverse(*weight));
        due.into_iter().map(|(_, part)| part).collect()
    }
}
