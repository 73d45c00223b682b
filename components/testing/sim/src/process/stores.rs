//! How a store opens, works and stops.

use std::time::Duration;

use engine::StoreIdent;
use observe::metrics::store::Queue;
use proto::metapb;
use store::{Bystanders, SplitConfig, StoreError};
use types::{RegionDescriptor, StoreId};

use super::agent;
use crate::node::cell::{crash_disk, is_disk_trouble};
use crate::node::due::Due;
use crate::node::guests::Host;
use crate::node::{Joining, Loss, Part, Process};
use crate::observation::Event;
use crate::world::{World, Wrong, endings, turn};

/// Most steps of apply and of the lifecycle within one round of raft.
const MOST_TURNS_IN_A_ROUND: u64 = 4;

const TICKS: crate::observation::trace::Kind = crate::observation::trace::Kind { name: "tick", numbers: "" };

/// False when the process did not survive it.
pub(super) fn write_bootstrap(
    world: &mut World,
    at: usize,
    ident: StoreIdent,
    regions: &[RegionDescriptor],
) -> Result<bool, Wrong> {
    let now = world.now;
    let node = &mut world.nodes[at];
    node.show(now);
    node.cell.begin_event(Duration::ZERO, true);
    let Process::Joining(joining) = &mut node.process else { return Ok(false) };
    if let Err(error) = store::bootstrap(&joining.engines, ident, regions) {
        refused(world, at, &error)?;
        return Ok(false);
    }
    (joining.ident, joining.bootstrapped) = (ident, true);
    joining.life.observe(|| Event::Bootstrapped { ident });
    turn::take_up(world, at)?;
    Ok(matches!(world.nodes[at].process, Process::Joining(_)))
}

/// Opens a bootstrapped store. `unregistered` describes one whose start has not reached the coordinator.
pub(super) fn open_store(world: &mut World, at: usize, unregistered: Option<metapb::Store>) -> Result<(), Wrong> {
    let coordinator = (world.nodes[at].part == Part::Coordinator).then(|| world.shape.coordinator_config());
    let now = world.now;
    let config = world.shape.store.clone();
    let first_stores = world.shape.stores as u64;
    let node = &mut world.nodes[at];
    node.show(now);
    node.cell.begin_event(Duration::ZERO, true);
    let Process::Joining(joining) = std::mem::replace(&mut node.process, Process::Down) else { return Ok(()) };
    let Joining { life, engines, .. } = *joining;
    match node.open(engines, &life, config, coordinator) {
        Err(error) => refused(world, at, &error),
        Ok(running) => {
            if node.part == Part::Store {
                running
                    .stepper
                    .handle()
                    .attach_census(Box::new(move || Some((1..=first_stores).map(StoreId).collect())));
                world.guests.moved_in(Host::of(&running));
            }
            node.process = Process::Running(Box::new(running));
            turn::take_up(world, at)?;
            begin_work(world, at);
            if world.nodes[at].part == Part::Store { agent::start_agent(world, at, unregistered) } else { Ok(()) }
        }
    }
}

/// Starts a process's own clocks.
pub(super) fn begin_work(world: &mut World, at: usize) {
    let Some(running) = world.nodes[at].running() else { return };
    let life = running.life.number;
    let (tick, upkeep) = (world.shape.store.tick, world.shape.store.upkeep_interval);
    let mut first = |interval: Duration| world.dice.micros(0, interval.as_micros() as u64);
    let tick = first(tick);
    let upkeep = first(upkeep);
    world.plan_by_own_clock(tick, at, life, Due::Tick);
    world.plan_by_own_clock(upkeep, at, life, Due::Upkeep);
    if world.nodes[at].part == Part::Coordinator {
        world.plan_by_own_clock(placement::TICK, at, life, Due::Schedule);
    }
    if world.nodes[at].part == Part::Store && world.shape.store.split != SplitConfig::default().never() {
        world.plan_by_own_clock(world.shape.store.split.check_interval, at, life, Due::SplitCheck);
    }
}

