//! The checker `swings`: each move of a balancer obeys B1 and B2, and only a nearly full store sheds replicas (B5).
//!
//! Under faults the reports are late. So a move is judged by the reports that the coordinator had at the move's tick.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use metadata::View;
use placement::{Operator, OperatorId, Origin, Placement, Step, StoreState};
use proto::pdpb::StoreStats;
use types::{Instant, RegionId, StoreId, Term};

use super::Balance;
use super::scores::{Band, Measure, Move, Region, Scores, Standing};
use crate::world::Wrong;

/// What the checker remembers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Swings {
    /// The last look at each store's coordinator, or at the single one: its term, and the newest operator that was
    /// judged. Operators are numbered anew in each term. A deposed coordinator may tick after its successor.
    looks: BTreeMap<Option<StoreId>, (Term, OperatorId)>,
    /// The newest operator that was judged.
    pub(crate) judged: OperatorId,
    /// The setting at the last look. An operator may have begun under it.
    low_space_percent: u64,
    /// The stores that have ever said that they are slow.
    suspects: BTreeSet<StoreId>,
    /// The largest share of its disk that each store has ever reported as used.
    most_used: BTreeMap<StoreId, f64>,
    /// How many replicas all operators were to copy.
    pub(crate) copies: u64,
    /// The first objection to a move.
    wrong: Option<Wrong>,
}

impl Swings {
    /// Takes a store's heartbeat on its way to the coordinator.
    pub(super) fn hear(&mut self, stats: &StoreStats) {
        self.hear_figures(StoreId(stats.store_id), stats.capacity, stats.available, stats.is_slow);
    }

    pub(super) fn hear_figures(&mut self, store: StoreId, capacity_bytes: u64, available_bytes: u64, is_slow: bool) {
        if is_slow {
            self.suspects.insert(store);
        }
        let used = capacity_bytes.saturating_sub(available_bytes) as f64 / capacity_bytes.max(1) as f64;
        let most = self.most_used.entry(store).or_default();
        *most = most.max(used);
    }

    /// Judges the operators that have begun since the last look. The last input of `placement` was a tick.
    pub(super) fn look(&mut self, placement: &Placement) -> Result<(), Wrong> {
        let judged = self.judged;
        let percent = placement.config().low_space_percent;
        let lowest_percent = percent.min(std::mem::replace(&mut self.low_space_percent, percent));
        let ended = placement.records().map(|record| &record.operator);
        for operator in placement.operators().chain(ended).filter(|operator| operator.id() > judged) {
            self.judged = self.judged.max(operator.id());
            self.copies += added(operator).count() as u64;
            self.check_shedding(operator, lowest_percent)?;
        }
        let is_new_move = |operator: &Operator| operator.id() > judged && measure(operator).is_some();
        let Some(now) = placement.operators().find(|operator| is_new_move(operator)).map(Operator::created) else {
            return Ok(());
        };

        let cluster = placement.cluster();
        let regions = cluster.regions().map(|report| {
            let rates = cluster.table().rates(report.id()).unwrap_or_default();
            (report.id(), Region { report: report.clone(), rates })
        });
        let regions: BTreeMap<RegionId, Region> = regions.collect();
        let stores = cluster.stores();
        let stores =
            stores.map(|store| (store.id, self.standing(placement, now, store), store.load.unwrap_or_default()));
        let mut scores = Scores::new(placement.config(), placement.rules().iter().collect(), stores, regions.values());
        scores.add_loads(|store| cluster.oracle_load(store));
        let mut operators: Vec<&Operator> = placement.operators().collect();
        operators.sort_by_key(|operator| operator.id());
        for operator in operators {
            let Some(region) = regions.get(&operator.region()) else { continue };
            if is_new_move(operator) {
                check_move(&scores, operator, region)?;
            }
            // The next move of the same tick must see this one as finished (B4).
            let stays = |store: &StoreId| removed(operator).all(|removed| removed != *store);
            let stores: BTreeSet<StoreId> = region.report.stores().chain(added(operator)).filter(stays).collect();
            scores.relocate(region, stores.into_iter(), successor(operator).unwrap_or(region.report.leader.store_id));
        }
        Ok(())
    }

    fn standing(&self, placement: &Placement, now: Instant, store: &StoreState) -> Standing {
        let is_at_work = store.load.is_some_and(|load| !load.is_stopping && !load.is_busy);
        let is_lost = store.silence(now) > placement.config().max_store_down_time;
        if !store.is_connected(now) {
            Standing::Disconnected
        } else if !is_at_work || is_lost || store.is_leaving || placement.evicted().contains(&store.id) {
            Standing::Excluded
        } else if self.suspects.contains(&store.id) {
            Standing::Suspect
        } else {
            Standing::Trusted
        }
    }

