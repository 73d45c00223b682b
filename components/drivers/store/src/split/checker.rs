//! Checks the regions that the store leads, and starts the necessary splits.
//!
//! A pass comes only to regions that had traffic, and to regions for which an earlier pass has planned a check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use observe::metrics::store::SplitCause;
use region::{Input, Role, StoreInput};
use slog::{Logger, debug, info, warn};
use types::range::HexKey;
use types::{ColumnFamily, Instant, RegionDescriptor, RegionId, RequestError, Responder};

use super::load;
use super::quiet::QuietRegions;
use super::reclaim::Reclaimer;
use super::scarce::ScarceCompactions;
use crate::config::SplitConfig;
use crate::env::ids::SplitIds;
use crate::env::{Env, StoreState};
use crate::error::StoreError;
use crate::handle::StoreHandle;
use crate::layers::Layers;
use crate::parts::StoreParts;
use crate::peer::Router;
use crate::regions::Regions;
use crate::regions::flow::{Counters, Reader, RegionFlow, RegionSize};
use crate::repair::Repair;
use crate::snapshots::Snapshots;

/// Passes after which a region is measured again while its size may still change.
pub(super) const PASSES_BETWEEN_CHECKS: u64 = 60;

/// What is known of a region that the store leads.
struct Watch {
    /// The last measurement of its size; `None` before the first.
    measured: Option<Measurement>,
    /// The last pass that came to the region, and what had passed by then.
    seen: (u64, RegionFlow),
    /// The pass that comes to the region even without traffic.
    due: Option<u64>,
    /// How many times one after the other it was busy.
    busy: u32,
    /// The same for the times that it was a bottleneck too.
    strained: u32,
    /// Whether the log has said that the region is too large, and cannot be cut.
    has_warned: bool,
}

/// A measurement of a region's size.
#[derive(Clone, Copy)]
struct Measurement {
    /// What had passed by then.
    flow: RegionFlow,
    /// Whether nothing was written since the measurement before.
    is_quiet: bool,
    /// The pass of the measurement.
    pass: u64,
}

impl Measurement {
    /// The pass from which the region is worth another measurement. A region without writes is measured once more.
    fn next(self, config: &SplitConfig, flow: RegionFlow) -> Option<u64> {
        let written = flow.since(self.flow);
        if config.is_due(written) {
            return Some(self.pass);
        }
        (!self.is_quiet || written.written_keys > 0).then_some(self.pass + PASSES_BETWEEN_CHECKS)
    }
}

/// What a pass may still do.
struct Budget {
    measurements: usize,
    cuts: usize,
}

/// One pass after the other over the regions that the store leads.
pub(crate) struct SplitChecker {
    store: StoreHandle,
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    repair: Arc<Repair>,
    layers: Arc<Layers>,
    snapshots: Arc<Snapshots>,
    watches: BTreeMap<RegionId, Watch>,
    /// Where the next pass begins: behind the last region that was measured, so that each gets its turn.
    cursor: RegionId,
    /// The number of the present pass, and the time of the previous one.
    pass: u64,
    previous: Instant,
    /// The planned checks, by pass.
    due: BTreeSet<(u64, RegionId)>,
    quiet: QuietRegions,
    reclaimer: Reclaimer,
    scarce: ScarceCompactions,
}

impl SplitChecker {
    pub(crate) fn new(parts: &Arc<StoreParts>) -> Self {
        let StoreParts { env, regions, router, repair, disk, layers, snapshots, .. } = StoreParts::clone(parts);
        let store = StoreHandle::new(Arc::clone(parts));
        Self {
            quiet: QuietRegions::new(store.clone(), &env, &regions),
            reclaimer: Reclaimer::new(&env, &regions, &repair, disk),
            scarce: ScarceCompactions::default(),
            store,
            env,
            regions,
            router,
            repair,
            layers,
            snapshots,
            watches: BTreeMap::new(),
            cursor: RegionId::default(),
            pass: 0,
            previous: Instant::default(),
            due: BTreeSet::new(),
        }
    }

