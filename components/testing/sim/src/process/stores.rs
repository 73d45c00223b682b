//! How nodes start, work and end.

use std::sync::Arc;
use std::time::Duration;

use engine::StoreIdent;
use observe::metrics::store::Queue;
use proto::metapb;
use store::{Bystanders, SplitConfig, StoreError};
use types::{ClusterKind, RegionDescriptor};

use crate::node::cell::{crash_disk, is_disk_trouble};
use crate::node::engines;
use crate::node::guests::Host;
use crate::node::{Joining, Loss, Part, Process};
use crate::observation::{DiskContent, Event};
use crate::setup::shape::CLUSTER;
use crate::simulation::{Due, Happening, Simulation, Wrong};

/// Most steps of apply and of the lifecycle within one round of raft.
const MOST_TURNS_IN_A_ROUND: u64 = 4;

impl Simulation {
    /// The operator starts a node some time after now.
    pub(crate) fn plan_start(&mut self, after: Duration, at: usize) {
        if !std::mem::replace(&mut self.nodes[at].is_starting, true) {
            self.plan(after, Happening::Start(at));
        }
    }

    /// Starts a node's process.
    pub(crate) fn start(&mut self, at: usize) -> Result<(), Wrong> {
        let now = self.now;
        let node = &mut self.nodes[at];
        node.is_starting = false;
        let is_lost = matches!(node.loss, Some(Loss::Damaged | Loss::Scrapped));
        if !node.is_down() || is_lost || node.is_away || !node.is_in_service {
            return Ok(());
        }
        node.show(now);
        let life = node.cell.begin_life();
        self.recorder.tell(at as u64 + 1, "start", format!("life {}", life.number));
        node.cell.begin_event(Duration::ZERO, true);
        let opened = engines::open(&node.disk, &life).and_then(|engines| {
            let content = Arc::new(DiskContent::of(&node.disk));
            life.observe(|| Event::Opened { content });
            let ident = engines.log.ident()?;
            Ok((engines, ident))
        });
        match opened {
            Err(error) => self.refused(at, &error.into()),
            Ok((engines, _)) if self.static_cluster.is_some() => self.open_member(at, life, engines),
            Ok((engines, ident)) => {
                let bootstrapped = ident.is_some();
                let ident = ident.or(self.nodes[at].intent);
                let ident = ident.unwrap_or_else(|| self.fresh_ident(at));
                let joining = Joining { life, engines, ident, join: None, bootstrapped };
                self.nodes[at].process = Process::Joining(Box::new(joining));
                self.begin(at)
            }
        }
    }

    /// The ident that a node with an empty disk takes.
    fn fresh_ident(&mut self, at: usize) -> StoreIdent {
        let instance = self.nodes[at].draw_instance();
        let kind = if self.nodes[at].part == Part::Store { self.shape.kind } else { ClusterKind::Raw };
        StoreIdent { cluster: CLUSTER, store: self.nodes[at].store, instance, kind }
    }

    fn begin(&mut self, at: usize) -> Result<(), Wrong> {
        match (self.nodes[at].part, self.nodes[at].loss) {
            (Part::Store, None | Some(Loss::Failed)) => {
                if self.hosting.is_on() {
                    self.start_hosted(at)?;
                }
                self.begin_join(at)
            }
            // The operator has emptied the disk, and bootstraps it again without the coordinator.
            (Part::Store, Some(_)) => {
                let regions = self.nodes[at].birth_regions.clone();
                self.bootstrap_and_open(at, &regions)
            }
            (Part::Coordinator, _) => self.bootstrap_and_open(at, &Self::home_regions()),
        }
    }

    /// False when the process did not survive it.
    pub(crate) fn write_bootstrap(
        &mut self,
        at: usize,
        ident: StoreIdent,
        regions: &[RegionDescriptor],
    ) -> Result<bool, Wrong> {
        let now = self.now;
        let node = &mut self.nodes[at];
        node.show(now);
        node.cell.begin_event(Duration::ZERO, true);
        let Process::Joining(joining) = &mut node.process else { return Ok(false) };
        if let Err(error) = store::bootstrap(&joining.engines, ident, regions) {
            self.refused(at, &error)?;
            return Ok(false);
        }
        (joining.ident, joining.bootstrapped) = (ident, true);
        joining.life.observe(|| Event::Bootstrapped { ident });
        self.take_up(at)?;
        Ok(matches!(self.nodes[at].process, Process::Joining(_)))
    }

    /// Opens a store that asks no coordinator; bootstraps it first, if necessary.
    fn bootstrap_and_open(&mut self, at: usize, regions: &[RegionDescriptor]) -> Result<(), Wrong> {
        let Process::Joining(joining) = &self.nodes[at].process else { return Ok(()) };
        if !joining.bootstrapped && !self.write_bootstrap(at, joining.ident, regions)? {
            return Ok(());
        }
        self.open_store(at, None)
    }

