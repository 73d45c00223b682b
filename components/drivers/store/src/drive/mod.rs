//! Opening a store, and driving it on one thread.

pub mod threads;

use std::sync::Arc;

use crossbeam_channel::bounded;
use engine::{Durability, LogBatch, LogOp, WriterId};
use region::Restored;
use runtime::system::{Handler, System, SystemConfig};
use slog::{info, o, warn};
use types::{Instant, RegionId, planted};

use crate::config::StoreConfig;
use crate::disk::instances::Instances;
use crate::disk::usage::DiskWatch;
use crate::env::panic::catch;
use crate::error::StoreError;
use crate::handle::{StoreHandle, StoreState};
use crate::lifecycle::start::NewPeer;
use crate::lifecycle::{Claims, Lifecycle, LifecycleWorker};
use crate::liveness::heartbeats::Liveness;
use crate::liveness::ticks::{Ticks, tick};
use crate::peer::unwritten::Unwritten;
use crate::pollers::apply::ApplyHandler;
use crate::pollers::log_writer::{LogWriter, RoundWriter};
use crate::pollers::raft::{RaftActor, RaftHandler, RaftMessage};
use crate::reads::Reads;
use crate::regions::table::RegionTable;
use crate::regions::totals::Totals;
use crate::restart::{read_round, recover, replay_targets};
use crate::shared::{Engines, Shared, Status, Surroundings};
use crate::snapshots::hashes::Hashes;
use crate::snapshots::{SnapshotWorker, Snapshots};
use crate::split::Splits;
use crate::split::checker::SplitChecker;
use crate::upkeep::{CleanUpQueue, Upkeep};

/// A store that was opened and does not run yet.
pub struct Store {
    shared: Arc<Shared>,
}

impl Store {
    /// Opens a bootstrapped store: reads both engines, checks that they fit each other, and restores every peer (D8).
    ///
    /// # Errors
    /// When the store is not bootstrapped, when an engine fails, or when the engines contradict each other.
    pub fn open(mut config: StoreConfig, engines: Engines, around: Surroundings) -> Result<Self, StoreError> {
        if let Some(warning) = config.fit_to_transport() {
            warn!(around.logger, "{}", warning);
        }
        let recovered = recover(&engines, &around.logger)?;
        fail_point!("open-recovered");
        let ident = recovered.ident;
        let next_snapshot = recovered.next_snapshot;
        let snapshots = Snapshots::new(config.snapshots, &engines, next_snapshot, &around.metrics.snapshots);
        let around = Surroundings { logger: around.logger.new(o!("store_id" => ident.store.0)), ..around };
        let instances = Instances::new(engines.log.instances()?);
        let system = SystemConfig {
            mailbox_capacity: config.mailbox_capacity,
            actors_per_round: config.regions_per_round,
            messages_per_round: config.messages_per_round,
        };
        let disk = DiskWatch::new(Arc::clone(&engines.disk), config.reserve, config.refuses_growth);
        let shared = Arc::new(Shared {
            ident,
            raft: System::new(format!("raft-{}", ident.store), system, around.metrics.raft_system.clone()),
            apply: System::new(format!("apply-{}", ident.store), system, around.metrics.apply_system.clone()),
            table: RegionTable::default(),
            ticks: Ticks::new(&config.region.capacities),
            beats: Liveness::new(&config, ident, around.clock.uptime()),
            delays: Default::default(),
            region_config: Arc::new(config.region.clone()),
            clean_up: CleanUpQueue::default(),
            status: Status::new(replay_targets(&recovered.peers), Arc::clone(&around.metrics)),
            splits: Splits::new(config.region.seed),
            instances,
            lifecycle: Lifecycle::new(Claims::new(recovered.claims).knowing(recovered.ends), &config.region.capacities),
            snapshots,
            disk,
            unwritten: Unwritten::new(config.max_unwritten_bytes, &around.metrics, around.logger.clone()),
            hashes: Hashes::default(),
            totals: Totals::default(),
            reads: Arc::new(Reads::new(&config.reads, &around.metrics)),
            config,
            engines,
            around,
        });
        // Before any region takes a write.
        shared.look_at_disk();
        delete_truncated(&shared, &recovered.peers)?;
        fail_point!("open-logs-deleted");
        for restored in recovered.peers {
            let peer = NewPeer::new(&shared, restored)?;
            if let Some(view) = peer.view.clone() {
                shared.table.insert(view);
            }
            peer.begin(&shared);
        }
        let count = shared.table.len();
        shared.around.metrics.regions.set(count as i64);
        info!(shared.around.logger, "store opened";
            "cluster_id" => ident.cluster.0, "instance" => format!("{:016x}", ident.instance.0),
            "regions" => count, "replaying" => shared.status.replaying());
        Ok(Self { shared })
    }

