//! The three scores of each store, and the rule for one move (B1, B2, B5, B8). It shares no code with `placement`.
//!
//! No simulated cluster has location labels or exclusive stores, so the rule leaves them out.

use std::collections::BTreeMap;
use std::fmt;

use placement::{PlacementConfig, Rates, RegionReport, Rule, Scheduler, StoreLoad};
use types::{PeerRole, StoreId};

use crate::setup::rules::fits;

/// The bytes that a replica counts beside its data.
const REPLICA_BYTES: u64 = 16 << 20;

/// The weight of a disk whose size is unknown.
const UNKNOWN_DISK_BYTES: u64 = 1 << 40;

/// A store with fewer regions is not low on space while it has more free bytes.
const YOUNG_STORE: (u64, u64) = (100, 8 << 30);

/// Rounding decides a tie. So each band is tried a little narrower and a little wider.
const ROUNDINGS: [f64; 2] = [1.0 - 1e-6, 1.0 + 1e-6];

/// A score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Measure {
    Load,
    Fill,
    Leaders,
}

impl Measure {
    const ALL: [Self; 3] = [Self::Load, Self::Fill, Self::Leaders];

    /// `None` for a scheduler that evicts.
    pub(super) fn of(scheduler: Scheduler) -> Option<Self> {
        match scheduler {
            Scheduler::Load => Some(Self::Load),
            Scheduler::Fill => Some(Self::Fill),
            Scheduler::Leaders => Some(Self::Leaders),
            Scheduler::Slow | Scheduler::Evict => None,
        }
    }

    fn band(self, band: Band) -> f64 {
        match (self, band) {
            (Self::Load, Band::Wide) => 0.3,
            (Self::Load, Band::Narrow) => 0.15,
            (Self::Fill | Self::Leaders, Band::Wide) => 0.1,
            (Self::Fill | Self::Leaders, Band::Narrow) => 0.05,
        }
    }
}

/// A balancer starts at the wide band, and stops at the narrow one (B3).
#[derive(Clone, Copy, Debug)]
pub(super) enum Band {
    Wide,
    Narrow,
}

/// A region with its rates; zeros for a cold region.
#[derive(Clone, Debug)]
pub(crate) struct Region {
    pub(crate) report: RegionReport,
    pub(super) rates: Rates,
}

impl Region {
    /// The part of one replica in its store's sums, in the order of [`Measure::ALL`].
    fn share(&self, is_leader: bool) -> [f64; 3] {
        let reads = f64::from(self.rates.reads);
        let writes = f64::from(self.rates.writes);
        let bytes = (self.report.approximate_bytes + REPLICA_BYTES) as f64;
        if is_leader { [reads + 3.0 * writes, bytes, 1.0] } else { [2.0 * writes, bytes, 0.0] }
    }
}

/// Whether a store is a source and a target of the balancers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Disconnected,
    /// It is evicted, lost, leaving, stopping or busy, or has sent no heartbeat.
    Excluded,
    /// It was slow, and may be trusted again by now (B7).
    Suspect,
    Trusted,
}

/// A move of a balancer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Move<'a> {
    pub(super) measure: Measure,
    pub(crate) region: &'a Region,
    /// Whether a replica moves. Otherwise only the leadership does.
    pub(super) is_copy: bool,
    pub(super) from: StoreId,
    pub(super) to: StoreId,
}

impl Move<'_> {
    fn takes_leadership(&self) -> bool {
        self.region.report.leader.store_id == self.from
    }

    fn amount(&self, measure: Measure) -> f64 {
        let share = |is_leader| self.region.share(is_leader)[measure as usize];
        if self.is_copy { share(self.takes_leadership()) } else { share(true) - share(false) }
    }
}

impl fmt::Display for Move<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { measure, region, is_copy, from, to } = self;
        let what = if *is_copy { "a replica" } else { "the leader" };
        let id = region.report.id();
        write!(f, "the move for {measure:?} of {what} of region {id} from store {from} to store {to}")
    }
}

/// Why a move is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(super) enum Objection {
    #[error("store {0} is neither source nor target")]
    Excluded(StoreId),
    #[error("the scores are {from:.5} and {to:.5}, which does not pass the band")]
    Band { from: f64, to: f64 },
    #[error("the source's load of {0} is not above the floor")]
    Floor(f64),
    #[error("the loads are {from} and {to}, and {amount} more would make them less even")]
    Load { from: f64, to: f64, amount: f64 },
    #[error("not all members are healthy voters")]
    Unhealthy,
    #[error("the target is low on space")]
    LowOnSpace,
    #[error("the target is full, and would lead")]
    Full,
    #[error("the target does not fit the region's rule")]
    Rule,
}

