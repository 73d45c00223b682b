//! Deletes the expired keys that no client reads (X6).
//!
//! Each tick looks at the bounds of a few regions, in memory. A region that is led here and may have a due key gets a
//! *pass* over its ends. A pass runs in steps on the long read workers, and holds no snapshot between two steps.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use engine::{Family, IterRange, ends};
use parking_lot::Mutex;
use region::Role;
use slog::error;
use types::{KeyRange, RegionId, RequestHeader, Responder, WriteResult};

use crate::env::Env;
use crate::expiry::{DueKeys, Expiry};
use crate::peer::Router;
use crate::reads::Reads;
use crate::regions::Regions;
use crate::regions::flow::Counters;

/// Most regions that one tick looks at, and most that wait for their pass.
const REGIONS_PER_TICK: usize = 256;

/// Most passes at a time. Each has at most one job or one entry under way.
const MAX_PASSES: usize = 4;

/// Most ends that one step reads.
const ENDS_PER_STEP: u64 = 8192;

/// After a pass the region rests for a second, and for one more for so many ends that the pass has left.
const ENDS_PER_SECOND: u64 = 10_000;

/// The passes of a store. Jobs and responders hold them weakly, and so do not keep the store open.
pub(crate) struct Passes {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    expiry: Arc<Expiry>,
    reads: Arc<Reads>,
    this: Weak<Self>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last region that was looked at, and how many are left in this round over all regions.
    cursor: RegionId,
    unseen: usize,
    /// The longest wait for a pass in this round.
    lag: Duration,
    waiting: VecDeque<Pass>,
    running: usize,
}

/// A pass over the ends of one region.
struct Pass {
    region: RegionId,
    counters: Arc<Counters>,
    /// The version of the region and the keys that are left; `None` before the first step.
    rest: Option<(RequestHeader, KeyRange)>,
    is_at_end: bool,
    /// The number of ends that are not due, and the earliest one.
    left: u64,
    left_ms: u64,
}

