//! Looks at the regions that the store leads, and starts the necessary splits.
//!
//! A pass comes only to regions that had traffic, and to regions for which an earlier pass has planned a look.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use observe::metrics::store::SplitCause;
use region::{Input, Role, StoreInput};
use slog::{debug, info};
use types::{Instant, RegionDescriptor, RegionId, RequestError, Responder};

use super::config::SplitConfig;
use super::flow::{Counters, Reader, RegionFlow};
use super::quiet::QuietRegions;
use super::reclaim::Reclaimer;
use super::size::RegionSize;
use super::{ids::SplitIds, load};
use crate::error::StoreError;
use crate::handle::{StoreHandle, StoreState};
use crate::shared::Shared;

/// Passes after which a region is measured again while its size may still change.
pub(super) const PASSES_BETWEEN_LOOKS: u64 = 60;

/// What is known of a region that the store leads.
struct Watch {
    /// The last look at its size; `None` before the first.
    measured: Option<Look>,
    /// The last pass that came to the region, and what had passed by then.
    seen: (u64, RegionFlow),
    /// The pass that comes to the region even without traffic.
    due: Option<u64>,
    /// How many times one after the other it was busy.
    busy: u32,
}

/// A look at a region's size.
#[derive(Clone, Copy)]
struct Look {
    /// What had passed by then.
    flow: RegionFlow,
    /// Whether nothing was written since the look before.
    is_quiet: bool,
    /// The pass of the look.
    pass: u64,
}

impl Look {
    /// The pass from which the region is worth another look. One to which nothing is written is looked at once more.
    fn next(self, config: &SplitConfig, flow: RegionFlow) -> Option<u64> {
        let written = flow.since(self.flow);
        if config.is_due(written) {
            return Some(self.pass);
        }
        (!self.is_quiet || written.written_keys > 0).then_some(self.pass + PASSES_BETWEEN_LOOKS)
    }
}

/// What a pass may still do.
struct Budget {
    looks: usize,
    cuts: usize,
}

/// One pass after the other over the regions that the store leads.
#[derive(Default)]
pub(crate) struct SplitChecker {
    watches: BTreeMap<RegionId, Watch>,
    /// Where the next pass begins: behind the last region that was measured, so that each gets its turn.
    cursor: RegionId,
    /// The number of the present pass, and the time of the previous one.
    pass: u64,
    previous: Instant,
    /// The planned looks, by pass.
    due: BTreeSet<(u64, RegionId)>,
    quiet: QuietRegions,
    reclaimer: Reclaimer,
}

impl SplitChecker {
    /// One pass. Bounded: what it does not get to waits for the next one.
    ///
    /// # Errors
    /// The engines'.
    pub(crate) fn run(&mut self, shared: &Arc<Shared>, now: Instant) -> Result<(), StoreError> {
        if !matches!(shared.status.get(), StoreState::Starting | StoreState::Serving) {
            return Ok(());
        }
        self.pass += 1;
        let types::Capacities { split_looks: looks, split_cuts: cuts, .. } = shared.config.region.capacities;
        let due = self.due.iter().take_while(|(pass, _)| *pass <= self.pass).take(looks).map(|(_, region)| *region);
        let news = shared.splits.flows.take_news(Reader::SplitChecker);
        let regions = news.iter().copied().chain(due);
        let turn: BTreeSet<(bool, RegionId)> = regions.map(|region| (region <= self.cursor, region)).collect();
        let mut budget = Budget { looks, cuts };
        for (_, region) in turn {
            if let Some(pass) = self.watches.get(&region).and_then(|watch| watch.due) {
                self.due.remove(&(pass, region));
            }
            match shared.table.get(region) {
                Some(view) if view.role == Role::Leader => {
                    self.check(shared, &view.descriptor, now, &mut budget)?;
                    self.plan(shared, region, now);
                }
                Some(_) => _ = self.watches.remove(&region),
                None => {
                    self.watches.remove(&region);
                    // A late write or read may have opened the counters again.
                    shared.splits.flows.forget(region);
                }
            }
        }
        self.previous = now;
        // After the looks: a compaction takes long, and the regions would seem busier than they are.
        for region in self.reclaimer.run(shared, &news, self.pass, now)? {
            if let (Some(watch), Some(counters)) = (self.watches.get_mut(&region), shared.splits.flows.get(region)) {
                // The region is smaller now, and may be ready for a merge.
                watch.measured = None;
                counters.announce();
            }
        }
        self.quiet.run(shared, now)
    }

