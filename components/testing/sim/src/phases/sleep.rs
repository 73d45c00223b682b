//! The checker `sleep`: a cluster without work becomes still, and a still cluster notices the loss of a store (Q1 to
//! Q4, P8, P9).

use std::time::Duration;

use region::Role;

use super::{LIVENESS_BOUND, rest, settle};
use crate::faults::{self, Fault};
use crate::node::txn::shared::State;
use crate::node::{Node, Part, Running};
use crate::phases;
use crate::setup::feature::Feature;
use crate::setup::profile::Profile;
use crate::simulation::Simulation;
use crate::world::{Wrong, transactions};

/// How long the regions may take to fall asleep. The coordinator may still merge and move some of them.
const BOUND: Duration = Duration::from_secs(300);

/// After so long the coordinator trusts every store that was slow (B7).
const LONGEST_DISTRUST: Duration = Duration::from_secs(3600);

/// How long they must stay asleep: in the profile `idle`, and in the others.
const LONG_SLEEP: Duration = Duration::from_secs(600);

const SHORT_SLEEP: Duration = Duration::from_secs(3);

/// How long a watch of sleeping regions is observed.
const QUIET: Duration = Duration::from_secs(5);

/// A region may still move, or a lease end by a late thread.
const QUIET_TRIES: usize = 4;

/// Longer than each sync of a sound disk.
const LONG_WRITE: Duration = Duration::from_millis(10);

/// Election timeouts in which all regions must have replaced the leaders of a lost store. Enough for one split vote.
const TAKE_OVER_TIMEOUTS: u32 = 8;

/// Soon after late answers, a leader may wait seven timeouts longer, and a candidate seven of up to twice the
/// length (P10).
const BACKOFF_TIMEOUTS: u32 = 21;

/// Runs on a settled cluster without clients, and leaves the cluster settled.
pub(super) fn check_sleep(simulation: &mut Simulation, profile: Profile) -> Result<(), Wrong> {
    // Without leases each read of a resolve-locks pass needs a quorum, and so wakes its region.
    if !simulation.world.shape.store.region.sleep
        || transactions::is_transactional(&simulation.world) && !simulation.world.shape.store.region.lease_reads
    {
        return Ok(());
    }
    // Every region must be able to lose a store.
    simulation.directives.remove_rules(|rule| rule.replicas < 3);
    settle::settle(simulation)?;
    // Before the stillness that the next checks need: the coordinator may begin a move while the watch is observed.
    if simulation.world.shape.feature == Some(Feature::Watches) {
        check_silence(simulation)?;
    }
    stay_still(simulation, if profile == Profile::Idle { LONG_SLEEP } else { SHORT_SLEEP })?;
    // The coordinator may write at any moment, also while all regions of the stores sleep.
    if !rest::is_at_rest(&mut simulation.world, false)? {
        return Err("sleep: a region sleeps while a member lacks entries or their commit".to_owned());
    }
    // A store routes its clients, and asks for its followers (Q4), by the leader that its table shows.
    let stores =
        simulation.world.nodes.iter().filter(|node| node.part == Part::Store).filter_map(|node| node.running());
    let mut views = stores.flat_map(|running| running.stepper.handle().regions());
    if let Some(view) = views.find(|view| view.leader.is_none()) {
        return Err(format!("sleep: peer {} sleeps, and its store shows no leader", view.peer.id));
    }

    if simulation.world.shape.replicas >= 3 && settle::what_is_open(simulation)?.is_none() {
        // After a long sleep no peer remembers late answers.
        lose_a_store(simulation, if profile == Profile::Idle { 0 } else { BACKOFF_TIMEOUTS })?;
        simulation.heal();
        phases::start_again(simulation)?;
    }
    if matches!(profile, Profile::Calm | Profile::Idle) {
        settle::settle(simulation)?;
        rebuild_a_store(simulation)?;
    }
    transactions::with_state(&simulation.world, |state| state.watchers.is_quiet = false);
    settle::settle(simulation)
}

/// The checker `silence` for watches: under a watch of all keys the regions sleep on. No region is asked for its
/// changes, and yet the mark rises about each second (W6, W13). The watch goes on afterwards.
pub(crate) fn check_silence(simulation: &mut Simulation) -> Result<(), Wrong> {
    let counts = |simulation: &Simulation| {
        let counts = |state: &mut State| (state.watchers.quiet_marks, state.watchers.region_calls);
        transactions::with_state(&simulation.world, counts).unwrap_or_default()
    };
    simulation.clients.start_quiet_watches(&simulation.world, false);
    simulation.until(LIVENESS_BOUND, "a watch of all keys has marks", |simulation| counts(simulation).0 > 2)?;
    let mut seen = String::new();
    for _ in 0..QUIET_TRIES {
        stay_still(simulation, SHORT_SLEEP)
            .map_err(|wrong| wrong.replacen("sleep:", "silence: under a watch of all keys", 1))?;
        let before = counts(simulation);
        simulation.pass(QUIET)?;
        let marks = counts(simulation).0 - before.0;
        let calls = counts(simulation).1 - before.1;
        if marks + 2 >= QUIET.as_secs() && calls == 0 {
            return Ok(());
        }
        seen = format!("{marks} new marks and {calls} calls to regions");
    }
    Err(format!("silence: in {QUIET:?} a watch of sleeping regions has {seen}"))
}

