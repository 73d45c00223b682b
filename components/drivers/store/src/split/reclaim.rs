//! Frees the space of deleted data and log entries, on every replica.
//!
//! An engine with many writes compacts by itself. With few writes, deletions stay in the newest files, and the values
//! that they hide stay on disk. So each delete plans a check of its region, and the check compacts the region if much
//! of it is gone. Regions without deletes cost nothing, except for one question to the engine after a start.
//!
//! The range of a removed or replaced replica needs no check. Beside blob files, and on a disk with little space,
//! it has a note in S, and is always compacted (D20).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use engine::{Family, IterRange, LogStatistics, StateBatch, StateEngine, StateRead, meta};
use types::{ColumnFamily, Instant, KeyRange, RegionId};

use super::checker::PASSES_BETWEEN_CHECKS;
use super::scarce::Deleted;
use crate::disk::DiskWatch;
use crate::env::Env;
use crate::error::StoreError;
use crate::regions::Regions;
use crate::regions::flow::{Counters, Deletes, RegionFlow, RegionSize};
use crate::repair::Repair;

/// Most regions that one pass measures, and most that it asks about after a start.
const MAX_CHECKS: usize = 256;

/// Passes from a delete to its check in a store with keys that expire. Such a store is sized for the keys that live
/// (X6).
const PASSES_WITH_ENDS: u64 = 6;

/// Sizes at which a region is worth a compaction. A smaller one gives back too little, and a larger one takes too long.
const HOLLOW_BYTES: RangeInclusive<u64> = 1 << 20..=1 << 30;

/// A region is worth a compaction when fewer than so many keys are left for each deleted one: a third of its keys are
/// gone.
const LIVING_PER_DELETED: u64 = 2;

/// A pass begins no further work after it has read or compacted so many bytes, because splits wait meanwhile.
pub(super) const BYTES_PER_PASS: u64 = 256 << 20;

/// What a compaction counts at least: it rewrites whole files.
const LEAST_COMPACTION_BYTES: u64 = 16 << 20;

/// Below this rate of writes, the log engine would take minutes to come to its next flush.
const CALM_LOG_BYTES_PER_SECOND: u64 = 512 << 10;

/// A planned check. It keeps range and counters, because the deleted data stay when the region splits or ends.
struct Plan {
    range: KeyRange,
    counters: Arc<Counters>,
    /// What had been written when the wait began.
    flow: RegionFlow,
    /// The pass of the check.
    due: u64,
}

pub(super) struct Reclaimer {
    env: Arc<Env>,
    regions: Arc<Regions>,
    repair: Arc<Repair>,
    disk: Arc<DiskWatch>,
    plans: BTreeMap<RegionId, Plan>,
    due: BTreeSet<(u64, RegionId)>,
    /// How many regions are yet to be asked about after the start, and the last one that was.
    unasked: Option<usize>,
    cursor: RegionId,
    /// The time of the last pass, and the bytes that the log engine had written by then.
    logged: (Instant, u64),
}

impl Reclaimer {
    pub(super) fn new(env: &Arc<Env>, regions: &Arc<Regions>, repair: &Arc<Repair>, disk: Arc<DiskWatch>) -> Self {
        let env = Arc::clone(env);
        let regions = Arc::clone(regions);
        let (plans, due, cursor, logged) = Default::default();
        Self { env, regions, repair: Arc::clone(repair), disk, plans, due, unasked: None, cursor, logged }
    }

    /// One pass, after traffic in the regions of `news`. Returns the regions that it has compacted.
    pub(super) fn run(
        &mut self,
        news: &BTreeSet<RegionId>,
        pass: u64,
        now: Instant,
    ) -> Result<Vec<RegionId>, StoreError> {
        self.reclaim_log(now)?;
        let state = &*self.env.engines.state;
        self.repair.bear(None, compact_cleared(state, |range| self.disk.compact(range)))?;
        self.find_earlier_deletes(pass)?;
        news.iter().for_each(|region| self.note_traffic(*region, pass));
        self.check(pass)
    }

    /// The regions whose deletes await their check.
    pub(super) fn deleted(&self) -> impl Iterator<Item = Deleted> {
        self.plans.iter().map(|(&region, plan)| Deleted {
            region,
            range: plan.range.clone(),
            counters: Arc::clone(&plan.counters),
        })
    }

    fn reclaim_log(&mut self, now: Instant) -> Result<(), StoreError> {
        let LogStatistics { bytes_written, disk_bytes, .. } = self.env.engines.log.statistics();
        let (then, before) = std::mem::replace(&mut self.logged, (now, bytes_written));
        let calm = now.since(then).as_millis() * u128::from(CALM_LOG_BYTES_PER_SECOND) / 1000;
        if u128::from(bytes_written.saturating_sub(before)) <= calm
            && let Some(_booking) = self.disk.book_compaction(disk_bytes, 0)
        {
            self.env.engines.log.reclaim()?;
        }
        Ok(())
    }

