//! Runs a store on threads: pollers, log writers, read workers, the ticker, upkeep, the scrubber and the split checker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, after, bounded, never, select, unbounded};
use region::{RegionStatus, Role};
use runtime::pool::Pool;
use runtime::spawn::{Spawner, Thread};
use slog::{info, warn};
use types::{PeerId, RegionId, Responder, StoreId};

use super::Store;
use crate::env::{RegionView, StoreState, catch};
use crate::error::StoreError;
use crate::handle::StoreHandle;
use crate::lifecycle::LifecycleWorker;
use crate::parts::{StoreParts, Supervisor};
use crate::peer::{ApplyActor, RaftActor};
use crate::pollers::{ApplyPoller, LogWriter, RaftPoller};
use crate::repair::Scrubber;
use crate::snapshots::SnapshotWorker;
use crate::split::SplitChecker;
use crate::upkeep::Upkeep;

/// How long a stopping store waits before it checks again whether everything is executed.
const DRAIN_PAUSE: Duration = Duration::from_millis(5);

/// How far a graceful stop is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopProgress {
    /// Handing leaders over: so many are left.
    Leaders(usize),
    /// Executing what is committed.
    Draining,
    /// Making the state engine durable, so that the next start has nothing to replay.
    Flushing,
    /// Done.
    Stopped,
}

/// A store that runs on threads of its own. Stop it with [`stop`](Self::stop); dropping it stops it as a crash would,
/// which loses nothing that was acknowledged.
pub struct RunningStore {
    parts: Arc<StoreParts>,
    raft: Option<Pool<RaftActor>>,
    apply: Option<Pool<ApplyActor>>,
    /// Dropping it ends the threads that wait for their next pass.
    stop: Option<Sender<()>>,
    others: Vec<Thread>,
}

impl Store {
    /// Starts the store's threads.
    ///
    /// # Errors
    /// When a thread cannot be started, or the state engine fails.
    pub fn start(self, spawner: &dyn Spawner) -> Result<RunningStore, StoreError> {
        let parts = self.parts;
        let store = parts.env.ident.store;
        let config = &parts.env.config;
        let (stop, stopped) = bounded(0);
        let mut others = Vec::new();
        let (log, writers) = LogWriter::new(&parts);
        for (number, writer) in writers.into_iter().enumerate() {
            others.push(spawn(spawner, &format!("log-{store}-{number}"), move || writer.run())?);
        }
        let raft =
            Pool::start(parts.router.raft(), RaftPoller::all(&parts, log), spawner).map_err(StoreError::Thread)?;
        let apply =
            Pool::start(parts.router.apply(), ApplyPoller::all(&parts)?, spawner).map_err(StoreError::Thread)?;
        for number in 0..config.reads.quick_threads.max(1) {
            let StoreParts { reads, supervisor, .. } = StoreParts::clone(&parts);
            let run = move || reads.run_quick(|error| supervisor.fail(error));
            others.push(spawn(spawner, &format!("read-{store}-{number}"), run)?);
        }
        for number in 0..config.reads.long_threads.max(1) {
            let StoreParts { reads, supervisor, .. } = StoreParts::clone(&parts);
            let run = move || reads.run_long(|error| supervisor.fail(error));
            others.push(spawn(spawner, &format!("scan-{store}-{number}"), run)?);
        }
        others.push(spawn_periodic(spawner, format!("tick-{store}"), config.tick, stopped.clone(), {
            let StoreParts { liveness, layers, passes, notices, supervisor, .. } = StoreParts::clone(&parts);
            let tick = move || {
                liveness.tick();
                layers.tick();
                passes.tick();
                notices.tick();
            };
            move || _ = supervisor.check(catch(&tick).map(Ok), RegionId(0))
        })?);
        others.push(spawn(spawner, &format!("lifecycle-{store}"), {
            let worker = LifecycleWorker::new(&parts.lifecycle)?;
            let supervisor = Arc::clone(&parts.supervisor);
            let stopped = stopped.clone();
            move || run_lifecycle(worker, &supervisor, &stopped)
        })?);
        others.push(spawn(spawner, &format!("snapshot-{store}"), {
            let worker = SnapshotWorker::new(&parts.snapshots);
            let supervisor = Arc::clone(&parts.supervisor);
            let discarded = worker.take_discards();
            let stopped = stopped.clone();
            move || run_snapshots(worker, &supervisor, &discarded, &stopped)
        })?);
        others.push(spawn_periodic(spawner, format!("upkeep-{store}"), config.upkeep_interval, stopped.clone(), {
            let mut upkeep = Upkeep::new(&parts);
            let supervisor = Arc::clone(&parts.supervisor);
            let state = Arc::clone(&parts.env.engines.state);
            move || supervisor.guard(|| upkeep.run()).unwrap_or_else(|| state.rest())
        })?);
        others.push(spawn_periodic(spawner, format!("scrub-{store}"), config.upkeep_interval, stopped.clone(), {
            let mut scrubber = Scrubber::new(&parts.repair);
            let supervisor = Arc::clone(&parts.supervisor);
            move || {
                supervisor.guard(|| {
                    scrubber.run();
                    Ok(())
                });
            }
        })?);
        others.push(spawn_periodic(spawner, format!("split-{store}"), config.split.check_interval, stopped, {
            let mut checker = SplitChecker::new(&parts);
            let supervisor = Arc::clone(&parts.supervisor);
            move || _ = supervisor.guard(|| checker.run())
        })?);
        Ok(RunningStore { parts, raft: Some(raft), apply: Some(apply), stop: Some(stop), others })
    }
}

