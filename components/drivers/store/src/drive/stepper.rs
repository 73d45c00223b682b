//! Runs a store on the calling thread, one round at a time.

use std::sync::Arc;

use runtime::system::Handler;
use types::Instant;

use super::Store;
use crate::env::StoreState;
use crate::error::StoreError;
use crate::handle::StoreHandle;
use crate::lifecycle::LifecycleWorker;
use crate::parts::StoreParts;
use crate::peer::{RaftActor, RaftMessage};
use crate::pollers::{ApplyPoller, LogWriter, RaftPoller, RoundWriter};
use crate::repair::Scrubber;
use crate::snapshots::SnapshotWorker;
use crate::split::SplitChecker;
use crate::upkeep::Upkeep;

impl Store {
    /// Drives the store on the calling thread, with as many pollers as are configured.
    ///
    /// # Errors
    /// The state engine's.
    pub fn into_stepper(self) -> Result<Stepper, StoreError> {
        let parts = self.parts;
        let (log, writers) = LogWriter::new(&parts);
        Ok(Stepper {
            raft: RaftPoller::all(&parts, log),
            apply: ApplyPoller::all(&parts)?,
            writers,
            upkeep: Upkeep::new(&parts),
            scrubber: Scrubber::new(&parts.repair),
            lifecycle: LifecycleWorker::new(&parts.lifecycle)?,
            snapshots: SnapshotWorker::new(&parts.snapshots),
            split_checker: SplitChecker::new(&parts),
            parts,
        })
    }
}

/// A store that runs on the calling thread, one round at a time: for tests, the simulator, and programs without
/// threads.
///
/// [`step`](Self::step) does some work of each part in turn. A caller that wants to choose the order, like a scheduler
/// of threads, can step each poller and each log writer separately. [`RunningStore`](crate::RunningStore) has a thread
/// for each of them.
pub struct Stepper {
    raft: Vec<RaftPoller>,
    apply: Vec<ApplyPoller>,
    /// Empty where the raft pollers write the log.
    writers: Vec<RoundWriter>,
    upkeep: Upkeep,
    scrubber: Scrubber,
    lifecycle: LifecycleWorker,
    snapshots: SnapshotWorker,
    split_checker: SplitChecker,
    /// Last, so that the parts end in the same order with and without threads: after all workers.
    parts: Arc<StoreParts>,
}

impl Stepper {
    /// The handle for requests to the store.
    pub fn handle(&self) -> StoreHandle {
        StoreHandle::new(Arc::clone(&self.parts))
    }

    /// Lets one tick pass. The regions' work waits for [`step`](Self::step), and a region gets no further tick before
    /// that. Leases are safe only if two ticks are at least `StoreConfig::tick` apart by the store's clock.
    pub fn tick(&mut self) {
        self.parts.liveness.tick();
        self.parts.layers.tick();
        self.parts.passes.tick();
        self.parts.notices.tick();
    }