    /// One pass. Bounded: what it does not get to waits for the next one.
    ///
    /// # Errors
    /// The engines'.
    pub(crate) fn run(&mut self) -> Result<(), StoreError> {
        let now = self.env.clock.now();
        if !matches!(self.env.status.get(), StoreState::Starting | StoreState::Serving) {
            return Ok(());
        }
        self.pass += 1;
        let types::Capacities { split_looks: measurements, split_cuts: cuts, .. } = self.env.config.region.capacities;
        let due =
            self.due.iter().take_while(|(pass, _)| *pass <= self.pass).take(measurements).map(|(_, region)| *region);
        let news = self.regions.flows().take_news(Reader::SplitChecker);
        let oversized = self.snapshots.take_oversized();
        let regions = news.iter().chain(oversized.keys()).copied().chain(due);
        let turn: BTreeSet<(bool, RegionId)> = regions.map(|region| (region <= self.cursor, region)).collect();
        let mut budget = Budget { measurements, cuts };
        for (_, region) in turn {
            if let Some(pass) = self.watches.get(&region).and_then(|watch| watch.due) {
                self.due.remove(&(pass, region));
            }
            match self.regions.table().get(region) {
                Some(view) if view.role == Role::Leader && !view.descriptor.is_system() => {
                    let checked = self.check(&view.descriptor, oversized.get(&region).copied(), now, &mut budget);
                    self.repair.bear(Some(&view.descriptor.range), checked)?;
                    self.plan(region, now);
                }
                Some(_) => _ = self.watches.remove(&region),
                None => {
                    self.watches.remove(&region);
                    // A late write or read may have opened the counters again.
                    self.regions.flows().forget(region);
                }
            }
        }
        assert!(self.due.len() <= self.watches.len(), "a watched region has at most one planned pass");
        self.previous = now;
        // After the checks: a compaction takes long, and the regions would seem busier than they are.
        let mut compacted = self.reclaimer.run(&news, self.pass, now)?;
        compacted.extend(self.scarce.run(&self.store, &self.env, self.reclaimer.deleted()));
        for region in compacted {
            if let (Some(watch), Some(counters)) = (self.watches.get_mut(&region), self.regions.flows().get(region)) {
                // The region is smaller now, and may be ready for a merge.
                watch.measured = None;
                counters.announce();
            }
        }
        self.repair.bear(None, self.quiet.run(now))?;
        Ok(())
    }

    /// Plans the next pass that comes to a region without traffic.
    fn plan(&mut self, region: RegionId, now: Instant) {
        let (Some(watch), Some(counters)) = (self.watches.get_mut(&region), self.regions.flows().get(region)) else {
            return;
        };
        let next = match watch.measured {
            Some(last) if !counters.is_splitting(now) => last.next(&self.env.config.split, counters.flow()),
            _ => Some(self.pass),
        };
        watch.due = next.map(|pass| pass.max(self.pass + 1));
        self.due.extend(watch.due.map(|pass| (pass, region)));
    }