/// How long the lifecycle waits at most before it tries a blocked operation again.
const LIFECYCLE_PAUSE: Duration = Duration::from_millis(10);

/// Works through the lifecycle's queue until the other end of `stopped` is dropped.
fn run_lifecycle(mut worker: LifecycleWorker, supervisor: &Supervisor, stopped: &Receiver<()>) {
    let tasks = worker.queue();
    loop {
        if supervisor.guard(|| worker.step()) != Some(true) {
            let pause = if worker.has_work() { after(LIFECYCLE_PAUSE) } else { never() };
            select! {
                recv(stopped) -> _ => return,
                recv(tasks) -> task => {
                    if let Ok(task) = task {
                        supervisor.guard(|| worker.take(task));
                    }
                }
                recv(pause) -> _ => {}
            }
        } else if stopped.try_recv().is_err_and(|error| error.is_disconnected()) {
            return;
        }
    }
}

/// How long the snapshot worker waits at the limit of outgoing snapshots, before it checks whether one has ended.
const SNAPSHOT_LIMIT_PAUSE: Duration = Duration::from_millis(100);

/// Builds snapshots, hashes regions and removes what is discarded until the other end of `stopped` is dropped.
fn run_snapshots(
    mut worker: SnapshotWorker,
    supervisor: &Supervisor,
    discarded: &Receiver<Box<dyn Send>>,
    stopped: &Receiver<()>,
) {
    let hashes = worker.hashes();
    loop {
        discarded.try_iter().for_each(drop);
        if supervisor.guard(|| worker.step()) != Some(true) {
            let (builds, pause) =
                worker.builds().map_or_else(|| (never(), after(SNAPSHOT_LIMIT_PAUSE)), |builds| (builds, never()));
            select! {
                recv(stopped) -> _ => return,
                recv(pause) -> _ => {}
                recv(discarded) -> what => drop(what),
                recv(builds) -> request => {
                    if let Ok(request) = request {
                        // First: the snapshot that this one replaces may be among them, and still count as in flight.
                        discarded.try_iter().for_each(drop);
                        supervisor.guard(|| {
                            worker.begin(request);
                            Ok(())
                        });
                    }
                }
                recv(hashes) -> job => {
                    if let Ok(job) = job {
                        supervisor.guard(|| worker.hash(job));
                    }
                }
            }
        } else if stopped.try_recv().is_err_and(|error| error.is_disconnected()) {
            return;
        }
    }
}

fn spawn(spawner: &dyn Spawner, name: &str, work: impl FnOnce() + Send + 'static) -> Result<Thread, StoreError> {
    spawner.spawn(name, Box::new(work)).map_err(StoreError::Thread)
}

/// Runs `work` each `interval` until the other end of `stopped` is dropped.
fn spawn_periodic(
    spawner: &dyn Spawner,
    name: String,
    interval: Duration,
    stopped: Receiver<()>,
    mut work: impl FnMut() + Send + 'static,
) -> Result<Thread, StoreError> {
    let run = move || {
        while stopped.recv_timeout(interval).is_err_and(|error| error.is_timeout()) {
            work();
        }
    };
    spawn(spawner, &name, run)
}

impl RunningStore {
    /// The handle for requests to the store.
    pub fn handle(&self) -> StoreHandle {
        StoreHandle::new(Arc::clone(&self.parts))
    }

    /// Stops the store: hands its leaders over, executes what is committed, makes it durable. Takes
    /// `StoreConfig::stop_timeout` and one flush at most.
    ///
    /// # Errors
    /// When the last flush fails. Nothing acknowledged is lost by that.
    pub fn stop(mut self, progress: &mut dyn FnMut(StopProgress)) -> Result<(), StoreError> {
        if self.parts.env.status.is_running() {
            self.parts.env.status.set(StoreState::Stopping);
            self.hand_leaders_over(progress);
        }
        progress(StopProgress::Draining);
        self.drain();
        self.join_pollers();
        // After the pollers have ended: the flush then covers every applied entry, and the next start replays nothing.
        progress(StopProgress::Flushing);
        let failed = self.parts.env.status.get() == StoreState::Failed;
        let result = if failed { Ok(()) } else { self.parts.env.engines.state.flush().map_err(StoreError::from) };
        if !failed {
            self.parts.env.status.set(StoreState::Stopped);
        }
        progress(StopProgress::Stopped);
        info!(self.parts.env.logger, "store stopped"; "flushed" => !failed && result.is_ok());
        result
    }