    /// Says whether a raft poller is still in its last round. For drivers whose rounds return at once and take virtual
    /// time.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn set_raft_busy(&self, poller: usize, is_busy: bool) {
        self.raft[poller].set_busy(is_busy);
    }

    /// One round of each raft poller, of each log writer and of each apply poller, and a job of each other part. False
    /// when there was nothing to do.
    pub fn step(&mut self) -> bool {
        let mut stepped = false;
        for poller in 0..self.raft.len() {
            stepped |= self.step_raft(poller, |_| Some(0));
        }
        stepped |= self.step_log_writer();
        for poller in 0..self.apply.len() {
            stepped |= self.step_apply(poller, |_| Some(0));
        }
        stepped |= self.step_reads();
        stepped |= self.step_lifecycle();
        stepped |= self.step_snapshots();
        stepped
    }

    /// How many reads wait for a worker.
    pub fn waiting_reads(&self) -> usize {
        self.parts.reads.waiting()
    }

    /// Serves one read that its region has confirmed. False when there was none.
    pub fn step_reads(&mut self) -> bool {
        if !self.parts.env.status.is_running() {
            return false;
        }
        self.parts.reads.step(|error| self.parts.supervisor.fail(error))
    }

    /// Whether anything waits for the lifecycle's queue or is on its way through it. It may have to wait for a flush
    /// fence, see [`lifecycle_due`](Self::lifecycle_due), or for another poller.
    pub fn has_lifecycle_work(&self) -> bool {
        self.lifecycle.has_work()
    }

    /// When a step of the lifecycle has something to do although nothing new came to it: a flush fence.
    pub fn lifecycle_due(&self) -> Option<Instant> {
        self.lifecycle.due()
    }

    /// One durable step of creating a peer, removing one, or installing a snapshot. False when there was nothing to do.
    pub fn step_lifecycle(&mut self) -> bool {
        self.bystanders().step_lifecycle()
    }

    /// Whether snapshots are to be built or regions to be hashed.
    pub fn has_snapshot_work(&self) -> bool {
        self.snapshots.has_work()
    }

    /// One bounded step of building snapshots and hashing regions. False when there was nothing to do.
    pub fn step_snapshots(&mut self) -> bool {
        self.parts.supervisor.guard(|| self.snapshots.step()) == Some(true)
    }

    /// Steps until there is nothing to do.
    pub fn run_until_idle(&mut self) {
        while self.step() {}
    }

    /// How many raft pollers there are.
    pub fn raft_pollers(&self) -> usize {
        self.raft.len()
    }

    /// How many apply pollers there are.
    pub fn apply_pollers(&self) -> usize {
        self.apply.len()
    }

    /// How many log writers there are. None where the raft pollers write the log themselves.
    pub fn log_writers(&self) -> usize {
        self.writers.len()
    }

    /// Whether a round of raft would do anything.
    pub fn has_raft_work(&self) -> bool {
        self.parts.router.raft().queued() > 0
    }

    /// Whether a round of apply would do anything.
    pub fn has_apply_work(&self) -> bool {
        self.parts.router.apply().queued() > 0 || self.apply.iter().any(ApplyPoller::is_halfway)
    }

    /// Whether an idle log writer would take rounds. Never where the raft pollers write the log themselves.
    pub fn has_log_work(&self) -> bool {
        self.writers.first().is_some_and(RoundWriter::has_work)
    }

    /// One round of a raft poller, with the regions that `pick` chooses: see `System::poll_picking`. False when it had
    /// nothing to do.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn step_raft(&mut self, poller: usize, pick: impl FnMut(usize) -> Option<usize>) -> bool {
        self.parts.router.raft().poll_picking(&mut self.raft[poller], pick)
    }

    /// The same round with a pause between its steps and its write, as a thread has during its fsync. The regions have
    /// announced their changes by then, and `meanwhile` may step the parts that have their own threads.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn step_raft_with_pause(
        &mut self,
        poller: usize,
        pick: impl FnMut(usize) -> Option<usize>,
        mut meanwhile: impl FnMut(&mut Bystanders<'_>),
    ) -> bool {
        let Self { parts, raft, apply, lifecycle, .. } = self;
        let pause = || {
            // A leader's appends leave before the write.
            parts.env.outbox.flush();
            meanwhile(&mut Bystanders { parts, apply, lifecycle });
        };
        parts.router.raft().poll_picking(&mut Pausing { poller: &mut raft[poller], pause }, pick)
    }

    /// One round of an apply poller, with the regions that `pick` chooses. False when it had nothing to do.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn step_apply(&mut self, poller: usize, pick: impl FnMut(usize) -> Option<usize>) -> bool {
        self.bystanders().step_apply(poller, pick)
    }

    /// Lets a region take only half of its messages at a time. The others come in a later pass or round, as if another
    /// thread had sent them meanwhile.
    pub fn halve_raft_inboxes(&mut self) {
        self.raft.iter_mut().for_each(RaftPoller::halve_inboxes);
    }

    /// Makes two steps of each round of apply: the write, and then the answers and reports. Readers see the data
    /// between the two, as they do beside a thread. Has no effect with several apply pollers, whose reports could
    /// overtake each other.
    pub fn halve_apply_rounds(&mut self) {
        if let [poller] = &mut self.apply[..] {
            poller.stop_halfway();
        }
    }

    /// A log writer takes rounds that wait. What comes later waits for another turn, and a store that is dropped before
    /// [`write_rounds`](Self::write_rounds) has never written them. False when the writer has nothing to write.
    ///
    /// # Panics
    /// When there is no such writer.
    pub fn take_rounds(&mut self, writer: usize) -> bool {
        self.writers[writer].take()
    }

    /// A log writer writes the rounds that it took, and tells the regions.
    ///
    /// # Panics
    /// When there is no such writer.
    pub fn write_rounds(&mut self, writer: usize) {
        self.writers[writer].write();
    }

    /// Each log writer takes rounds and writes them. False when there were none.
    pub fn step_log_writer(&mut self) -> bool {
        let mut took = false;
        for writer in &mut self.writers {
            took |= writer.take();
            writer.write();
        }
        took
    }

    /// Checks the flush watermark, and deletes what it has passed. Before that, scrubs the files that are due.
    pub fn run_upkeep(&mut self) {
        self.parts.supervisor.guard(|| {
            self.scrubber.run();
            self.upkeep.run()
        });
    }

    /// Checks the regions that the store leads, and begins the splits that are due.
    pub fn run_split_check(&mut self) {
        self.parts.supervisor.guard(|| self.split_checker.run());
    }

    /// Makes everything that is applied durable, and deletes what that allows to be deleted.
    pub fn flush(&mut self) {
        self.parts.supervisor.guard(|| self.upkeep.flush_and_clean());
    }

    /// Stops the store in order: does what is queued, and makes what is applied durable. Leaders are not handed over.
    ///
    /// # Errors
    /// When the last flush fails. Nothing acknowledged is lost by that.
    pub fn stop(mut self) -> Result<(), StoreError> {
        if !self.parts.env.status.is_running() {
            return Ok(());
        }
        self.parts.env.status.set(StoreState::Stopping);
        self.run_until_idle();
        if !self.parts.env.status.is_running() {
            return Ok(());
        }
        let flushed = self.parts.env.engines.state.flush();
        self.parts.env.status.set(StoreState::Stopped);
        Ok(flushed?)
    }

    fn bystanders(&mut self) -> Bystanders<'_> {
        Bystanders { parts: &self.parts, apply: &mut self.apply, lifecycle: &mut self.lifecycle }
    }
}

