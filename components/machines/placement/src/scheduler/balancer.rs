//! One balancer: when it rests and when it works (B3), and which source it asks next.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{Instant, RegionId, StoreId};

use super::score::{Measure, Scored};
use super::search::{Found, Search};
use super::status::Refusal;
use crate::checker::PeerIds;
use crate::operator::Scheduler;
use crate::operator::controller::Proposal;
use crate::plan::candidates::Context;

/// The time between two ticks.
pub const TICK: Duration = Duration::from_millis(100);
/// A balancer that has found no move looks again after this time.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How many sources may wait for a limit before a tick's search ends.
const MAX_WAITING_SOURCES: u32 = 16;

/// The work that a balancer may still do in one tick, counted in stores that it ranks or checks as targets. Regions
/// that it reads count too.
#[derive(Debug)]
pub(crate) struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(4096)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Source {
    /// The last region that it has offered.
    cursor: RegionId,
    /// It is not asked before. So sources without a move cannot use up each tick's budget.
    next_offer: Instant,
}

/// Evens out one score.
#[derive(Clone, Debug)]
pub(crate) struct Balancer {
    measure: Measure,
    /// When it last had an operator, or a move that waited for a limit; `None` while it rests.
    busy: Option<Instant>,
    next_look: Instant,
    sources: BTreeMap<StoreId, Source>,
    /// The move of the fullest store that came nearest.
    refusal: Option<Refusal>,
}

impl Balancer {
    /// The three balancers, in the order of their scores (B2).
    pub(crate) fn all() -> [Self; 3] {
        [Measure::Load, Measure::Fill, Measure::Leaders].map(Self::new)
    }

    fn new(measure: Measure) -> Self {
        Self { measure, busy: None, next_look: Instant::ORIGIN, sources: BTreeMap::new(), refusal: None }
    }

    pub(crate) fn scheduler(&self) -> Scheduler {
        self.measure.scheduler()
    }

    pub(crate) fn is_working(&self) -> bool {
        self.busy.is_some()
    }

    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// The balancer may not work. Afterwards it begins with the wide band.
    pub(crate) fn stop(&mut self) {
        (self.busy, self.refusal) = (None, None);
    }

    pub(crate) fn forget_store(&mut self, store: StoreId) {
        self.sources.remove(&store);
    }

    /// The next operator. The caller begins it before the next call, so that the scores count it (B4).
    pub(crate) fn next(
        &mut self,
        context: Context<'_>,
        Budget(checks): &mut Budget,
        ids: PeerIds<'_>,
    ) -> Option<(RegionId, Proposal)> {
        let now = context.now;
        if now < self.next_look || *checks == 0 {
            return None;
        }
        if self.is_working() && context.controller.running().of(self.scheduler()) > 0 {
            self.busy = Some(now);
        }
        let band = if self.is_working() { self.measure.narrow_band() } else { self.measure.wide_band() };
        let search = Search::new(context, self.measure, band);
        // The ranking takes half of the budget at most, so that the first search of a tick can always find a move.
        *checks -= search.stores.len().min(checks.div_ceil(2));
        let stores = u32::try_from(search.stores.len()).unwrap_or(u32::MAX);
        // In this time each source can have one tick to itself.
        let round = LOOK_INTERVAL + TICK * stores;
        let mut waiting = 0;
        for (nth, from) in search.stores.iter().rev().enumerate() {
            if let Err(refusal) = search.check_source(from) {
                self.refusal = if nth == 0 { Some(refusal) } else { self.refusal };
                break;
            }
            if *checks == 0 || waiting == MAX_WAITING_SOURCES {
                return None;
            }
            let source = self.sources.entry(from.id()).or_default();
            if now < source.next_offer {
                continue;
            }
            let refusal = match propose(&search, *from, &mut source.cursor, checks, ids) {
                Ok(operator) => {
                    (self.busy, self.refusal) = (Some(now), None);
                    return Some(operator);
                }
                Err(refusal) => refusal,
            };
            if nth == 0 || self.refusal.is_none() {
                self.refusal = Some(refusal);
            }
            if !refusal.reason.is_limit() {
                source.next_offer = now + round;
                continue;
            }
            (self.busy, waiting) = (Some(now), waiting + 1);
            // The next free place goes to the fullest store, unless other stores have a target of their own.
            if self.measure == Measure::Fill && refusal.to.is_some_and(|to| !search.has_target_like(from, to)) {
                return None;
            }
            source.next_offer = now + TICK * (stores / MAX_WAITING_SOURCES);
        }
        if waiting == 0 {
            self.next_look = now + LOOK_INTERVAL;
            // Only after a whole round has each source been asked with the last operator finished.
            self.busy = self.busy.filter(|busy| now.since(*busy) <= round);
        }
        None
    }
}

fn propose<'a>(
    search: &Search<'a>,
    from: Scored<'a>,
    cursor: &mut RegionId,
    checks: &mut usize,
    ids: PeerIds<'_>,
) -> Result<(RegionId, Proposal), Refusal> {
    let Found { offer, to } = search.best_move(from, cursor, checks)?;
    let proposal = search.judge.propose(&offer, &to, ids).map_err(|reason| offer.refusal(&to, reason))?;
    Ok((offer.region.id(), proposal))
}
