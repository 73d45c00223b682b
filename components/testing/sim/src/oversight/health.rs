//! Whenever a region has not served for a minute, health does not say that the cluster is healthy.
//!
//! The ledger says which regions serve. The verdict is that of `raftyard ctl health`, from the answers that the stores
//! and the coordinator would give. So unlike the checkers in `check`, this one looks into the processes. It plans no
//! event and draws no number: a seed runs the same with and without it.

use std::collections::BTreeMap;
use std::time::Duration;

use metadata::{StoreHealth, StoreView, View};
use overview::answers::{Descriptor, Peer, Region, Store, StoreIdentity, StoreNow, Vitals};
use overview::problem::Kind;
use overview::{Overview, PendingFindings, Poll};
use placement::RegionInfo;
use region::Role;
use store::{RegionProblem, StoreHandle, StoreState};
use types::{Instant, LogIndex, RegionId};

use crate::node::{Node, Running};
use crate::world::{World, Wrong};

/// For so long a region may not serve while health says that the cluster is healthy.
const OUTAGE: Duration = Duration::from_secs(60);

/// The time between two looks.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// What the checker remembers.
#[derive(Default)]
pub(crate) struct HealthCheck {
    next_look: Instant,
    /// The regions that did not serve at the last look.
    outages: BTreeMap<RegionId, Outage>,
    /// A run of `raftyard ctl health` that has no verdict yet, and when it began.
    inquiry: Option<(PendingFindings, Instant)>,
    /// How many verdicts were checked.
    verdicts: u64,
    /// Whether the stores hide their vitals. For the test that the checker can fail.
    hides_vitals: bool,
}

#[derive(Clone, Copy)]
struct Outage {
    since: Instant,
    /// The most that a leader has applied.
    applied: LogIndex,
    frozen: Option<LogIndex>,
}

impl HealthCheck {
    /// Looks at the regions from time to time, and asks health while one has not served for long.
    pub(crate) fn check(&mut self, world: &World) -> Result<(), Wrong> {
        let now = world.now;
        if now < self.next_look {
            return Ok(());
        }
        self.next_look = now + LOOK_INTERVAL;
        let regions = world.stores_watch.ledger().living_regions();
        self.outages =
            regions.filter_map(|(id, truth)| Some((id, self.outage(world, id, truth.replay().frozen)?))).collect();
        let inquiry = self.inquiry.take();
        let Some((region, since)) =
            self.outages.iter().map(|(id, outage)| (*id, outage.since)).min_by_key(|(_, since)| *since)
        else {
            return Ok(());
        };
        if now.since(since) < OUTAGE {
            return Ok(());
        }
        let (mut findings, first) = inquiry.unwrap_or_else(|| (PendingFindings::default(), now));
        let mut poll = self.poll(world);
        findings.track(&mut poll, now);
        if findings.is_open(first) {
            self.inquiry = Some((findings, first));
            return Ok(());
        }
        self.verdicts += 1;
        // A minor problem elsewhere, such as a missing replica, must not cover for the outage.
        let problems = Overview::new(&poll, 0).problems;
        if problems.iter().any(|problem| problem.is_critical || problem.kind == Kind::StatusSilent) {
            return Ok(());
        }
        Err(format!(
            "health: region {region} has not served since {since}, and health finds no critical problem: {problems:?}"
        ))
    }

    /// `None` while a region serves: it is not frozen, and a leader has applied its whole log, or more than at the last
    /// look.
    fn outage(&self, world: &World, region: RegionId, frozen: Option<LogIndex>) -> Option<Outage> {
        let ledger = world.stores_watch.ledger();
        let earlier = self.outages.get(&region);
        let mut applied = earlier.map_or(LogIndex(0), |earlier| earlier.applied);
        for (node, running) in world.nodes[..world.home()].iter().filter_map(|node| Some((node, at_work(world, node)?)))
        {
            let leads = running.stepper.handle().region(region).is_some_and(|view| view.role == Role::Leader);
            let Some((log, state)) =
                ledger.log(node.store, region).zip(ledger.state(node.store, region)).filter(|_| leads)
            else {
                continue;
            };
            if frozen.is_none() && state.apply_state.applied >= log.last_index() {
                return None;
            }
            applied = applied.max(state.apply_state.applied);
        }
        let goes_on = |earlier: &&Outage| earlier.frozen == frozen && (frozen.is_some() || earlier.applied == applied);
        Some(Outage { since: earlier.filter(goes_on).map_or(world.now, |earlier| earlier.since), applied, frozen })
    }

    /// The answers to the questions of health. The wires to the asking person are never cut, which makes outages
    /// hardest to see.
    pub(super) fn poll(&self, world: &World) -> Poll {
        let coordinator = at_work(world, &world.nodes[world.coordinator_node()]);
        let Some(mut poll) = coordinator.and_then(|_| world.ask_coordinator(of_coordinator)) else {
            return Poll { pd_error: Some("no answer".to_owned()), ..Poll::default() };
        };
        poll.hosting.region_id = world.hosting.region.map(|region| region.0);
        for store in poll.stores.iter().map(Store::id) {
            match world.nodes.iter().find(|node| node.store == store).and_then(|node| at_work(world, node)) {
                Some(running) => {
                    let mut now = of_store(&running.stepper.handle());
                    now.vitals.take_if(|_| self.hides_vitals);
                    poll.probes.answers.insert(store, now);
                }
                None => _ = poll.probes.unanswered.insert(store, "no answer".to_owned()),
            }
        }
        poll.probes.judge(&poll.stores, true);
        poll
    }
}

