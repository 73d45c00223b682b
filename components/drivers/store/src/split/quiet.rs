//! Automatic merges in clusters without a coordinator.
//!
//! A small region without requests for a long time ends in its left neighbour, if the neighbour had no requests either
//! and both together are far below the size of a split. Merges go only to the left, so two regions never wait for each
//! other. A store sees all writes, but only the reads that it serves: it does not see the reads of a neighbour that
//! another store leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use region::Role;
use slog::{debug, info};
use types::{Instant, RegionId, RequestError, Responder};

use super::checker::measure;
use crate::env::{Env, RegionView};
use crate::handle::StoreHandle;
use crate::regions::Regions;

/// Most merges that one pass begins.
const MAX_MERGES: usize = 4;

/// Most regions that one pass checks.
const MAX_CHECKS: usize = 1024;

/// Since when nothing happened in each of the store's regions.
pub(super) struct QuietRegions {
    store: StoreHandle,
    env: Arc<Env>,
    regions: Arc<Regions>,
    /// A number that grows with a region's traffic and term, and since when the number is the same.
    seen: BTreeMap<RegionId, (u64, Instant)>,
    /// The region at which the last pass has stopped.
    cursor: RegionId,
}

impl QuietRegions {
    pub(super) fn new(store: StoreHandle, env: &Arc<Env>, regions: &Arc<Regions>) -> Self {
        let env = Arc::clone(env);
        let regions = Arc::clone(regions);
        Self { store, env, regions, seen: BTreeMap::new(), cursor: RegionId::default() }
    }

    /// One pass over the next regions of the store.
    ///
    /// # Errors
    /// The state engine's.
    pub(super) fn run(&mut self, now: Instant) -> engine::Result<()> {
        let wait = self.env.config.split.merge_quiet_after;
        // A full store splits the regions whose snapshots do not fit, so it merges nothing (D18).
        if wait.is_zero() || self.store.disk().is_full {
            return Ok(());
        }
        let mut views = self.regions.table().next(&mut self.cursor, MAX_CHECKS);
        views.sort_by(|left, right| left.descriptor.range.start.cmp(&right.descriptor.range.start));
        if self.seen.len() > 2 * self.regions.table().len() {
            self.seen.retain(|region, _| self.regions.table().get(*region).is_some());
        }
        let mut is_quiet = |view: &RegionView| {
            let flow = self.regions.flows().get(view.descriptor.id).map(|counters| counters.flow()).unwrap_or_default();
            // A new leader does not know what the old one has served.
            let traffic = flow.requests + flow.written_keys + view.term.0;
            let known = self.seen.entry(view.descriptor.id).or_insert((traffic, now));
            if known.0 != traffic {
                *known = (traffic, now);
            }
            now.since(known.1) >= wait
        };
        views.retain(&mut is_quiet);
        let mut begun = 0;
        // A region that gets a neighbour's keys now ends in no other one before the next pass.
        let mut taken = None;
        for right in views.iter().filter(|view| !view.descriptor.range.start.is_empty()) {
            let Some(left) = &self.regions.table().before(&right.descriptor.range.start) else { continue };
            let fits = left.descriptor.absorb(&right.descriptor).is_ok();
            let is_free = taken != Some(left.descriptor.id) && right.role == Role::Leader;
            if begun == MAX_MERGES || !fits || !is_free || !is_quiet(left) {
                continue;
            }
            // In a store with a membership list, the coordinator decides about merges.
            if self.env.engines.log.membership_list()?.is_some() {
                break;
            }
            if is_small(&self.env, left, right)? {
                begin(&self.store, &self.env, left.descriptor.id, right);
                (begun, taken) = (begun + 1, Some(right.descriptor.id));
            }
        }
        Ok(())
    }
}

/// Whether both regions together have less than half of what is split.
fn is_small(env: &Env, left: &RegionView, right: &RegionView) -> engine::Result<bool> {
    let left = measure(env, &left.descriptor)?;
    let right = measure(env, &right.descriptor)?;
    let config = &env.config.split;
    let fits = |size: u64, limit: u64| limit == 0 || size < limit / 2;
    Ok(fits(left.bytes + right.bytes, config.max_region_bytes) && fits(left.keys + right.keys, config.max_region_keys))
}

fn begin(store: &StoreHandle, env: &Env, into: RegionId, region: &RegionView) {
    let id = region.descriptor.id;
    let logger = env.logger.clone();
    info!(logger, "quiet region is to end in its neighbour"; "region_id" => id.0, "target_id" => into.0);
    let done = Responder::new(move |result: Result<_, RequestError>| {
        // The next pass checks the region again.
        if let Err(error) = result {
            debug!(logger, "region is not merged"; "region_id" => id.0, "reason" => %error);
        }
    });
    store.merge(id, region.descriptor.epoch, into, done);
}