/// A store would not open.
pub(super) fn refused(world: &mut World, at: usize, error: &StoreError) -> Result<(), Wrong> {
    let node = &mut world.nodes[at];
    if node.cell.take_crash().is_some() {
        endings::ended(world, at);
        return Ok(());
    }
    node.tasks = None;
    let damaged = node.loss == Some(Loss::Damaged) || node.cell.is_planned(error);
    let troubled = node.cell.has_faults() && is_disk_trouble(error);
    let expected = damaged || troubled;
    let words = error.to_string();
    world.recorder.tell(at as u64 + 1, "refused", words.clone());
    let store = node.store;
    let event = Event::RefusedToOpen { error: words.clone(), expected };
    world.recorder.observe(store, event);
    if !expected {
        world.look()?;
        return Err(format!("store {store} refuses to open: {words}"));
    }
    if damaged {
        node.cell.end_life();
        node.process = Process::Down;
    } else {
        world.kill(at, false);
    }
    Ok(())
}

/// Stops a process in order.
pub(crate) fn stop(world: &mut World, at: usize) -> Result<(), Wrong> {
    let now = world.now;
    let node = &mut world.nodes[at];
    if node.running().is_none() || node.is_paused(now) {
        return Ok(());
    }
    let Process::Running(running) = std::mem::replace(&mut node.process, Process::Down) else { return Ok(()) };
    // No guest and no agent may hold the store while it stops.
    endings::move_out(world, at);
    let node = &mut world.nodes[at];
    node.show(now);
    node.cell.begin_event(Duration::ZERO, true);
    drop((running.server, running.agent, running.hosted, node.tasks.take()));
    let stopped = running.stepper.stop();
    drop(running.single);
    let store = node.store;
    let crashed = node.cell.take_crash().is_some();
    if crashed {
        endings::ended(world, at);
        return Ok(());
    }
    let failed = node.cell.take_failure();
    let explained =
        failed.as_ref().is_none_or(|failed| failed.is_explained) && (stopped.is_ok() || node.cell.has_faults());
    if !explained {
        world.look()?;
        return Err(format!("store {store} failed while it stopped: {failed:?} {stopped:?}"));
    }
    if stopped.is_err() || failed.is_some() {
        let point = crash_disk(&node.disk, false, &mut node.dice);
        world.recorder.observe(store, Event::Crashed { disk: Some(point) });
    } else {
        world.recorder.observe(store, Event::Stopped);
    }
    world.recorder.tell(at as u64 + 1, "stopped", format!("{stopped:?}"));
    endings::ended(world, at);
    Ok(())
}

pub(crate) fn raft_round(world: &mut World, at: usize, poller: usize) -> Result<(), Wrong> {
    let shuffles = world.shape.shuffles;
    let now = world.now;
    let may_apply = world.nodes[at].apply_rests_until <= now;
    world.run(at, true, |running, dice| {
        // The other threads go on between the round's steps and its write.
        let turns = if dice.one_in(2) { 0 } else { dice.within(1, MOST_TURNS_IN_A_ROUND) };
        let applier = dice.place(running.apply.len());
        let mut order = dice.number();
        let is_applier_free = may_apply && running.apply[applier].free_at <= now;
        let meanwhile = |others: &mut Bystanders<'_>| {
            for _ in 0..turns {
                order >>= 1;
                if is_applier_free && order.is_multiple_of(2) {
                    others.step_apply(applier, |_| Some(0));
                } else {
                    others.step_lifecycle();
                }
            }
        };
        running.stepper.step_raft_with_pause(poller, |length| pick(shuffles, dice, length), meanwhile);
        let turn = &mut running.raft[poller];
        turn.is_planned = false;
        turn.free_at = now + running.life.cell.passed();
    })
}

pub(crate) fn apply_round(world: &mut World, at: usize, poller: usize) -> Result<(), Wrong> {
    let shuffles = world.shape.shuffles;
    let preempts = world.shape.preempts_apply;
    let now = world.now;
    world.run(at, true, |running, dice| {
        running.stepper.step_apply(poller, |length| pick(shuffles, dice, length));
        let away = if preempts && dice.one_in(4) { dice.millis(5, 40) } else { Duration::ZERO };
        let turn = &mut running.apply[poller];
        turn.is_planned = false;
        turn.free_at = now + running.life.cell.passed() + away;
    })
}