impl Passes {
    pub(crate) fn new(
        env: &Arc<Env>,
        regions: &Arc<Regions>,
        router: &Arc<Router>,
        expiry: &Arc<Expiry>,
        reads: &Arc<Reads>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            env: Arc::clone(env),
            regions: Arc::clone(regions),
            router: Arc::clone(router),
            expiry: Arc::clone(expiry),
            reads: Arc::clone(reads),
            this: this.clone(),
            state: Mutex::default(),
        })
    }

    /// One tick of the store. Reads no engine.
    pub(crate) fn tick(&self) {
        if !self.expiry.switch.is_ready() || self.env.status.refusal().is_some() {
            return;
        }
        self.expiry.tick();
        if self.expiry.switch.take_news() {
            self.run_later(|passes| passes.expiry.switch.note().unwrap_or_else(|error| passes.report(&error)));
        }
        if !self.expiry.has_ends() {
            self.env.metrics.expiry_lag.set(0.0);
        } else if let Some(time) = self.expiry.time() {
            self.find_due(time.now_ms, true);
            self.start_waiting();
        } else {
            // Without a time no key expires. The own clock is good enough to report that.
            self.find_due(self.env.clock.wall_ms(), false);
        }
    }

    fn find_due(&self, now_ms: u64, may_begin: bool) {
        let now = self.env.clock.now();
        let mut state = self.state.lock();
        for view in self.regions.table().next(&mut state.cursor, REGIONS_PER_TICK) {
            let region = view.descriptor.id;
            let Some(counters) = self.regions.flows().get(region) else { continue };
            let is_led = view.role == Role::Leader && !view.descriptor.is_system();
            let is_due = is_led && counters.ends.earliest_ms() <= now_ms;
            state.lag = state.lag.max(counters.ends.note_due(is_due, now));
            let has_begun =
                may_begin && is_due && state.waiting.len() < REGIONS_PER_TICK && counters.ends.begin_pass(now);
            if has_begun {
                state.waiting.push_back(Pass {
                    region,
                    counters,
                    rest: None,
                    is_at_end: false,
                    left: 0,
                    left_ms: u64::MAX,
                });
            }
        }
        state.unseen = state.unseen.saturating_sub(REGIONS_PER_TICK);
        if state.unseen == 0 {
            state.unseen = self.regions.table().len();
            self.env.metrics.expiry_lag.set(std::mem::take(&mut state.lag).as_secs_f64());
        }
    }

    fn start_waiting(&self) {
        let mut state = self.state.lock();
        let count = state.waiting.len().min(MAX_PASSES - state.running);
        state.running += count;
        state.waiting.drain(..count).for_each(|pass| self.run_later(|passes| passes.step(pass)));
    }

    fn run_later(&self, work: impl FnOnce(&Self) + Send + 'static) {
        let this = self.this.clone();
        self.reads.run_later(Box::new(move || _ = this.upgrade().map(|passes| work(&passes))));
    }

    /// Reads the next ends, and has the due keys deleted.
    fn step(&self, mut pass: Pass) {
        if pass.is_at_end {
            return self.end(&pass, true);
        }
        // The range is read after the pass has begun: a later merge lowers the bound for the pass too.
        let Some((view, time)) = self.regions.table().get(pass.region).zip(self.expiry.time()) else {
            return self.end(&pass, false);
        };
        let header = RequestHeader { region_id: pass.region, epoch: view.descriptor.epoch, ..RequestHeader::default() };
        let (header, rest) = pass.rest.take().unwrap_or_else(|| (header, view.descriptor.range.clone()));
        let mut due = DueKeys::new(&self.env, time.now_ms);
        match self.read(&mut pass, rest.clone(), &mut due) {
            Ok(Some(start)) => pass.rest = Some((header, KeyRange { start, ..rest })),
            Ok(None) => pass.is_at_end = true,
            Err(error) => {
                if !self.reads.repair().mark_region(&view.descriptor, &error) {
                    self.report(&error);
                }
                return self.end(&pass, false);
            }
        }
        if due.is_empty() {
            return self.run_later(|passes| passes.step(pass));
        }
        let this = self.this.clone();
        let go_on = move |result: WriteResult| match this.upgrade() {
            Some(passes) if result.is_ok() => passes.run_later(|passes| passes.step(pass)),
            Some(passes) => passes.end(&pass, false),
            None => {}
        };
        due.propose(&self.router, header, Responder::new(go_on));
    }

    /// Reads the first ends of a range. Returns the key at which the next step begins, if there is one.
    fn read(&self, pass: &mut Pass, range: KeyRange, due: &mut DueKeys) -> engine::Result<Option<Bytes>> {
        let most_left = pass.left + ENDS_PER_STEP;
        let mut iter =
            self.env.engines.state.iter(Family::Expiry, IterRange { skip_cache: true, ..IterRange::new(range) })?;
        let mut is_valid = iter.seek_to_first()?;
        while is_valid && pass.left < most_left {
            let end_ms = ends::decode(iter.value())?;
            if end_ms > due.now_ms {
                pass.left += 1;
                pass.left_ms = pass.left_ms.min(end_ms);
            } else {
                let fits = due.add(iter.key());
                if !fits {
                    break;
                }
            }
            is_valid = iter.next()?;
        }
        Ok(is_valid.then(|| Bytes::copy_from_slice(iter.key())))
    }

    fn end(&self, pass: &Pass, is_complete: bool) {
        let rest = Duration::from_secs(1 + pass.left / ENDS_PER_SECOND);
        pass.counters.ends.end_pass(is_complete.then_some(pass.left_ms), self.env.clock.now() + rest);
        self.state.lock().running -= 1;
        self.start_waiting();
    }

    fn report(&self, error: &engine::EngineError) {
        error!(self.env.logger, "the state engine has failed for the expiry of keys"; "code" => error.code().0, "error" => %error);
    }
}