/// The parts of a [`Stepper`] that can work while a raft poller is in a round.
pub struct Bystanders<'a> {
    parts: &'a StoreParts,
    apply: &'a mut [ApplyPoller],
    lifecycle: &'a mut LifecycleWorker,
}

impl Bystanders<'_> {
    /// See [`Stepper::step_apply`].
    pub fn step_apply(&mut self, poller: usize, pick: impl FnMut(usize) -> Option<usize>) -> bool {
        let poller = &mut self.apply[poller];
        if poller.report_rest() {
            return true;
        }
        self.parts.router.apply().poll_picking(poller, pick)
    }

    /// See [`Stepper::step_lifecycle`].
    pub fn step_lifecycle(&mut self) -> bool {
        self.parts.supervisor.guard(|| self.lifecycle.step()) == Some(true)
    }
}

/// A raft poller that pauses before it ends its round.
struct Pausing<'a, F> {
    poller: &'a mut RaftPoller,
    pause: F,
}

impl<F: FnMut()> Handler<RaftActor> for Pausing<'_, F> {
    fn round_factor(&self) -> usize {
        self.poller.round_factor()
    }

    fn begin(&mut self) {
        self.poller.begin();
    }

    fn handle(&mut self, actor: &mut RaftActor, inbox: &mut Vec<RaftMessage>) {
        self.poller.handle(actor, inbox);
    }

    fn wants_more(&mut self) -> bool {
        self.poller.wants_more()
    }

    fn end(&mut self, actors: &mut [Box<RaftActor>]) {
        (self.pause)();
        Handler::end(self.poller, actors);
    }
}
