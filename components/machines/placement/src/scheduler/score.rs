//! The three scores of a store, and the rule that compares them (B1).

use types::{StoreId, planted};

use crate::operator::{Scheduler, Shift};
use crate::plan::candidates::Context;
use crate::plan::score::{REGION_BYTES, disk_bytes};
use crate::table::{StoreCounts, StoreState};

/// A store's scores, with the operators under way counted as finished.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Scores {
    /// The requests to its hot regions in a second, with the weights of [`Rates`](crate::Rates), and the questions
    /// for timestamps that it answers.
    pub load: f64,
    /// The share of its disk that its replicas take, with 16 MiB more for each replica.
    pub fill: f64,
    /// The number of its leaders.
    pub leaders: f64,
}

impl Scores {
    pub(crate) fn of(context: Context<'_>, store: &StoreState) -> Self {
        let counts = context.counts_ahead(store.id);
        let score = |measure: Measure| measure.sum(counts) / measure.weight(store);
        Self { load: score(Measure::Load), fill: score(Measure::Fill), leaders: score(Measure::Leaders) }
    }
}

/// The score that a balancer evens out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    Load,
    Fill,
    Leaders,
}

impl Measure {
    pub(super) const fn scheduler(self) -> Scheduler {
        match self {
            Self::Load => Scheduler::Load,
            Self::Fill => Scheduler::Fill,
            Self::Leaders => Scheduler::Leaders,
        }
    }

    /// A balancer that works stops at this band (B3).
    pub(super) const fn narrow_band(self) -> f64 {
        match self {
            Self::Load => 0.15,
            Self::Fill | Self::Leaders => 0.05,
        }
    }

    /// A balancer that rests starts at this band (B3).
    pub(super) fn wide_band(self) -> f64 {
        if planted!("one-band") {
            return self.narrow_band();
        }
        2.0 * self.narrow_band()
    }

    fn sum(self, counts: StoreCounts) -> f64 {
        match self {
            Self::Load => counts.load as f64,
            Self::Fill => counts.bytes as f64 + counts.regions as f64 * REGION_BYTES as f64,
            Self::Leaders => counts.leaders as f64,
        }
    }

    /// How much of this score's sum a move takes along.
    pub(super) fn amount(self, moved: Shift) -> f64 {
        self.sum(moved.applied_to(StoreCounts::default()))
    }

    fn weight(self, store: &StoreState) -> f64 {
        match self {
            Self::Fill => disk_bytes(store) as f64,
            Self::Load | Self::Leaders => 1.0,
        }
    }
}

/// A store that takes part in balancing, with one of its scores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scored<'a> {
    pub(super) store: &'a StoreState,
    pub(super) score: f64,
    weight: f64,
    pub(super) load: f64,
}

impl<'a> Scored<'a> {
    /// `None` for a store that is neither source nor target.
    pub(super) fn new(context: Context<'a>, measure: Measure, store: &'a StoreState) -> Option<Self> {
        let load = store.load?;
        // With a short `max-store-down-time`, repairs empty a lost store while it still counts as connected.
        let takes_part = store.is_connected(context.now)
            && store.silence(context.now) <= context.config.max_store_down_time
            && !(store.is_leaving || load.is_stopping || load.is_busy)
            && context.policy.store_bar(context.now, store.id).is_none()
            && (!store.is_exclusive() || context.policy.rules.iter().any(|rule| rule.admits(store)));
        takes_part.then(|| {
            let counts = context.counts_ahead(store.id);
            let weight = measure.weight(store);
            Self { store, score: measure.sum(counts) / weight, weight, load: counts.load as f64 }
        })
    }

    pub(super) fn id(&self) -> StoreId {
        self.store.id
    }

    /// B1: the difference of the scores must exceed this, for an amount to move from this store to another.
    pub(super) fn threshold(&self, to: &Self, amount: f64, band: f64) -> f64 {
        (amount / self.weight + amount / to.weight + band * (self.score + to.score)) / 2.0
    }

    /// By how much a move lowers the sum of `weight × score²` over all stores, halved.
    pub(super) fn gain(&self, to: &Self, amount: f64) -> f64 {
        amount * (self.score - to.score - self.threshold(to, amount, 0.0))
    }

    /// Whether no store from `to` upwards can take this amount, even with the largest weight.
    pub(super) fn rules_out(&self, to: &Self, amount: f64, band: f64) -> bool {
        self.score - to.score <= self.threshold(&Self { weight: f64::INFINITY, ..*to }, amount, band)
    }
}

/// The lowest and highest load of the stores.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadRange {
    pub(super) floor: f64,
    lowest: f64,
    highest: f64,
}

impl LoadRange {
    pub(super) fn of(context: Context<'_>, stores: &[Scored<'_>]) -> Self {
        let floor = context.config.load_floor as f64;
        planted!("no-load-floor", floor = 0.0);
        let loads = || stores.iter().map(|store| store.load);
        Self { floor, lowest: loads().fold(f64::INFINITY, f64::min), highest: loads().fold(0.0, f64::max) }
    }

    /// Whether no move at all could pass the load balancer's narrow band.
    fn is_even(&self) -> bool {
        let band = Measure::Load.narrow_band() * (self.highest + self.lowest) / 2.0;
        self.highest <= self.floor || self.highest - self.lowest <= band
    }

    /// B2: whether a move for fill or leaders may take so much load along.
    ///
    /// Even load stays even, so the load balancer never has to undo the move. Uneven load gets no worse above the
    /// floor.
    pub(super) fn allows(&self, from: &Scored<'_>, to: &Scored<'_>, amount: f64) -> bool {
        let from = from.load - amount;
        let to = to.load + amount;
        if self.is_even() {
            Self { lowest: self.lowest.min(from), highest: self.highest.max(to), ..*self }.is_even()
        } else {
            amount == 0.0 || to <= self.floor || to < from + amount
        }
    }
}
