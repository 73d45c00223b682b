//! The best move that one store can make.

use std::cell::{Cell, OnceCell};

use types::{RegionId, StoreId};

use super::moves::{Judge, Kind, Offer};
use super::pace;
use super::score::{LoadRange, Measure, Scored};
use super::status::{Reason, Refusal};
use crate::plan::candidates::Context;
use crate::table::RegionReport;

/// How many regions a source offers at a time.
const OFFERS: usize = 64;
/// How many regions are read at most to find them. A store does not lead all of its regions.
const MAX_READ: usize = 4 * OFFERS;
/// Reading a region of a large table takes as long as checking so many stores.
const CHECKS_FOR_READ: usize = 8;
/// A search that has a move reads so many regions, divided by the number of stores. A large cluster needs many moves in
/// a tick.
const READ_FOR_BETTER: usize = 32 * MAX_READ;

/// A move that passes all checks and limits.
#[derive(Debug)]
pub(super) struct Found<'a> {
    pub(super) offer: Offer<'a>,
    pub(super) to: Scored<'a>,
}

/// The stores that could get a copy, the emptiest first.
struct Targets<'a> {
    open: Vec<Scored<'a>>,
    /// Those that wait for a limit.
    limited: Vec<(Scored<'a>, Reason)>,
}

/// The stores in the order of one score, at one moment.
pub(super) struct Search<'a> {
    pub(super) judge: Judge<'a>,
    /// The emptiest first.
    pub(super) stores: Vec<Scored<'a>>,
    targets: OnceCell<Targets<'a>>,
}

impl<'a> Search<'a> {
    pub(super) fn new(context: Context<'a>, measure: Measure, band: f64) -> Self {
        let mut stores: Vec<Scored<'a>> =
            context.cluster.stores().filter_map(|store| Scored::new(context, measure, store)).collect();
        stores.sort_by(|left, right| left.score.total_cmp(&right.score));
        let loads = LoadRange::of(context, &stores);
        Self { judge: Judge { context, measure, band, loads }, stores, targets: OnceCell::new() }
    }

    /// Whether a store could give anything. If it cannot, no store with a lower score can.
    pub(super) fn check_source(&self, from: &Scored<'_>) -> Result<(), Refusal> {
        let Judge { measure, loads, .. } = self.judge;
        let emptiest = &self.stores[0];
        if measure == Measure::Load && from.score <= loads.floor {
            let reason = Reason::Floor { load: from.score, floor: loads.floor };
            return Err(Refusal { region: None, from: from.id(), to: None, reason });
        }
        let least = if measure == Measure::Leaders { 1.0 } else { 0.0 };
        let refusal = |reason| Refusal { region: None, from: from.id(), to: Some(emptiest.id()), reason };
        self.judge.check_band(from, emptiest, least).map_err(refusal)
    }

    /// Whether a store that can take a copy now is nearer to `to` than to `from`.
    pub(super) fn has_target_like(&self, from: &Scored<'_>, to: StoreId) -> bool {
        let Targets { open, limited } = self.targets();
        let Some((to, _)) = limited.iter().find(|(limited, _)| limited.id() == to) else { return true };
        open.first().is_some_and(|open| 2.0 * open.score < from.score + to.score)
    }