    /// Asks each region that is led here to be led elsewhere, again and again until none is left or the time is over.
    fn hand_leaders_over(&self, progress: &mut dyn FnMut(StopProgress)) {
        let clock = &self.parts.env.clock;
        let deadline = clock.now() + self.parts.env.config.stop_timeout;
        loop {
            let leaders = self.movable_leaders();
            progress(StopProgress::Leaders(leaders.len()));
            let left = deadline.since(clock.now());
            if leaders.is_empty() || left.is_zero() {
                return;
            }
            self.transfer_all(&leaders, left);
        }
    }

    /// The regions that are led here and have another member that could lead, with the best one.
    fn movable_leaders(&self) -> Vec<(RegionId, StoreId)> {
        let led = self.statuses(|view| view.role == Role::Leader);
        led.iter().filter_map(|status| Some((status.descriptor.id, best_transferee(status)?))).collect()
    }

    /// Waits until what is committed now is executed and answered, or the time is over.
    fn drain(&self) {
        let clock = &self.parts.env.clock;
        let deadline = clock.now() + self.parts.env.config.stop_timeout;
        let targets: BTreeMap<_, _> =
            self.statuses(|_| true).into_iter().map(|status| (status.descriptor.id, status.committed)).collect();
        let behind = |status: &RegionStatus| {
            targets.get(&status.descriptor.id).is_some_and(|target| status.apply_state.applied < *target)
        };
        while self.parts.env.status.is_running() && clock.now() < deadline && self.statuses(|_| true).iter().any(behind)
        {
            // Nothing is ever sent: a pause that starts nothing and can be seen for what it is.
            let _ = never::<()>().recv_timeout(DRAIN_PAUSE);
        }
    }

    /// The status of the chosen regions, as soon as all of them have answered.
    fn statuses(&self, choose: impl Fn(&RegionView) -> bool) -> Vec<RegionStatus> {
        let handle = self.handle();
        let (sender, statuses) = unbounded();
        for view in handle.all_regions().into_iter().filter(choose) {
            let sender = sender.clone();
            let inspector = Responder::new(move |status: Option<RegionStatus>| {
                // The receiver waits for every sender to be gone.
                let _ = sender.send(status);
            });
            handle.inspect(view.descriptor.id, inspector);
        }
        drop(sender);
        statuses.iter().flatten().collect()
    }

    fn transfer_all(&self, leaders: &[(RegionId, StoreId)], limit: Duration) {
        let handle = self.handle();
        let (sender, answers) = unbounded();
        for (region, transferee) in leaders {
            let sender = sender.clone();
            let responder = Responder::new(move |result| {
                // The receiver may have stopped waiting.
                let _ = sender.send(result);
            });
            handle.transfer_leader(*region, *transferee, responder);
        }
        drop(sender);
        for _ in leaders {
            match answers.recv_timeout(limit) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    warn!(self.parts.env.logger, "a leader was not handed over"; "reason" => %error);
                }
                Err(_) => return,
            }
        }
    }

    /// Ends the raft pollers first: what they committed is then executed before the apply pollers end.
    fn join_pollers(&mut self) {
        self.stop = None;
        let pools = [self.raft.take().map(Pool::stop), self.apply.take().map(Pool::stop)];
        self.parts.reads.stop();
        self.parts.layers.stop();
        self.parts.notices.stop();
        let mut has_panicked = false;
        for thread in self.others.drain(..) {
            has_panicked |= thread.join().is_err();
        }
        if has_panicked || pools.contains(&Some(false)) {
            warn!(self.parts.env.logger, "a thread of the store ended by a panic");
        }
    }
}

impl Drop for RunningStore {
    fn drop(&mut self) {
        if self.raft.is_some() {
            self.parts.env.status.set(StoreState::Stopped);
            self.join_pollers();
        }
    }
}

/// The member that answers and has most of the log; a learner cannot lead.
fn best_transferee(status: &RegionStatus) -> Option<StoreId> {
    let own: PeerId = status.peer.id;
    let able = status
        .members
        .iter()
        .filter(|member| member.active && member.peer.id != own && member.peer.role == types::PeerRole::Voter);
    able.max_by_key(|member| member.matched).map(|member| member.peer.store_id)
}