    /// The counts of deletes are only in memory. So after a start the engine is asked about each region, once.
    fn find_earlier_deletes(&mut self, pass: u64) -> Result<(), StoreError> {
        let unasked = self.unasked.get_or_insert_with(|| self.regions.table().len());
        let count = MAX_CHECKS.min(*unasked);
        *unasked -= count;
        for view in self.regions.table().next(&mut self.cursor, count) {
            let deletions = self.env.engines.state.approximate_deletions(&view.descriptor.range)?;
            if deletions > 0 {
                let counters = self.regions.flows().open(view.descriptor.id);
                // The deletes since the start may be in the files too.
                counters.note_deleted(deletions.saturating_sub(counters.deleted_keys.get()));
                self.note_traffic(view.descriptor.id, pass);
            }
        }
        Ok(())
    }

    /// Plans a check after a delete, and puts the check off while much is written.
    fn note_traffic(&mut self, region: RegionId, pass: u64) {
        let Some(counters) = self.regions.flows().get(region) else { return };
        let flow = counters.flow();
        let due = pass + if self.env.engines.state.has_ends() { PASSES_WITH_ENDS } else { PASSES_BETWEEN_CHECKS };
        if counters.take_new_deletes()
            && let Some(view) = self.regions.table().get(region)
        {
            let range = view.descriptor.range.clone();
            let fresh = Plan { range, counters, flow, due };
            let plan = match self.take(region) {
                Some(old) if old.range.encloses(&fresh.range) => Plan { counters: fresh.counters, ..old },
                _ => fresh,
            };
            self.put(region, plan);
        }
        if self.plans.get(&region).is_some_and(|plan| self.env.config.split.is_due(flow.since(plan.flow)))
            && let Some(plan) = self.take(region)
        {
            self.put(region, Plan { flow, due, ..plan });
        }
    }

    fn check(&mut self, pass: u64) -> Result<Vec<RegionId>, StoreError> {
        let due = self.due.iter().take_while(|(due, _)| *due <= pass).take(MAX_CHECKS);
        let regions: Vec<RegionId> = due.map(|(_, region)| *region).collect();
        let state = Arc::clone(&self.env.engines.state);
        let mut bytes = 0;
        let mut compacted = Vec::new();
        for region in regions {
            if bytes >= BYTES_PER_PASS {
                break;
            }
            let plan = self.take(region).expect("each planned check has its plan");
            let range = &plan.range;
            let Some(size) = self.repair.bear(Some(range), size_if_due(&*state, &plan, &mut bytes))?.flatten() else {
                continue;
            };
            // First, so that a delete which comes meanwhile counts for the next time.
            let counts = [&plan.counters.deleted_keys, &plan.counters.deleted_values].map(|count| (count, count.get()));
            plan.counters.forget_deleted();
            if self.repair.bear(Some(range), self.disk.compact(range))? != Some(false) {
                bytes += size.bytes.max(LEAST_COMPACTION_BYTES);
                compacted.push(region);
            } else {
                counts.into_iter().for_each(|(count, before)| count.add(before));
                self.put(region, Plan { due: pass + PASSES_BETWEEN_CHECKS, ..plan });
            }
        }
        Ok(compacted)
    }

    fn take(&mut self, region: RegionId) -> Option<Plan> {
        let plan = self.plans.remove(&region)?;
        self.due.remove(&(plan.due, region));
        Some(plan)
    }

    fn put(&mut self, region: RegionId, plan: Plan) {
        self.due.insert((plan.due, region));
        self.plans.insert(region, plan);
        assert_eq!(self.due.len(), self.plans.len(), "each plan is due in exactly one pass");
    }
}

/// Compacts the ranges that the lifecycle has cleared and noted. A range waits while `compact` says that it does not
/// fit the disk.
fn compact_cleared(state: &dyn StateEngine, compact: impl Fn(&KeyRange) -> engine::Result<bool>) -> engine::Result<()> {
    let mut bytes = 0;
    for cleared in meta::read_cleared(state)?.into_iter().take(MAX_CHECKS) {
        if bytes >= BYTES_PER_PASS {
            break;
        }
        let size = state.approximate_bytes(&cleared.range)?;
        if !compact(&cleared.range)? {
            continue;
        }
        bytes += size.max(LEAST_COMPACTION_BYTES);
        // The batch needs no round (D3): a crash that undoes it only repeats the compaction.
        let mut batch = StateBatch::default();
        batch.delete(Family::Meta, cleared.key());
        state.write(&batch)?;
    }
    Ok(())
}