    /// The best move among the regions behind the cursor, or else the move that came nearest. Counts its work in
    /// `checks`.
    pub(super) fn best_move(
        &self,
        from: Scored<'a>,
        cursor: &mut RegionId,
        checks: &mut usize,
    ) -> Result<Found<'a>, Refusal> {
        let Judge { context, measure, .. } = self.judge;
        let kinds: &[Kind] = match measure {
            Measure::Load => &[Kind::Leadership, Kind::Replica],
            Measure::Fill => &[Kind::Replica],
            Measure::Leaders => &[Kind::Leadership],
        };
        let read = Cell::new(0);
        let enough = READ_FOR_BETTER / self.stores.len();
        let offers = self
            .regions(from.id(), *cursor)
            .inspect(|region| {
                *cursor = region.id();
                read.set(read.get() + 1);
            })
            .flat_map(|region| kinds.iter().filter_map(move |kind| Offer::new(context, region, *kind, from)))
            .filter(|offer| offer.amount(measure) > 0.0);
        // A leadership costs less than a copy, and a copy alone costs less than both.
        let worth = |Found { offer, to }: &Found<'_>| {
            // If the largest regions went first, the smallest would stay together on the first stores, with all their
            // leaders.
            let gain = if measure == Measure::Fill { -to.score } else { from.gain(to, offer.amount(measure)) };
            (offer.kind == Kind::Leadership, offer.is_simple(), gain)
        };
        let mut best = None;
        let mut nearest = Refusal { region: None, from: from.id(), to: None, reason: Reason::NoRegion };
        for offer in offers.take(OFFERS * kinds.len()) {
            match self.best_target(&offer, checks) {
                Ok(to) => {
                    let found = Found { offer, to };
                    if best.as_ref().is_none_or(|best| worth(&found) > worth(best)) {
                        best = Some(found);
                    }
                }
                Err(refusal) => nearest.keep_nearer(refusal),
            }
            // The other regions would mostly wait for the same limit. A leadership may still move while copies wait.
            if *checks == 0 || kinds.len() == 1 && nearest.reason.is_limit() {
                break;
            }
            if best.is_some() && read.get() > enough {
                break;
            }
        }
        *checks = checks.saturating_sub(CHECKS_FOR_READ * read.get());
        best.ok_or(nearest)
    }

    fn regions(&self, store: StoreId, cursor: RegionId) -> impl Iterator<Item = &'a RegionReport> + use<'a> {
        let cluster = self.judge.context.cluster;
        let regions = cluster.regions_behind(store, cursor, self.judge.measure == Measure::Load);
        regions.take(MAX_READ).filter_map(|region| cluster.region(region))
    }

    /// The emptiest store that may take an offer.
    fn best_target(&self, offer: &Offer<'a>, checks: &mut usize) -> Result<Scored<'a>, Refusal> {
        let Judge { context, measure, .. } = self.judge;
        let found = if offer.kind == Kind::Leadership {
            let voters = offer.region.voters().filter(|peer| peer.store_id != offer.from.id());
            let stores = voters.filter_map(|peer| context.cluster.store(peer.store_id));
            let mut stores: Vec<Scored<'a>> = stores.filter_map(|store| Scored::new(context, measure, store)).collect();
            stores.sort_by(|left, right| left.score.total_cmp(&right.score));
            self.first_allowed(offer, stores.into_iter(), checks)?
        } else {
            self.best_copy(offer, checks)?
        };
        pace::check_source(context, offer).map(|()| found).map_err(|reason| offer.refusal(&found, reason))
    }

    fn best_copy(&self, offer: &Offer<'a>, checks: &mut usize) -> Result<Scored<'a>, Refusal> {
        let Targets { open, limited } = self.targets();
        let is_free = |to: &Scored<'_>| offer.region.peer_on(to.id()).is_none();
        let found = self.first_allowed(offer, open.iter().copied().filter(is_free), checks);
        // The copy waits for a much emptier store. A store that is nearer to the source would only pass a copy on.
        let below = found.as_ref().map_or(f64::INFINITY, |to| 2.0 * to.score - offer.from.score);
        let emptier = limited.iter().map(|(to, _)| *to).take_while(|to| to.score < below).filter(is_free);
        match (self.first_allowed(offer, emptier, checks), found) {
            (Ok(to), _) => {
                let (_, reason) = limited.iter().find(|(known, _)| known.id() == to.id()).expect("it is one of them");
                Err(offer.refusal(&to, *reason))
            }
            (Err(_), Ok(to)) => Ok(to),
            (Err(other), Err(mut nearest)) => {
                nearest.keep_nearer(other);
                Err(nearest)
            }
        }
    }

    /// The first of some ascending stores to which an offer may go, limits apart.
    fn first_allowed(
        &self,
        offer: &Offer<'a>,
        targets: impl Iterator<Item = Scored<'a>>,
        checks: &mut usize,
    ) -> Result<Scored<'a>, Refusal> {
        let judge = &self.judge;
        let from = &offer.from;
        let amount = offer.amount(self.judge.measure);
        let mut nearest =
            Refusal { region: Some(offer.region.id()), from: from.id(), to: None, reason: Reason::NoStore };
        let mut region = None;
        for to in targets {
            *checks = checks.saturating_sub(1);
            if let Err(reason) = judge.check_band(from, &to, amount) {
                nearest.keep_nearer(offer.refusal(&to, reason));
                if from.rules_out(&to, amount, judge.band) {
                    break;
                }
                continue;
            }
            region.get_or_insert_with(|| judge.check_region(offer)).map_err(|reason| offer.refusal(&to, reason))?;
            match judge.check_target(offer, &to) {
                Ok(()) => return judge.check_rest(offer).map(|()| to).map_err(|reason| offer.refusal(&to, reason)),
                Err(reason) => nearest.keep_nearer(offer.refusal(&to, reason)),
            }
        }
        Err(nearest)
    }

    fn targets(&self) -> &Targets<'a> {
        self.targets.get_or_init(|| {
            let mut targets = Targets { open: Vec::new(), limited: Vec::new() };
            for to in &self.stores {
                match pace::check_target(self.judge.context, to.store) {
                    Ok(()) => targets.open.push(*to),
                    Err(reason) => targets.limited.push((*to, reason)),
                }
            }
            targets
        })
    }
}