/// A follower's new machine knows no leader, and a sleeping leader shows itself only when asked (Q4).
fn rebuild_a_store(simulation: &mut Simulation) -> Result<(), Wrong> {
    stay_still(simulation, SHORT_SLEEP)?;
    let node = simulation.world.dice.place(simulation.world.shape.stores);
    faults::carry_out(&mut simulation.world, Fault::Rebuild { node, all: true, choice: 0 })?;
    let bound = simulation.world.shape.election_timeout() * TAKE_OVER_TIMEOUTS;
    await_others(simulation, None, bound, "not all peers know a leader after a rebuild", |stores| {
        stores.iter().flat_map(|running| running.stepper.handle().regions()).all(|view| view.leader.is_some())
    })
}

/// Waits until no region has sent a message or got a tick for a while.
fn stay_still(simulation: &mut Simulation, lasts: Duration) -> Result<(), Wrong> {
    // Settling gives stores up sooner than they report. Balancers would pass over each store between its heartbeats.
    settle::configure(&mut simulation.world, &[("schedule.max-store-down-time", "20s")])?;
    let start = simulation.world.now;
    let mut deadline = simulation.world.now + BOUND;
    let (mut since, mut stirs) = (simulation.world.now, simulation.world.stirs);
    while simulation.world.now < since + lasts {
        simulation.step()?;
        // A store that stands still, or hangs in its disk, is not asleep. The coordinator writes for each resolve-locks
        // pass (T19).
        let hangs = |node: &Node| {
            // A voter of the system region may write for it at any time, so only a long write counts there.
            let is_long = |running: &Running| {
                !running.has_system_peer() || running.written_at > simulation.world.now + LONG_WRITE
            };
            let is_writing = |running: &Running| running.writers.iter().any(|turn| turn.is_planned);
            let writes = node.running().is_some_and(|running| is_writing(running) && is_long(running));
            node.is_paused(simulation.world.now)
                || writes && (node.part == Part::Store || !transactions::is_transactional(&simulation.world))
        };
        if simulation.world.stirs != stirs || simulation.world.nodes.iter().any(hangs) {
            (since, stirs) = (simulation.world.now, simulation.world.stirs);
        }
        // A store that was slow gets its leaders back when it is trusted again.
        if !simulation.scheduling.distrusted.is_empty() {
            deadline = simulation.world.now.min(start + LONGEST_DISTRUST) + BOUND;
        }
        if since > deadline {
            return Err(format!("sleep: regions still stir after {} simulated seconds of peace", BOUND.as_secs()));
        }
    }
    Ok(())
}

/// The leader's store of some region dies, hangs in its log, or hears no other store.
fn lose_a_store(simulation: &mut Simulation, extra_timeouts: u32) -> Result<(), Wrong> {
    let regions = simulation.world.led_regions();
    let region = simulation.world.dice.pick(&regions).id;
    let leads = |at: &usize| simulation.world.nodes[*at].running().is_some_and(|running| running.leads(region));
    let Some(node) = (0..simulation.world.shape.machines).find(leads) else { return Ok(()) };
    let bound = simulation.world.shape.election_timeout() * (TAKE_OVER_TIMEOUTS + extra_timeouts)
        + Duration::from_millis(5) * regions.len() as u32;
    let fault = *simulation.world.dice.pick(&[
        Fault::Kill { node, machine: true },
        Fault::Stall { node, lasts: bound * 2 },
        Fault::CutOff { node, from_all: false, incoming: true, outgoing: false, lasts: BOUND * 2 },
    ]);
    simulation.world.recorder.tell(0, "fault", format!("{fault:?}"));
    simulation.world.nodes[node].is_away = true;
    faults::carry_out(&mut simulation.world, fault)?;
    // A write, so that the log has something to hang in.
    simulation.world.run(node, true, |running, _| running.stepper.handle().check_consistency(region))?;
    await_others(simulation, Some(node), bound, &format!("not all regions have a leader after {fault:?}"), |others| {
        let mut views = others.iter().flat_map(|running| running.stepper.handle().regions());
        views.all(|view| view.role == Role::Leader || others.iter().any(|running| running.leads(view.descriptor.id)))
    })?;
    await_others(simulation, Some(node), BOUND, &format!("regions stay awake after {fault:?}"), |others| {
        others.iter().all(|running| running.awake_regions() == 0)
    })?;
    simulation.world.nodes[node].is_away = false;
    Ok(())
}