/// A process that would answer a question now.
fn at_work<'a>(world: &World, node: &'a Node) -> Option<&'a Running> {
    node.running().filter(|_| !node.is_paused(world.now))
}

/// The part of the coordinator's answers that can show an outage.
fn of_coordinator(view: View<'_>) -> Poll {
    let store = |store: StoreView<'_>| {
        let state_name = if store.health == StoreHealth::Up { "Up" } else { "Disconnected" }.to_owned();
        let id = store.record.description.id.0;
        let last_heartbeat = store.last_heartbeat_unix_ms.saturating_mul(1_000_000);
        Store {
            store: StoreIdentity { id, state_name, last_heartbeat, ..StoreIdentity::default() },
            ..Store::default()
        }
    };
    let region = |info: &RegionInfo| Region {
        leader: info.leader().as_ref().map(Peer::of_coordinator),
        ..Descriptor::new(info.descriptor(), Peer::of_coordinator).into()
    };
    Poll {
        stores: view.stores(true).map(store).collect(),
        regions: view.regions().map(region).collect(),
        ..Poll::default()
    }
}

/// What a store's status port would answer.
fn of_store(store: &StoreHandle) -> StoreNow {
    let (vitals, leaderless) = (store.vitals(), store.leaderless());
    let ids = |problem| vitals.regions(problem).map(|region| region.0).collect();
    let vitals = Vitals {
        led: vitals.led.iter().map(|region| region.0).collect(),
        unproven: ids(RegionProblem::Unproven),
        frozen: ids(RegionProblem::Frozen),
        stalled: ids(RegionProblem::Stalled),
        leaderless: leaderless.iter().map(|region| region.0).collect(),
        silence_ms: vitals.neighbours.iter().map(|(store, silence)| (store.0, silence.as_millis() as u64)).collect(),
        hangs_ms: vitals.hangs_for.as_millis() as u64,
        ..Vitals::default()
    };
    StoreNow {
        state: if store.state() == StoreState::Serving { "serving" } else { "starting" }.to_owned(),
        regions_without_leader: vitals.leaderless.iter().copied().collect(),
        vitals: Some(vitals),
        ..StoreNow::default()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use types::{ColumnFamily, RequestHeader, Responder};

    use super::*;
    use crate::chance::Dice;
    use crate::faults;
    use crate::faults::Faults;
    use crate::node::guests::NoGuests;
    use crate::phases::founding;
    use crate::setup::profile::Profile;
    use crate::setup::shape::Shape;
    use crate::simulation::Simulation;

    const FAULT: Duration = Duration::from_secs(75);

    fn pass(simulation: &mut Simulation, time: Duration) -> Result<(), Wrong> {
        let end = simulation.world.now + time;
        simulation.until(time * 2, "the time", |simulation| simulation.world.now >= end)
    }

    /// Lets a fault meet a sound cluster of two regions, and the next write of each region.
    fn outage(hides_vitals: bool, fault: impl FnOnce(&mut Simulation)) -> Result<(), Wrong> {
        let _guard = runtime::clock::simulate();
        let mut shape = Shape::with_split_keys(3, vec!["m".into()], false, &mut Dice::fork(1, "shape", 0));
        shape.store.tick = Duration::from_millis(100);
        shape.old_store = None;
        let faults = Faults::new(Profile::Calm, Dice::fork(1, "faults", 0));
        let mut simulation = Simulation::new(1, shape, faults, None, Box::new(NoGuests), false);
        simulation.world.admit_guests();
        simulation.health.hides_vitals = hides_vitals;
        founding::found(&mut simulation)?;
        pass(&mut simulation, Duration::from_secs(8))?;
        let mut poll = simulation.health.poll(&simulation.world);
        let mut findings = PendingFindings::default();
        findings.track(&mut poll, simulation.world.now);
        assert!(
            !findings.is_open(simulation.world.now) && Overview::new(&poll, 0).problems.is_empty(),
            "{findings:?}\n{poll:?}"
        );
        assert!(simulation.health.outages.is_empty(), "an idle region serves");
        fault(&mut simulation);
        for at in 0..3 {
            simulation.world.run(at, true, |running, _| {
                let handle = running.stepper.handle();
                for region in handle.regions().iter().map(|view| &view.descriptor) {
                    let header =
                        RequestHeader { region_id: region.id, epoch: region.epoch, ..RequestHeader::default() };
                    let put =
                        apply::build::put(ColumnFamily::Default, [&region.range.start[..], b"a"].concat(), "value");
                    handle.write(header, apply::build::batch(vec![put]), Responder::new(|_| {}));
                }
            })?;
        }
        pass(&mut simulation, FAULT)?;
        assert!(simulation.health.verdicts > 0, "the fault made no outage");
        Ok(())
    }

    fn rest_apply(simulation: &mut Simulation) {
        (0..3).for_each(|at| faults::rest_apply(&mut simulation.world, at, FAULT * 2));
    }

    #[test]
    fn regions_that_apply_nothing_are_not_well() {
        outage(false, rest_apply).unwrap();
    }

    #[test]
    fn stores_that_reach_only_the_coordinator_are_not_well() {
        let cut = |simulation: &mut Simulation| {
            for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
                faults::cut(&mut simulation.world, from, to, FAULT * 2);
            }
        };
        outage(false, cut).unwrap();
    }

    #[test]
    fn health_that_misses_an_outage_is_found() {
        let wrong = outage(true, rest_apply).unwrap_err();
        assert!(wrong.starts_with("health: region ") && wrong.ends_with("no critical problem: []"), "{wrong}");
    }
}