    /// Opens a bootstrapped store. `unregistered` describes one whose start has not reached the coordinator.
    pub(crate) fn open_store(&mut self, at: usize, unregistered: Option<metapb::Store>) -> Result<(), Wrong> {
        let coordinator = (self.nodes[at].part == Part::Coordinator).then(|| self.shape.coordinator_config());
        let (now, config) = (self.now, self.shape.store.clone());
        let node = &mut self.nodes[at];
        node.show(now);
        node.cell.begin_event(Duration::ZERO, true);
        let Process::Joining(joining) = std::mem::replace(&mut node.process, Process::Down) else { return Ok(()) };
        let Joining { life, engines, .. } = *joining;
        match node.open(engines, &life, config, coordinator) {
            Err(error) => self.refused(at, &error),
            Ok(running) => {
                if node.part == Part::Store {
                    self.guests.moved_in(Host::of(&running));
                }
                node.process = Process::Running(Box::new(running));
                self.take_up(at)?;
                self.begin_work(at);
                if self.nodes[at].part == Part::Store { self.start_agent(at, unregistered) } else { Ok(()) }
            }
        }
    }

    /// Starts a process's own clocks.
    pub(crate) fn begin_work(&mut self, at: usize) {
        let Some(running) = self.nodes[at].running() else { return };
        let life = running.life.number;
        let (tick, upkeep) = (self.shape.store.tick, self.shape.store.upkeep_interval);
        let mut first = |interval: Duration| self.dice.micros(0, interval.as_micros() as u64);
        let (tick, upkeep) = (first(tick), first(upkeep));
        self.plan_by_own_clock(tick, at, life, Due::Tick);
        self.plan_by_own_clock(upkeep, at, life, Due::Upkeep);
        if self.nodes[at].part == Part::Coordinator {
            self.plan_by_own_clock(placement::TICK, at, life, Due::Schedule);
        }
        if self.nodes[at].part == Part::Store && self.shape.store.split != SplitConfig::default().never() {
            self.plan_by_own_clock(self.shape.store.split.check_interval, at, life, Due::SplitCheck);
        }
    }

    /// A store would not open.
    pub(crate) fn refused(&mut self, at: usize, error: &StoreError) -> Result<(), Wrong> {
        let node = &mut self.nodes[at];
        if node.cell.take_crash().is_some() {
            self.ended(at);
            return Ok(());
        }
        node.tasks = None;
        let damaged = node.loss == Some(Loss::Damaged);
        let troubled = node.cell.has_faults() && is_disk_trouble(error);
        let expected = damaged || troubled;
        let words = error.to_string();
        self.recorder.tell(at as u64 + 1, "refused", words.clone());
        let (store, event) = (node.store, Event::RefusedToOpen { error: words.clone(), expected });
        self.recorder.observe(store, event);
        if !expected {
            self.look()?;
            return Err(format!("store {store} refuses to open: {words}"));
        }
        if damaged {
            node.cell.end_life();
            node.process = Process::Down;
        } else {
            self.kill(at, false);
        }
        Ok(())
    }

    /// Whether a process is still there after what it did.
    pub(crate) fn take_up_end(&mut self, at: usize) -> Result<(), Wrong> {
        let node = &mut self.nodes[at];
        let failed = node.cell.take_failure();
        if node.cell.take_crash().is_some() {
            self.ended(at);
        } else if let Some(failed) = failed {
            if failed.is_banned && node.loss == Some(Loss::Failed) {
                // The file `BANNED` keeps it from starting.
                node.is_away = true;
            } else if !failed.is_explained {
                let store = node.store;
                self.look()?;
                return Err(format!("store {store} failed: {}", failed.error));
            }
            self.kill(at, false);
        }
        Ok(())
    }

    /// Ends a process without warning.
    pub(crate) fn kill(&mut self, at: usize, machine: bool) {
        let node = &mut self.nodes[at];
        if node.is_down() {
            return;
        }
        let point = crash_disk(&node.disk, machine, &mut node.dice);
        self.recorder.tell(at as u64 + 1, "crash", format!("{point:?}"));
        self.recorder.observe(self.nodes[at].store, Event::Crashed { disk: Some(point) });
        self.ended(at);
    }

    fn move_out(&mut self, at: usize) {
        if self.nodes[at].part == Part::Store {
            self.guests.moved_out(self.nodes[at].store);
        }
    }

    /// A process is gone and its disk has fallen back: clears up, and lets the operator start it again.
    fn ended(&mut self, at: usize) {
        self.move_out(at);
        let node = &mut self.nodes[at];
        node.cell.end_life();
        (node.tasks, node.process) = (None, Process::Down);
        node.calls.clear();
        let after = node.dice.millis(5, 3000);
        self.plan_start(after, at);
    }