/// Steps until something is true of all stores, or of all but one.
fn await_others(
    simulation: &mut Simulation,
    but: Option<usize>,
    bound: Duration,
    otherwise: &str,
    is_so: impl Fn(&[&Running]) -> bool,
) -> Result<(), Wrong> {
    let deadline = simulation.world.now + bound;
    while simulation.world.now < deadline {
        simulation.pass(simulation.world.shape.store.tick * 2)?;
        let others =
            simulation.world.nodes.iter().enumerate().filter(|(at, node)| Some(*at) != but && node.part == Part::Store);
        if is_so(&others.filter_map(|(_, node)| node.running()).collect::<Vec<_>>()) {
            return Ok(());
        }
    }
    Err(format!("sleep: {otherwise}, for {bound:?}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use metadata::{Change, Reply};

    use super::*;
    use crate::calm;
    use crate::chance::Dice;
    use crate::faults::Faults;
    use crate::node::guests::NoGuests;
    use crate::phases::founding;
    use crate::setup::shape::Shape;

    const STALL: Duration = Duration::from_secs(40);

    /// A cluster of one region, which sleeps.
    fn asleep() -> Simulation {
        let mut shape = Shape::with_split_keys(3, Vec::new(), false, &mut Dice::fork(1, "shape", 0));
        (shape.store.region.sleep, shape.store.log_writer_thread, shape.old_store) = (true, true, None);
        let faults = Faults::new(Profile::Calm, Dice::fork(1, "faults", 0));
        let mut simulation = Simulation::new(1, shape, faults, None, Box::new(NoGuests), false);
        founding::found(&mut simulation).unwrap();
        simulation.until(BOUND, "the region has a leader", |simulation| !simulation.world.led().is_empty()).unwrap();
        settle::settle(&mut simulation).unwrap();
        stay_still(&mut simulation, SHORT_SLEEP).unwrap();
        simulation
    }

    #[test]
    fn a_store_whose_log_writer_hangs_is_not_asleep() {
        let _guard = runtime::clock::simulate();
        let mut simulation = asleep();
        let start = simulation.world.now;
        let (node, view) = simulation.world.led().remove(0);
        faults::carry_out(&mut simulation.world, Fault::Stall { node, lasts: STALL }).unwrap();
        simulation
            .world
            .run(node, true, |running, _| running.stepper.handle().check_consistency(view.descriptor.id))
            .unwrap();
        stay_still(&mut simulation, SHORT_SLEEP).unwrap();
        assert!(simulation.world.now > start + STALL);
    }

    #[test]
    fn a_write_of_the_coordinator_is_no_lag_of_a_member() {
        let _guard = runtime::clock::simulate();
        let mut simulation = asleep();
        let home = simulation.world.home();
        faults::carry_out(&mut simulation.world, Fault::Stall { node: home, lasts: STALL }).unwrap();
        let settings = vec![("schedule.store-limit".to_owned(), "7".to_owned())];
        let change = Change::Configure { settings, reply: Reply::new(drop) };
        simulation.world.tell_operator(|coordinator| coordinator.request(change)).unwrap();
        let end = simulation.world.now + SHORT_SLEEP;
        simulation.until(STALL, "the time", |simulation| simulation.world.now > end).unwrap();
        assert_eq!(
            (rest::is_at_rest(&mut simulation.world, true), rest::is_at_rest(&mut simulation.world, false)),
            (Ok(false), Ok(true))
        );
    }

    #[test]
    fn a_member_that_lacks_a_write_of_its_region_lags() {
        let _guard = runtime::clock::simulate();
        let mut simulation = asleep();
        let (leader, view) = simulation.world.led().remove(0);
        faults::carry_out(&mut simulation.world, Fault::Stall { node: (leader + 1) % 3, lasts: STALL }).unwrap();
        simulation
            .world
            .run(leader, true, |running, _| running.stepper.handle().check_consistency(view.descriptor.id))
            .unwrap();
        simulation.pass(SHORT_SLEEP).unwrap();
        assert_eq!(rest::is_at_rest(&mut simulation.world, false), Ok(false));
    }

    #[test]
    fn balancers_may_use_each_store_between_its_heartbeats() {
        let _guard = runtime::clock::simulate();
        let mut simulation = asleep();
        let end = simulation.world.now + simulation.world.shape.store_interval;
        while simulation.world.now < end {
            simulation.step().unwrap();
            let has_lost_store = simulation.world.ask_coordinator(|view| {
                let limit = view.placement().config().max_store_down_time;
                view.placement().cluster().stores().any(|store| store.silence(view.now()) > limit)
            });
            assert_eq!(has_lost_store, Some(false));
        }
    }

    #[test]
    fn regions_that_never_become_still_are_seen() {
        let _guard = runtime::clock::simulate();
        let mut shape = calm::shape(1);
        shape.store.region.sleep = false;
        let mut simulation = calm::settled(shape, crate::WayIn::Single);
        calm::assert_fails(stay_still(&mut simulation, SHORT_SLEEP), "sleep: regions still stir");
    }
}