/// The size of a region that is worth its compaction. Adds the bytes that it reads to `read_bytes`.
fn size_if_due(state: &dyn StateEngine, plan: &Plan, read_bytes: &mut u64) -> engine::Result<Option<RegionSize>> {
    let size = RegionSize { bytes: state.approximate_bytes(&plan.range)?, keys: state.approximate_keys(&plan.range)? };
    let has_blobs = state.statistics().blob_bytes > 0;
    let is_due = is_worth_compacting(size, has_blobs) && is_hollow(state, plan, size, has_blobs, read_bytes)?;
    Ok(is_due.then_some(size))
}

/// A size leaves deleted blobs out, so a region that looks small may hide many bytes of them (D20).
fn is_worth_compacting(size: RegionSize, has_blobs: bool) -> bool {
    HOLLOW_BYTES.contains(&size.bytes) || has_blobs && size.bytes < *HOLLOW_BYTES.start()
}

/// Whether a third of a region's keys are gone, or a third of the values that may take most of its space. Adds the
/// bytes that it reads to `read_bytes`.
fn is_hollow(
    state: &dyn StateEngine,
    plan: &Plan,
    size: RegionSize,
    has_blobs: bool,
    read_bytes: &mut u64,
) -> engine::Result<bool> {
    let Plan { range, counters, .. } = plan;
    if size.keys < counters.deleted_keys.get().saturating_mul(LIVING_PER_DELETED) {
        return Ok(true);
    }
    // The estimate may be far too high: a file that spans several regions gives most of its keys to the largest one.
    let mut has_lost_a_third = |deletes: &Deletes, families: &[ColumnFamily]| -> engine::Result<bool> {
        if !deletes.is_worth_counting() {
            return Ok(false);
        }
        let deleted = deletes.get();
        let has_many = has_keys(state, families, range, deleted.saturating_mul(LIVING_PER_DELETED), read_bytes)?;
        if has_many {
            deletes.note_counted(deleted);
        }
        Ok(!has_many)
    };
    if has_lost_a_third(&counters.deleted_keys, &ColumnFamily::ALL)? {
        return Ok(true);
    }
    // If `default` has all bytes, its keys have just been counted.
    let least = if has_blobs { 0 } else { size.bytes / 2 };
    let has_most_bytes = (least..size.bytes).contains(&state.approximate_bytes_in(ColumnFamily::Default, range)?);
    Ok(has_most_bytes && has_lost_a_third(&counters.deleted_values, &[ColumnFamily::Default])?)
}

/// Whether some families of a range have so many keys, or more. Reads no further than that, and adds the bytes to
/// `read_bytes`.
fn has_keys(
    state: &dyn StateRead,
    families: &[ColumnFamily],
    range: &KeyRange,
    count: u64,
    read_bytes: &mut u64,
) -> engine::Result<bool> {
    let mut missing = count;
    for &family in families {
        let keys = IterRange { skip_blobs: true, skip_cache: true, ..IterRange::new(range.clone()) };
        let mut iter = state.iter(family.into(), keys)?;
        let mut is_valid = missing > 0 && iter.seek_to_first()?;
        while is_valid {
            missing -= 1;
            *read_bytes += (iter.key().len() + iter.value().len()) as u64;
            is_valid = missing > 0 && iter.next()?;
        }
    }
    Ok(missing == 0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::memory::MemDisk;
    use types::Round;

    use super::*;

    #[test]
    fn a_small_region_is_worth_a_compaction_only_beside_blobs() {
        let worth = |has_blobs| {
            [0, 1 << 20, 2 << 30].map(|bytes| is_worth_compacting(RegionSize { bytes, keys: 0 }, has_blobs))
        };
        assert_eq!([false, true].map(worth), [[false, true, false], [true, true, false]]);
    }

    #[test]
    fn cleared_ranges_wait_for_space_and_for_their_pass() {
        let state = MemDisk::default().open_state().unwrap();
        let mut batch = StateBatch::default();
        for round in 0..=BYTES_PER_PASS / LEAST_COMPACTION_BYTES {
            let cleared = meta::Cleared { round: Round(round), range: KeyRange::all() };
            batch.put(Family::Meta, cleared.key(), cleared.encode());
        }
        state.write(&batch).unwrap();
        let left = |has_space| {
            compact_cleared(&state, |_| Ok(has_space)).unwrap();
            meta::read_cleared(&state).unwrap().len()
        };
        assert_eq!([false, true, true].map(left), [17, 1, 0]);
    }

    #[test]
    fn the_keys_of_all_families_count() {
        let state = MemDisk::default().open_state().unwrap();
        let mut batch = StateBatch::default();
        for family in ColumnFamily::ALL {
            ["a", "b", "c"].into_iter().for_each(|key| batch.put(family, key, "value"));
        }
        state.write(&batch).unwrap();
        let has = |count| has_keys(&state, &ColumnFamily::ALL, &KeyRange::new("b", ""), count, &mut 0).unwrap();
        assert_eq!([0, 1, 6, 7].map(has), [true, true, true, false]);
    }
}