    /// Stops a process in order.
    pub(crate) fn stop(&mut self, at: usize) -> Result<(), Wrong> {
        let now = self.now;
        let node = &mut self.nodes[at];
        if node.running().is_none() || node.is_paused(now) {
            return Ok(());
        }
        let Process::Running(running) = std::mem::replace(&mut node.process, Process::Down) else { return Ok(()) };
        // No guest and no agent may hold the store while it stops.
        self.move_out(at);
        let node = &mut self.nodes[at];
        node.show(now);
        node.cell.begin_event(Duration::ZERO, true);
        drop((running.server, running.agent, running.hosted, node.tasks.take()));
        let stopped = running.stepper.stop();
        drop(running.single);
        let (store, crashed) = (node.store, node.cell.take_crash().is_some());
        if crashed {
            self.ended(at);
            return Ok(());
        }
        let failed = node.cell.take_failure();
        let explained =
            failed.as_ref().is_none_or(|failed| failed.is_explained) && (stopped.is_ok() || node.cell.has_faults());
        if !explained {
            self.look()?;
            return Err(format!("store {store} failed while it stopped: {failed:?} {stopped:?}"));
        }
        if stopped.is_err() || failed.is_some() {
            let point = crash_disk(&node.disk, false, &mut node.dice);
            self.recorder.observe(store, Event::Crashed { disk: Some(point) });
        } else {
            self.recorder.observe(store, Event::Stopped);
        }
        self.recorder.tell(at as u64 + 1, "stopped", format!("{stopped:?}"));
        self.ended(at);
        Ok(())
    }

    pub(crate) fn raft_round(&mut self, at: usize, poller: usize) -> Result<(), Wrong> {
        let (shuffles, now) = (self.shape.shuffles, self.now);
        let may_apply = self.nodes[at].apply_rests_until <= now;
        self.run(at, true, |running, dice| {
            // The other threads go on between the round's steps and its write.
            let turns = if dice.one_in(2) { 0 } else { dice.within(1, MOST_TURNS_IN_A_ROUND) };
            let (applier, mut order) = (dice.place(running.apply.len()), dice.number());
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

    pub(crate) fn apply_round(&mut self, at: usize, poller: usize) -> Result<(), Wrong> {
        let (shuffles, preempts, now) = (self.shape.shuffles, self.shape.preempts_apply, self.now);
        self.run(at, true, |running, dice| {
            running.stepper.step_apply(poller, |length| pick(shuffles, dice, length));
            let away = if preempts && dice.one_in(4) { dice.millis(5, 40) } else { Duration::ZERO };
            let turn = &mut running.apply[poller];
            turn.is_planned = false;
            turn.free_at = now + running.life.cell.passed() + away;
        })
    }

    pub(crate) fn take_rounds(&mut self, at: usize, life: u64) -> Result<(), Wrong> {
        let mut took = false;
        self.run(at, true, |running, _| {
            took = running.stepper.take_rounds();
            running.writer.is_planned = took;
        })?;
        if took {
            let (wait, now) = (self.nodes[at].cell.draw_sync(), self.now);
            self.nodes[at].running_mut().into_iter().for_each(|running| running.written_at = now + wait);
            self.plan_due(wait, at, life, Due::WriteRounds);
        }
        Ok(())
    }

    pub(crate) fn upkeep(&mut self, at: usize) -> Result<(), Wrong> {
        self.run(at, true, |running, _| {
            running.stepper.run_upkeep();
            running.upkeeps += 1;
            let metrics = &running.metrics;
            let queued =
                metrics.queue_length[Queue::RaftMailbox].get() + metrics.queue_length[Queue::ApplyMailbox].get();
            let cached_bytes = metrics.entry_cache_bytes.get() as u64;
            running.life.observe(|| Event::Worked { queued: queued as usize, cached_bytes });
        })
    }

    /// Serves some of the reads that wait.
    pub(crate) fn serve_reads(&mut self, at: usize) -> Result<(), Wrong> {
        let now = self.now;
        self.run(at, true, |running, dice| {
            while running.stepper.step_reads() && !dice.one_in(8) {}
            running.reads.is_planned = false;
            running.reads.free_at = now + running.life.cell.passed();
        })
    }

    pub(crate) fn lifecycle_step(&mut self, at: usize) -> Result<(), Wrong> {
        let now = self.now;
        self.run(at, true, |running, dice| {
            let stepped = running.stepper.step_lifecycle();
            running.lifecycle.is_planned = false;
            running.lifecycle.free_at = now + running.life.cell.passed() + pause(stepped, dice);
        })
    }

    pub(crate) fn snapshots_step(&mut self, at: usize) -> Result<(), Wrong> {
        let now = self.now;
        self.run(at, true, |running, dice| {
            let stepped = running.stepper.step_snapshots();
            running.snapshots.is_planned = false;
            running.snapshots.free_at = now + running.life.cell.passed() + pause(stepped, dice);
        })
    }

    /// A store checks the regions that it leads for splits. No region splits at peace, or beyond a bound on their number.
    pub(crate) fn check_splits(&mut self, at: usize, life: u64) -> Result<(), Wrong> {
        self.plan_by_own_clock(self.shape.store.split.check_interval, at, life, Due::SplitCheck);
        if self.moves.are_over || self.has_all_regions() {
            return Ok(());
        }
        self.run(at, true, |running, _| running.stepper.run_split_check())
    }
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