    /// `fitting_bytes` is the size of parts whose snapshots would fit the disk, if that of the region does not (D18).
    fn check(
        &mut self,
        region: &RegionDescriptor,
        fitting_bytes: Option<u64>,
        now: Instant,
        budget: &mut Budget,
    ) -> engine::Result<()> {
        let counters = self.regions.flows().open(region.id);
        let config = &self.env.config.split;
        let flow = counters.flow();
        let samples = counters.take_samples();
        let effort = counters.effort.take();
        let pass = self.pass;
        let watch = self.watches.entry(region.id).or_insert(Watch {
            measured: None,
            seen: (pass, flow),
            due: None,
            busy: 0,
            strained: 0,
            has_warned: false,
        });
        // The passes that left the region out have seen no traffic.
        let time = now.since(self.previous);
        let passed = flow.since(watch.seen.1);
        if watch.seen.0 + 1 < pass {
            watch.busy = 0;
        }
        watch.seen = (pass, flow);
        if counters.is_splitting(now) {
            return Ok(());
        }
        if counters.take_ended() {
            (watch.measured, watch.busy) = (None, 0);
        }
        if fitting_bytes.is_some() {
            watch.measured = None;
        }
        let ids = self.env.split_ids();
        if watch.measured.is_none_or(|last| last.next(config, flow).is_some_and(|next| next <= pass))
            && budget.measurements > 0
        {
            budget.measurements -= 1;
            self.cursor = region.id;
            let size = measure(&self.env, region)?;
            counters.set_size(size);
            counters
                .set_value_bytes(self.env.engines.state.approximate_bytes_in(ColumnFamily::Default, &region.range)?);
            let measured = StoreInput::Measured { bytes: size.bytes };
            self.router.force_send(region.id, Input::Store(measured));
            let part_bytes = ids.as_ref().and_then(|_| config.part_bytes(size).into_iter().chain(fitting_bytes).min());
            if part_bytes.is_some() && budget.cuts == 0 {
                // Its turn comes with the next pass: as if it had not been measured.
                return Ok(());
            }
            let is_quiet = watch.measured.is_some_and(|last| last.flow.written_keys == flow.written_keys);
            watch.measured = Some(Measurement { flow, is_quiet, pass });
            if let (Some(part_bytes), Some(ids)) = (part_bytes, &ids) {
                budget.cuts -= 1;
                // All keys, and not only the lowest ones: these may lie in one row.
                let mut keys =
                    engine::split::split_keys(&*self.env.engines.state, &region.range, part_bytes, usize::MAX)?;
                // Much of a region under writes may be old versions, which GC and compactions remove later (B12).
                let has_space = fitting_bytes.is_none() && self.store.scarce_part(region.id).is_none();
                if !is_quiet && has_space && !config.is_exceeded_twice_by(size) {
                    keys.retain(|key| !self.layers.is_costly_border(key));
                }
                let first = keys.first().cloned();
                let borders = self.store.borders_near(keys, &region.range, config.keys_per_split.max(1))?;
                if !borders.is_empty() {
                    self.begin(&**ids, counters, region, borders, SplitCause::Size);
                    return Ok(());
                }
                if let Some(key) = first.filter(|_| !watch.has_warned) {
                    watch.has_warned = true;
                    warn_of_outgrown(&self.store, &self.env.logger, region.id, &key, size);
                }
            } else {
                watch.has_warned = false;
            }
        }
        watch.busy = if config.is_busy(passed, time) && !time.is_zero() { watch.busy + 1 } else { 0 };
        watch.strained = if config.is_bottleneck(effort, time) { watch.busy.min(watch.strained + 1) } else { 0 };
        let checks = config.busy_checks.max(1);
        if let Some(ids) = ids
            && watch.busy >= checks
            && let keys =
                self.store.borders_near(load::split_key(&region.range, &samples.ranges()), &region.range, 1)?
            && keys.first().is_some_and(|key| watch.strained >= checks || !self.layers.is_costly_border(key))
        {
            self.begin(&*ids, counters, region, keys, SplitCause::Load);
        }
        Ok(())
    }

    fn begin(
        &self,
        ids: &dyn SplitIds,
        counters: Arc<Counters>,
        region: &RegionDescriptor,
        keys: Vec<Bytes>,
        cause: SplitCause,
    ) {
        let env = &self.env;
        info!(env.logger, "region is to be split"; "region_id" => region.id.0, "cause" => ?cause, "keys" => keys.len());
        // Before the request: its answer may come at once, and ends the split.
        counters.begin_split(env.clock.now());
        let metrics = Arc::clone(&env.metrics);
        let logger = env.logger.clone();
        let id = region.id.0;
        let done = Responder::new(move |result: Result<Vec<RegionDescriptor>, RequestError>| {
            counters.end_split();
            match result {
                Ok(_) => metrics.splits[cause].inc(),
                // The next pass checks the region again: the obstacle may be gone by then.
                Err(error) => info!(logger, "region was not split"; "region_id" => id, "reason" => %error),
            }
        });
        self.store.cut(ids, region, keys, done);
    }
}

/// Says why a region cannot be cut at a key.
fn warn_of_outgrown(store: &StoreHandle, logger: &Logger, region: RegionId, key: &Bytes, size: RegionSize) {
    if let Some(group) = store.groups().parted_by(key) {
        warn!(logger, "keys that are kept together have outgrown a region: choose smaller groups";
            "region_id" => region.0, "group" => ?group, "bytes" => size.bytes);
    } else if let Some(row) = store.border(key) {
        warn!(logger, "one key with its versions has outgrown a region: write it less often, or keep old versions for a shorter time";
            "region_id" => region.0, "row" => %HexKey(&row), "bytes" => size.bytes, "stored_keys" => size.keys);
    }
}

pub(super) fn measure(env: &Env, region: &RegionDescriptor) -> engine::Result<RegionSize> {
    let state = &env.engines.state;
    let size =
        RegionSize { bytes: state.approximate_bytes(&region.range)?, keys: state.approximate_keys(&region.range)? };
    debug!(env.logger, "region measured"; "region_id" => region.id.0, "bytes" => size.bytes, "keys" => size.keys);
    Ok(size)
}