#[derive(Clone, Copy, Debug)]
struct Store {
    standing: Standing,
    load: StoreLoad,
    /// In the order of [`Measure::ALL`].
    sums: [f64; 3],
}

impl Store {
    fn sum(&self, measure: Measure) -> f64 {
        self.sums[measure as usize]
    }

    fn weight(&self, measure: Measure) -> f64 {
        match (measure, self.load.capacity_bytes) {
            (Measure::Fill, 0) => UNKNOWN_DISK_BYTES as f64,
            (Measure::Fill, bytes) => bytes as f64,
            (Measure::Load | Measure::Leaders, _) => 1.0,
        }
    }

    fn is_full(&self) -> bool {
        self.load.capacity_bytes > 0 && self.load.available_bytes == 0
    }

    fn is_low_on_space(&self, percent: u64) -> bool {
        let StoreLoad { capacity_bytes, available_bytes, region_count, .. } = self.load;
        let is_young = region_count < YOUNG_STORE.0 && available_bytes > YOUNG_STORE.1;
        let used = u128::from(capacity_bytes.saturating_sub(available_bytes));
        self.is_full() || !is_young && used * 100 > u128::from(capacity_bytes) * u128::from(percent)
    }
}

/// The scores of all stores at one moment.
pub(super) struct Scores<'a> {
    config: &'a PlacementConfig,
    rules: Vec<&'a Rule>,
    stores: BTreeMap<StoreId, Store>,
}