    /// What everyone else sees of the store.
    pub fn handle(&self) -> StoreHandle {
        StoreHandle::new(Arc::clone(&self.shared))
    }

    pub(crate) fn into_shared(self) -> Arc<Shared> {
        self.shared
    }

    /// Drives the store on the calling thread, with as many pollers as are configured.
    ///
    /// # Errors
    /// The state engine's.
    pub fn into_stepper(self) -> Result<Stepper, StoreError> {
        let shared = self.shared;
        let (queue, rounds) = bounded(shared.config.region.capacities.queued_rounds);
        let threaded = shared.config.log_writer_thread;
        let raft = (0..shared.config.raft_pollers.max(1)).map(|_| {
            let writer =
                if threaded { LogWriter::Queued(queue.clone()) } else { LogWriter::Inline(Arc::clone(&shared)) };
            RaftHandler::new(Arc::clone(&shared), writer)
        });
        let raft = raft.collect();
        let apply: Result<Vec<_>, _> =
            (0..shared.config.apply_pollers.max(1)).map(|number| apply_handler(&shared, number as u16)).collect();
        let writer = threaded.then(|| RoundWriter::new(Arc::clone(&shared), rounds));
        let lifecycle = LifecycleWorker::new(Arc::clone(&shared))?;
        let snapshots = SnapshotWorker::new(Arc::clone(&shared));
        let (upkeep, split_checker) = (Upkeep::new(), SplitChecker::default());
        Ok(Stepper { raft, apply: apply?, writer, upkeep, lifecycle, snapshots, split_checker, shared })
    }
}

/// Deletes what a compaction before the restart made unneeded: what S holds when it is opened is durable (D5).
fn delete_truncated(shared: &Shared, regions: &[Restored]) -> Result<(), StoreError> {
    let delete = |restored: &Restored| LogOp::DeleteTo {
        region: restored.descriptor.id,
        peer: restored.peer.id,
        end: restored.apply_state.truncated.next(),
    };
    let batch = LogBatch { ops: regions.iter().map(delete).collect() };
    if !batch.is_empty() {
        shared.engines.log.write(batch, Durability::Buffered)?;
    }
    Ok(())
}

pub(crate) fn apply_handler(shared: &Arc<Shared>, number: u16) -> Result<ApplyHandler, StoreError> {
    let shares = planted!("round-key-shared");
    let writer = WriterId::Apply(if shares { 0 } else { number });
    let written = read_round(&*shared.engines.state, writer)?;
    Ok(ApplyHandler::new(Arc::clone(shared), writer, written))
}

/// Does a step of a worker. The store fails by its error, or by its panic.
pub(crate) fn guarded(shared: &Shared, step: impl FnOnce() -> Result<bool, StoreError>) -> bool {
    match catch(step) {
        Ok(Ok(stepped)) => stepped,
        Ok(Err(error)) => {
            shared.fail(error);
            false
        }
        Err(cause) => {
            shared.fail(StoreError::Panic { region: RegionId(0), cause });
            false
        }
    }
}

/// A store that runs on the calling thread, one round at a time: for tests, the simulator, and programs without
/// threads.
///
/// [`step`](Self::step) does some work of each part in turn. A caller that wants to choose the order, like a scheduler
/// of threads, can step each poller and the log writer separately. [`RunningStore`](crate::RunningStore) has a thread
/// for each of them.
pub struct Stepper {
    shared: Arc<Shared>,
    raft: Vec<RaftHandler>,
    apply: Vec<ApplyHandler>,
    /// The log writer's end, where the log is not written by the raft pollers.
    writer: Option<RoundWriter>,
    upkeep: Upkeep,
    lifecycle: LifecycleWorker,
    snapshots: SnapshotWorker,
    split_checker: SplitChecker,
}