    /// A store sheds only above halfway from `low-space-ratio` to a full disk. So no store both sheds and takes
    /// replicas.
    fn check_shedding(&self, operator: &Operator, low_space_percent: u64) -> Result<(), Wrong> {
        let Some(store) = removed(operator).next().filter(|_| operator.name() == "shed-replica") else { return Ok(()) };
        let used_percent = 100.0 * self.most_used.get(&store).copied().unwrap_or_default();
        if used_percent >= (low_space_percent + 100) as f64 / 2.0 {
            return Ok(());
        }
        Err(format!(
            "swings: store {store} sheds region {} at a low-space-ratio of {low_space_percent} %, and its disk was never \
             fuller than {used_percent:.1} %",
            operator.region()
        ))
    }
}

fn check_move(scores: &Scores<'_>, operator: &Operator, region: &Region) -> Result<(), Wrong> {
    let copy = removed(operator).next().zip(added(operator).next());
    let transfer = successor(operator).map(|to| (region.report.leader.store_id, to));
    let Some((measure, (from, to))) = measure(operator).zip(copy.or(transfer)) else {
        return Err(format!("swings: a balancer's operator is no move: {operator:?}"));
    };
    let step = Move { measure, region, is_copy: copy.is_some(), from, to };
    scores
        .forbids(step, Band::Narrow)
        .map_or(Ok(()), |objection| Err(format!("swings: {step} begins, but {objection}")))
}

/// The score of a balancer's operator.
fn measure(operator: &Operator) -> Option<Measure> {
    match operator.origin() {
        Origin::Scheduler(scheduler) => Measure::of(scheduler),
        Origin::Checker | Origin::People => None,
    }
}

fn added(operator: &Operator) -> impl Iterator<Item = StoreId> {
    operator.steps().filter_map(|step| if let Step::AddLearner { peer } = step { Some(peer.store_id) } else { None })
}

fn removed(operator: &Operator) -> impl Iterator<Item = StoreId> {
    operator.steps().filter_map(|step| if let Step::RemovePeer { peer } = step { Some(peer.store_id) } else { None })
}

/// The store that the remaining steps make the leader.
fn successor(operator: &Operator) -> Option<StoreId> {
    let steps = operator.steps().skip(operator.current());
    let heirs = steps.filter_map(|step| if let Step::TransferLeader { to } = step { to.first() } else { None });
    heirs.last().map(|peer| peer.store_id)
}

impl Balance {
    /// The look that follows each tick of a coordinator at once. The single coordinator has no `host`.
    pub(crate) fn judge(&self, host: Option<StoreId>) -> impl Fn(View<'_>) + Send + Sync + use<> {
        let swings = Arc::clone(&self.swings);
        move |view| {
            let swings = &mut *swings.lock();
            let last = swings.looks.get(&host).filter(|(term, _)| *term == view.term());
            swings.judged = last.map(|(_, judged)| *judged).unwrap_or_default();
            if swings.wrong.is_none() {
                swings.wrong = swings.look(view.placement()).err();
            }
            swings.looks.insert(host, (view.term(), swings.judged));
        }
    }

    /// The first wrong move that those looks have found.
    pub(crate) fn verdict(&self) -> Result<(), Wrong> {
        self.swings.lock().wrong.take().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::phases::settle::SETTLE_BOUND;
    use crate::simulation::Simulation;
    use crate::{WayIn, calm};

    #[test]
    fn judged_moves_are_remembered_for_each_coordinator_and_term() {
        let _guard = runtime::clock::simulate();
        let mut simulation = calm::settled(calm::shape(1), WayIn::Init);
        let serves = |simulation: &mut Simulation| simulation.world.ask_coordinator(|_| ()).is_some();
        simulation.until(SETTLE_BOUND, "the coordinator serves", serves).unwrap();
        let term = simulation.world.ask_coordinator(|view| view.term()).unwrap();
        let balance = Balance::default();
        let judged_after_tick = |host: Option<StoreId>| {
            simulation.world.ask_coordinator(balance.judge(host)).unwrap();
            balance.swings.lock().judged
        };
        let deposed = Some(StoreId(1));
        let successor = Some(StoreId(2));
        // Above each operator of this cluster, so a look that begins anew ends below it.
        let newest = OperatorId(1000);

        balance.swings.lock().looks.insert(deposed, (term, newest));
        assert!(judged_after_tick(successor) < newest, "the successor's moves are passed over");
        assert_eq!(judged_after_tick(deposed), newest, "the deposed coordinator's moves are judged again");

        balance.swings.lock().looks.insert(deposed, (Term(term.0 - 1), newest));
        assert!(judged_after_tick(deposed) < newest, "the moves of a new term are passed over");
    }
}