pub(crate) fn take_rounds(world: &mut World, at: usize, life: u64, writer: usize) -> Result<(), Wrong> {
    let mut took = false;
    world.run(at, true, |running, _| {
        took = running.stepper.take_rounds(writer);
        running.writers[writer].is_planned = took;
    })?;
    if took {
        let wait = world.nodes[at].cell.draw_sync();
        if let Some(running) = world.nodes[at].running_mut() {
            running.written_at = running.written_at.max(world.now + wait);
        }
        world.plan_due(wait, at, life, Due::WriteRounds(writer));
    }
    Ok(())
}

pub(crate) fn upkeep(world: &mut World, at: usize) -> Result<(), Wrong> {
    let node = &world.nodes[at];
    for (region, _) in node.disk.peek_diverged() {
        world.recorder.observe(node.store, Event::Diverged { region });
    }
    world.run(at, true, |running, _| {
        running.stepper.run_upkeep();
        running.upkeeps += 1;
        let metrics = &running.metrics;
        let queued = metrics.queue_length[Queue::RaftMailbox].get() + metrics.queue_length[Queue::ApplyMailbox].get();
        let cached_bytes = metrics.entry_cache_bytes.get() as u64;
        running.life.observe(|| Event::Worked { queued: queued as usize, cached_bytes });
    })
}

/// Serves some of the reads that wait.
pub(crate) fn serve_reads(world: &mut World, at: usize) -> Result<(), Wrong> {
    let now = world.now;
    world.run(at, true, |running, dice| {
        while running.stepper.step_reads() && !dice.one_in(8) {}
        running.reads.is_planned = false;
        running.reads.free_at = now + running.life.cell.passed();
    })
}

pub(crate) fn lifecycle_step(world: &mut World, at: usize) -> Result<(), Wrong> {
    let now = world.now;
    world.run(at, true, |running, dice| {
        let stepped = running.stepper.step_lifecycle();
        running.lifecycle.is_planned = false;
        running.lifecycle.free_at = now + running.life.cell.passed() + pause(stepped, dice);
    })
}

pub(crate) fn snapshots_step(world: &mut World, at: usize) -> Result<(), Wrong> {
    let now = world.now;
    world.run(at, true, |running, dice| {
        let stepped = running.stepper.step_snapshots();
        running.snapshots.is_planned = false;
        running.snapshots.free_at = now + running.life.cell.passed() + pause(stepped, dice);
    })
}

/// A store checks the regions that it leads for splits. No region splits at peace, or beyond a bound on their number.
pub(crate) fn check_splits(world: &mut World, at: usize, life: u64) -> Result<(), Wrong> {
    world.plan_by_own_clock(world.shape.store.split.check_interval, at, life, Due::SplitCheck);
    if world.moves_are_over || world.has_all_regions() {
        return Ok(());
    }
    world.run(at, true, |running, _| running.stepper.run_split_check())
}

/// One tick of a store's own clock.
pub(crate) fn tick(world: &mut World, at: usize, life: u64) -> Result<(), Wrong> {
    let now = world.now;
    world.recorder.note(at as u64 + 1, TICKS, &[]);
    world.plan_by_own_clock(world.shape.store.tick, at, life, Due::Tick);
    world.nodes[at].correct_lone_clock();
    let mut awake = 0;
    world.run(at, true, |running, _| {
        for (poller, turn) in running.raft.iter().enumerate() {
            running.stepper.set_raft_busy(poller, turn.free_at > now);
        }
        let had_work = running.stepper.has_raft_work();
        running.stepper.tick();
        // The system region gets each tick (C1).
        let has_woken = !had_work && running.stepper.has_raft_work() && !running.has_system_peer();
        running.life.observe(|| Event::Ticked);
        awake = running.awake_regions() + u64::from(has_woken);
    })?;
    world.stirs += if at == world.home() { 0 } else { awake };
    Ok(())
}

/// How long a worker that steps rests between two steps; longer when there was nothing that it could do.
fn pause(stepped: bool, dice: &mut crate::chance::Dice) -> Duration {
    if stepped { dice.micros(5, 1500) } else { dice.millis(2, 20) }
}

/// The region that a poller takes next: the first one, or any, and now and then none.
fn pick(shuffles: bool, dice: &mut crate::chance::Dice, length: usize) -> Option<usize> {
    match shuffles {
        false => Some(0),
        true if dice.one_in(20) => None,
        true => Some(dice.place(length)),
    }
}