impl Stepper {
    /// What everyone else sees of the store.
    pub fn handle(&self) -> StoreHandle {
        StoreHandle::new(Arc::clone(&self.shared))
    }

    /// Lets one tick pass. The regions' work waits for [`step`](Self::step), and a region gets no further tick before that.
    /// Leases are safe only if two ticks are at least `StoreConfig::tick` apart by the store's clock.
    pub fn tick(&mut self) {
        tick(&self.shared);
    }

    /// Says whether a raft poller is still in its last round. For drivers whose rounds return at once and take virtual time.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn set_raft_busy(&self, poller: usize, is_busy: bool) {
        self.raft[poller].watched.set_busy(is_busy);
    }

    /// One round of each raft poller, of the log writer and of each apply poller, and a job of each other part. False when
    /// there was nothing to do.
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
        self.shared.reads.waiting()
    }

    /// Serves one read that its region has confirmed. False when there was none.
    pub fn step_reads(&mut self) -> bool {
        self.shared.is_running() && Reads::step(&self.shared)
    }

    /// Whether anything waits for the lifecycle's queue or is on its way through it. It may have to wait for a fence, see
    /// [`lifecycle_due`](Self::lifecycle_due), or for another poller.
    pub fn has_lifecycle_work(&self) -> bool {
        self.lifecycle.has_work()
    }

    /// When a step of the lifecycle has something to do although nothing new came to it: a fence.
    pub fn lifecycle_due(&self) -> Option<Instant> {
        self.lifecycle.due()
    }

    /// One durable step of births, removals and snapshots in place of what peers had. False when there was nothing to do.
    pub fn step_lifecycle(&mut self) -> bool {
        self.bystanders().step_lifecycle()
    }

    /// Whether snapshots are to be built or regions to be hashed.
    pub fn has_snapshot_work(&self) -> bool {
        self.snapshots.has_work()
    }

    /// One bounded step of building snapshots and hashing regions. False when there was nothing to do.
    pub fn step_snapshots(&mut self) -> bool {
        self.shared.is_running() && guarded(&self.shared, || self.snapshots.step())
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

    /// Whether a round of raft would do anything: regions wait, and the log writer has room for what they will write.
    pub fn has_raft_work(&self) -> bool {
        self.shared.raft.queued() > 0 && self.writer.as_ref().is_none_or(RoundWriter::has_room)
    }

    /// Whether a round of apply would do anything.
    pub fn has_apply_work(&self) -> bool {
        self.shared.apply.queued() > 0 || self.apply.iter().any(|poller| poller.unreported.is_some())
    }

    /// Whether rounds wait for the log writer. Never where the raft pollers write the log themselves.
    pub fn has_log_work(&self) -> bool {
        self.writer.as_ref().is_some_and(|writer| writer.waiting() > 0)
    }

    /// One round of a raft poller, with the regions that `pick` chooses: see `System::poll_picking`. False when it had
    /// nothing to do, or no room for what it would have written.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn step_raft(&mut self, poller: usize, pick: impl FnMut(usize) -> Option<usize>) -> bool {
        self.has_raft_work() && self.shared.raft.poll_picking(&mut self.raft[poller], pick)
    }

    /// The same round with a pause between its steps and its write, as a thread has during its fsync. The regions have announced
    /// their changes by then, and `meanwhile` may step the parts that have their own threads.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn step_raft_with_pause(
        &mut self,
        poller: usize,
        pick: impl FnMut(usize) -> Option<usize>,
        mut meanwhile: impl FnMut(&mut Bystanders<'_>),
    ) -> bool {
        if !self.has_raft_work() {
            return false;
        }
        let Self { shared, raft, apply, lifecycle, .. } = self;
        let pause = || {
            // A leader's appends leave before the write.
            shared.around.outbox.flush();
            meanwhile(&mut Bystanders { shared, apply, lifecycle });
        };
        shared.raft.poll_picking(&mut Pausing { poller: &mut raft[poller], pause }, pick)
    }

    /// One round of an apply poller, with the regions that `pick` chooses. False when it had nothing to do.
    ///
    /// # Panics
    /// When there is no such poller.
    pub fn step_apply(&mut self, poller: usize, pick: impl FnMut(usize) -> Option<usize>) -> bool {
        self.bystanders().step_apply(poller, pick)
    }

    /// Lets a region take only half of its messages at a time. The others come in a later pass or round, as if another thread had
    /// sent them meanwhile.
    pub fn halve_raft_inboxes(&mut self) {
        self.raft.iter_mut().for_each(|poller| poller.halves_inboxes = true);
    }

    /// Makes two steps of each round of apply: the write, and then the answers and reports. Readers see the data between the
    /// two, as they do beside a thread. Has no effect with several apply pollers, whose reports could overtake each other.
    pub fn halve_apply_rounds(&mut self) {
        if let [poller] = &mut self.apply[..] {
            poller.stops_halfway = true;
        }
    }

    /// The log writer takes the rounds that wait for it. What comes later waits for its next turn, and a store that is
    /// dropped before [`write_rounds`](Self::write_rounds) has never written them. False when there is nothing to write.
    pub fn take_rounds(&mut self) -> bool {
        self.writer.as_mut().is_some_and(RoundWriter::take)
    }

    /// The log writer writes what it took, and tells the regions.
    pub fn write_rounds(&mut self) {
        if let Some(writer) = &mut self.writer {
            writer.write();
        }
    }

    /// The log writer takes what waits and writes it. False when there was nothing.
    pub fn step_log_writer(&mut self) -> bool {
        let took = self.take_rounds();
        self.write_rounds();
        took
    }

    /// Looks at the flush watermark, and deletes what it has passed.
    pub fn run_upkeep(&mut self) {
        self.guarded(|upkeep, shared| upkeep.run(shared, shared.around.clock.now()));
    }

    /// Looks over the regions that the store leads, and begins the splits that are due.
    pub fn run_split_check(&mut self) {
        if self.shared.is_running()
            && let Err(error) = self.split_checker.run(&self.shared, self.shared.around.clock.now())
        {
            self.shared.fail(error);
        }
    }

    /// Makes everything that is applied durable, and deletes what that allows to be deleted.
    pub fn flush(&mut self) {
        self.guarded(|upkeep, shared| upkeep.flush_and_clean(shared, shared.around.clock.now()));
    }

    /// Stops the store in order: does what is queued, and makes what is applied durable. Leaders are not handed over.
    ///
    /// # Errors
    /// When the last flush fails. Nothing acknowledged is lost by that.
    pub fn stop(mut self) -> Result<(), StoreError> {
        if !self.shared.is_running() {
            return Ok(());
        }
        self.shared.status.set(StoreState::Stopping);
        self.run_until_idle();
        if !self.shared.is_running() {
            return Ok(());
        }
        let flushed = self.shared.engines.state.flush();
        self.shared.status.set(StoreState::Stopped);
        Ok(flushed?)
    }

    fn bystanders(&mut self) -> Bystanders<'_> {
        Bystanders { shared: &self.shared, apply: &mut self.apply, lifecycle: &mut self.lifecycle }
    }

    fn guarded(&mut self, work: impl FnOnce(&mut Upkeep, &Shared) -> Result<(), StoreError>) {
        if self.shared.is_running()
            && let Err(error) = work(&mut self.upkeep, &self.shared)
        {
            self.shared.fail(error);
        }
    }
}

/// The parts of a [`Stepper`] that can work while a raft poller is in a round.
pub struct Bystanders<'a> {
    shared: &'a Shared,
    apply: &'a mut [ApplyHandler],
    lifecycle: &'a mut LifecycleWorker,
}

impl Bystanders<'_> {
    /// See [`Stepper::step_apply`].
    pub fn step_apply(&mut self, poller: usize, pick: impl FnMut(usize) -> Option<usize>) -> bool {
        let poller = &mut self.apply[poller];
        let Some(outcome) = poller.unreported.take() else { return self.shared.apply.poll_picking(poller, pick) };
        poller.report(outcome);
        true
    }

    /// See [`Stepper::step_lifecycle`].
    pub fn step_lifecycle(&mut self) -> bool {
        self.shared.is_running() && guarded(self.shared, || self.lifecycle.step())
    }
}

/// A raft poller that pauses before it ends its round.
struct Pausing<'a, F> {
    poller: &'a mut RaftHandler,
    pause: F,
}

impl<F: FnMut()> Handler<RaftActor> for Pausing<'_, F> {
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