impl<'a> Scores<'a> {
    pub(super) fn new<'r>(
        config: &'a PlacementConfig,
        rules: Vec<&'a Rule>,
        stores: impl Iterator<Item = (StoreId, Standing, StoreLoad)>,
        regions: impl Iterator<Item = &'r Region>,
    ) -> Self {
        let stores = stores.map(|(id, standing, load)| (id, Store { standing, load, sums: [0.0; 3] })).collect();
        let mut scores = Self { config, rules, stores };
        regions.for_each(|region| scores.count(region, region.report.stores(), region.report.leader.store_id, 1.0));
        scores
    }

    /// Adds the load that each store has beside its regions (B13).
    pub(super) fn add_loads(&mut self, load: impl Fn(StoreId) -> u64) {
        self.stores.iter_mut().for_each(|(id, store)| store.sums[Measure::Load as usize] += load(*id) as f64);
    }

    /// Counts a region on these stores and with this leader, in place of its report (B4).
    pub(super) fn relocate(&mut self, region: &Region, stores: impl Iterator<Item = StoreId>, leader: StoreId) {
        self.count(region, region.report.stores(), region.report.leader.store_id, -1.0);
        self.count(region, stores, leader, 1.0);
    }

    fn count(&mut self, region: &Region, stores: impl Iterator<Item = StoreId>, leader: StoreId, sign: f64) {
        for id in stores {
            let Some(store) = self.stores.get_mut(&id) else { continue };
            store.sums.iter_mut().zip(region.share(id == leader)).for_each(|(sum, share)| *sum += sign * share);
        }
    }

    /// The objection to a move that no rounding, and no trust in a suspect store, can allow.
    pub(super) fn forbids(&self, step: Move<'_>, band: Band) -> Option<Objection> {
        let terms = ROUNDINGS.into_iter().flat_map(|rounding| [(rounding, true), (rounding, false)]);
        terms.map(|(rounding, trusts)| self.check(step, band, rounding, trusts).err()).reduce(Option::and)?
    }

    /// Whether a move is allowed with each rounding. All suspect stores count as trusted, but a slow store is no
    /// target.
    pub(super) fn allows(&self, step: Move<'_>, band: Band) -> bool {
        ROUNDINGS.into_iter().all(|rounding| self.check(step, band, rounding, true).is_ok())
            && !self.stores[&step.to].load.is_slow
    }

    /// Each move that a balancer could think of for a region.
    pub(super) fn moves<'r>(&self, region: &'r Region) -> impl Iterator<Item = Move<'r>> {
        let pairs = region.report.stores().flat_map(|from| self.stores.keys().map(move |to| (from, *to)));
        let moves = pairs.filter(|(from, to)| from != to).flat_map(move |(from, to)| {
            let is_copy = region.report.peer_on(to).is_none();
            Measure::ALL.map(|measure| Move { measure, region, is_copy, from, to })
        });
        moves.filter(|step| match step.measure {
            Measure::Load => step.is_copy || step.takes_leadership(),
            Measure::Fill => step.is_copy,
            Measure::Leaders => !step.is_copy && step.takes_leadership(),
        })
    }

    fn check(&self, step: Move<'_>, band: Band, rounding: f64, trusts_suspects: bool) -> Result<(), Objection> {
        let store = |id: StoreId| {
            let takes_part = |store: &&Store| matches!(store.standing, Standing::Trusted | Standing::Suspect);
            self.stores.get(&id).filter(takes_part).ok_or(Objection::Excluded(id))
        };
        let from = store(step.from)?;
        let to = store(step.to)?;
        let measure = step.measure;
        let high = from.sum(measure) / from.weight(measure);
        let low = to.sum(measure) / to.weight(measure);
        let amount = step.amount(measure);
        let mean_step = (amount / from.weight(measure) + amount / to.weight(measure)) / 2.0;
        if amount == 0.0 || high - low <= mean_step + measure.band(band) * rounding * (high + low) / 2.0 {
            return Err(Objection::Band { from: high, to: low });
        }
        self.check_place(step, to)?;
        let floor = self.config.load_floor as f64;
        if measure == Measure::Load {
            return if high > floor { Ok(()) } else { Err(Objection::Floor(high)) };
        }

        let from = from.sum(Measure::Load);
        let to = to.sum(Measure::Load);
        let amount = step.amount(Measure::Load);
        let counts = |store: &&Store| match store.standing {
            Standing::Trusted => true,
            Standing::Suspect => trusts_suspects,
            Standing::Disconnected | Standing::Excluded => false,
        };
        let loads = self.stores.values().filter(counts).map(|store| store.sum(Measure::Load));
        let (lowest, highest) = loads.fold((from.min(to), from.max(to)), |(low, high), at| (low.min(at), high.max(at)));
        let is_even = |lowest: f64, highest: f64| {
            highest <= floor
                || highest - lowest <= Measure::Load.band(Band::Narrow) * rounding * (highest + lowest) / 2.0
        };
        let is_harmless = match is_even(lowest, highest) {
            true => is_even(lowest.min(from - amount), highest.max(to + amount)),
            false => amount == 0.0 || to + amount <= floor || from - to > amount,
        };
        if is_harmless { Ok(()) } else { Err(Objection::Load { from, to, amount }) }
    }

    /// The demands on the region's members and on the target.
    fn check_place(&self, step: Move<'_>, to: &Store) -> Result<(), Objection> {
        let report = &step.region.report;
        let rule = self.rules.iter().find(|rule| rule.range.encloses(&report.descriptor.range));
        let keeps_up = |store: StoreId| {
            let is_connected = self.stores.get(&store).is_some_and(|store| store.standing != Standing::Disconnected);
            let is_down = report.down_peers.iter().any(|down| down.peer.store_id == store);
            let is_pending = report.pending_peers.iter().any(|peer| peer.store_id == store);
            let is_voter = report.peer_on(store).is_some_and(|peer| peer.role == PeerRole::Voter);
            is_connected && is_voter && !is_down && !is_pending
        };
        let replicas = rule.map_or(self.config.max_replicas, |rule| rule.replicas);
        let is_sound = || report.stores().all(keeps_up) && report.stores().count() == replicas;
        let may_hold = |store| rule.is_none_or(|rule| fits(store, &rule.constraints));
        let may_lead = |store| may_hold(store) && rule.is_none_or(|rule| fits(store, &rule.leader_constraints));
        let leads_worse = may_lead(step.from) && !may_lead(step.to);
        let is_last_heir = !report.stores().any(|store| store != step.from && may_lead(store));
        let objections = [
            (if step.is_copy { !is_sound() } else { !keeps_up(step.to) }, Objection::Unhealthy),
            (step.takes_leadership() && to.is_full(), Objection::Full),
            (step.is_copy && to.is_low_on_space(self.config.low_space_percent), Objection::LowOnSpace),
            (step.is_copy && !may_hold(step.to), Objection::Rule),
            (leads_worse && (step.takes_leadership() || is_last_heir), Objection::Rule),
        ];
        objections.into_iter().find(|(is_so, _)| *is_so).map_or(Ok(()), |(_, objection)| Err(objection))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use placement::{LabelConstraint, LabelOp};
    use types::{KeyRange, Peer, PeerId, RegionDescriptor};

    use super::*;

    /// Regions on the stores 1 to 3, which store 1 leads.
    fn regions(count: usize, rates: Rates) -> Vec<Region> {
        let peers: Vec<Peer> = (1..=3).map(|id| Peer::voter(PeerId(id), StoreId(id))).collect();
        let leader = peers[0];
        let descriptor = Arc::new(RegionDescriptor { peers, ..RegionDescriptor::default() });
        vec![Region { report: RegionReport { descriptor, leader, ..RegionReport::default() }, rates }; count]
    }

    /// Judges a move of the first region from store 1 among four stores. Store 4 has the given standing and disk.
    fn judge(
        regions: &[Region],
        rules: &[Rule],
        (standing, load): (Standing, StoreLoad),
        measure: Measure,
        to: u64,
    ) -> Option<Objection> {
        let usual = (1..=3).map(|id| (StoreId(id), Standing::Trusted, StoreLoad::default()));
        let config = PlacementConfig::default();
        let stores = usual.chain([(StoreId(4), standing, load)]);
        let scores = Scores::new(&config, rules.iter().collect(), stores, regions.iter());
        let step = Move { measure, region: &regions[0], is_copy: to == 4, from: StoreId(1), to: StoreId(to) };
        scores.forbids(step, Band::Narrow)
    }

    fn usual() -> (Standing, StoreLoad) {
        (Standing::Trusted, StoreLoad::default())
    }

    #[test]
    fn a_move_passes_its_own_step_and_the_band() {
        let judge = |count, measure, to| judge(&regions(count, Rates::default()), &[], usual(), measure, to);
        assert_eq!(judge(1, Measure::Leaders, 2), Some(Objection::Band { from: 1.0, to: 0.0 }));
        assert_eq!(judge(2, Measure::Leaders, 2), None);
        assert!(matches!(judge(1, Measure::Fill, 4), Some(Objection::Band { .. })));
        assert_eq!(judge(2, Measure::Fill, 4), None);
    }

    #[test]
    fn load_counts_only_above_the_floor() {
        let reads = |reads| regions(2, Rates { reads, writes: 0 });
        assert_eq!(judge(&reads(1000), &[], usual(), Measure::Load, 2), Some(Objection::Floor(2000.0)));
        assert_eq!(judge(&reads(1001), &[], usual(), Measure::Load, 2), None);
        // One region has all of the load, so a move of its leader makes the load no more even.
        let lone = |reads| [regions(1, Rates { reads, writes: 0 }), regions(5, Rates::default())].concat();
        assert_eq!(judge(&lone(2000), &[], usual(), Measure::Leaders, 2), None);
        assert!(matches!(judge(&lone(2001), &[], usual(), Measure::Leaders, 2), Some(Objection::Load { .. })));
    }

    #[test]
    fn members_and_target_must_be_fit() {
        let mut regions = regions(9, Rates::default());
        let disk = |available_bytes| {
            (Standing::Trusted, StoreLoad { capacity_bytes: 1 << 32, available_bytes, ..StoreLoad::default() })
        };
        let constraints = vec![LabelConstraint { key: "disk".to_owned(), op: LabelOp::Exists, values: Vec::new() }];
        let range = KeyRange::new("", "");
        let rule = Rule { id: "ssd".to_owned(), range, replicas: 3, constraints, leader_constraints: Vec::new() };
        assert_eq!(judge(&regions, &[rule], usual(), Measure::Fill, 4), Some(Objection::Rule));
        let evicted = (Standing::Excluded, StoreLoad::default());
        assert_eq!(judge(&regions, &[], evicted, Measure::Fill, 4), Some(Objection::Excluded(StoreId(4))));

        regions.iter_mut().for_each(|region| region.rates.reads = 1000);
        assert_eq!(judge(&regions, &[], disk(1 << 31), Measure::Load, 4), None);
        assert_eq!(judge(&regions, &[], disk(1 << 20), Measure::Load, 4), Some(Objection::LowOnSpace));
        assert_eq!(judge(&regions, &[], disk(0), Measure::Load, 4), Some(Objection::Full));
        regions[0].report.pending_peers = vec![Peer::voter(PeerId(3), StoreId(3))].into();
        assert_eq!(judge(&regions, &[], usual(), Measure::Load, 4), Some(Objection::Unhealthy));
        assert_eq!(judge(&regions, &[], usual(), Measure::Load, 3), Some(Objection::Unhealthy));
        assert_eq!(judge(&regions, &[], usual(), Measure::Load, 2), None);
    }
}