    /// Plans the next pass that comes to a region without traffic.
    fn plan(&mut self, shared: &Shared, region: RegionId, now: Instant) {
        let (Some(watch), Some(counters)) = (self.watches.get_mut(&region), shared.splits.flows.get(region)) else {
            return;
        };
        let next = match watch.measured {
            Some(look) if !counters.is_splitting(now) => look.next(&shared.config.split, counters.flow()),
            _ => Some(self.pass),
        };
        watch.due = next.map(|pass| pass.max(self.pass + 1));
        self.due.extend(watch.due.map(|pass| (pass, region)));
    }

    fn check(
        &mut self,
        shared: &Arc<Shared>,
        region: &RegionDescriptor,
        now: Instant,
        budget: &mut Budget,
    ) -> Result<(), StoreError> {
        let counters = shared.splits.flows.open(region.id);
        let (config, flow, samples) = (&shared.config.split, counters.flow(), counters.take_samples());
        let pass = self.pass;
        let watch =
            self.watches.entry(region.id).or_insert(Watch { measured: None, seen: (pass, flow), due: None, busy: 0 });
        // The passes that left the region out have seen no traffic.
        let (time, passed) = (now.since(self.previous), flow.since(watch.seen.1));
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
        let ids = shared.splits.ids();
        if watch.measured.is_none_or(|look| look.next(config, flow).is_some_and(|next| next <= pass))
            && budget.looks > 0
        {
            budget.looks -= 1;
            self.cursor = region.id;
            let size = measure(shared, region)?;
            counters.set_size(size);
            let measured = Input::Store(StoreInput::Measured { bytes: size.bytes });
            let _ = shared.raft.force_send(region.id.0, measured.into());
            let part_bytes = ids.as_ref().and_then(|_| config.part_bytes(size));
            if part_bytes.is_some() && budget.cuts == 0 {
                // Its turn comes with the next pass: as if it had not been looked at.
                return Ok(());
            }
            let is_quiet = watch.measured.is_some_and(|look| look.flow.written_keys == flow.written_keys);
            watch.measured = Some(Look { flow, is_quiet, pass });
            if let (Some(part_bytes), Some(ids)) = (part_bytes, &ids) {
                budget.cuts -= 1;
                let most = config.keys_per_split.max(1);
                let keys = engine::split::split_keys(&*shared.engines.state, &region.range, part_bytes, most)?;
                if !keys.is_empty() {
                    begin(shared, &**ids, counters, region, keys, SplitCause::Size);
                    return Ok(());
                }
            }
        }
        watch.busy = if config.is_busy(passed, time) && !time.is_zero() { watch.busy + 1 } else { 0 };
        if let Some(ids) = ids
            && watch.busy >= config.busy_checks.max(1)
            && let Some(key) = load::split_key(&region.range, &samples)
        {
            begin(shared, &*ids, counters, region, vec![key], SplitCause::Load);
        }
        Ok(())
    }
}

pub(super) fn measure(shared: &Shared, region: &RegionDescriptor) -> Result<RegionSize, StoreError> {
    let state = &shared.engines.state;
    let size =
        RegionSize { bytes: state.approximate_bytes(&region.range)?, keys: state.approximate_keys(&region.range)? };
    debug!(shared.around.logger, "region measured"; "region_id" => region.id.0, "bytes" => size.bytes, "keys" => size.keys);
    Ok(size)
}

fn begin(
    shared: &Arc<Shared>,
    ids: &dyn SplitIds,
    counters: Arc<Counters>,
    region: &RegionDescriptor,
    keys: Vec<Bytes>,
    cause: SplitCause,
) {
    let around = &shared.around;
    info!(around.logger, "region is to be split"; "region_id" => region.id.0, "cause" => ?cause, "keys" => keys.len());
    counters.begin_split(around.clock.now());
    let (metrics, logger, id) = (Arc::clone(&around.metrics), around.logger.clone(), region.id.0);
    let done = Responder::new(move |result: Result<Vec<RegionDescriptor>, RequestError>| {
        counters.end_split();
        match result {
            Ok(_) => metrics.splits[cause].inc(),
            // It is looked at again with the next pass: whatever hindered it may be over then.
            Err(error) => info!(logger, "region was not split"; "region_id" => id, "reason" => %error),
        }
    });
    StoreHandle::new(Arc::clone(shared)).cut(ids, region, keys, done);
}
