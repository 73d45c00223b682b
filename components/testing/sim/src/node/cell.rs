//! A node as its processes see it: what they send, answer and write goes through here, and is taken up by the
//! simulation when the event that they handle is over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::memory::{CrashPoint, MemDisk};
use engine::{EngineError, LogBatch};
use lease::{Signal, SignalKind};
use node::agent::{Inbox, Output};
use parking_lot::{Mutex, MutexGuard};
use region::{Inconsistency, RegionMessage};
use runtime::clock::Clock;
use store::{Outbox, RegionView, Shipment, StoreError, StoreObserver};
use types::{Instant, RegionId, StoreId};

use super::clock::{NodeClock, NodeWallClock};
use super::coordinator_node::FromCoordinator;
use super::due::Due;
use super::exchange::Exchange;
use super::guests::RemoteCall;
use super::txn::message::Envelope;
use crate::call::{CallId, Reply};
use crate::chance::Dice;
use crate::observation::Event;
use crate::observation::recorder::Recorder;
use crate::observation::trace::Kind;

/// Something that a process gives away.
pub(crate) enum Outgoing {
    /// Messages that leave together for another store.
    Frame(StoreId, Vec<Arc<RegionMessage>>),
    /// A liveness heartbeat or its response for another store.
    Signal(Signal),
    /// The answer to a client's call.
    Reply(CallId, Reply),
    /// The coordinator's message to a store.
    ToStore(StoreId, Box<FromCoordinator>),
    /// Something to be done in a store's process, for a guest.
    RemoteCall(StoreId, RemoteCall),
    /// A snapshot for another store.
    Shipment(Box<Shipment>),
    /// An output of the store's agent.
    Agent(Output),
    /// A message of transactions.
    Txn(Box<Envelope>),
    /// A question to an address, or an answer.
    Exchange(Box<Exchange>),
    /// A task wants an event of its own process.
    Due(Due),
}

/// How a disk behaves in time.
#[derive(Clone, Debug)]
pub(crate) struct DiskPace {
    /// How many times slower than usual.
    pub(crate) slowness: u64,
    /// How much longer each sync takes.
    pub(crate) delay: Duration,
    /// How long the next sync stalls.
    pub(crate) stall: Duration,
    /// How long the state engine makes its next writer wait, as one does whose flushes cannot follow.
    pub(crate) write_stall: Duration,
}

impl DiskPace {
    pub(crate) const USUAL: Self =
        Self { slowness: 1, delay: Duration::ZERO, stall: Duration::ZERO, write_stall: Duration::ZERO };
}

/// Why a store stopped itself.
#[derive(Clone, Debug)]
pub(crate) struct Failed {
    pub(crate) error: String,
    /// Whether a fault of the disk explains it.
    pub(crate) is_explained: bool,
    pub(crate) is_banned: bool,
}

struct Inner {
    life: u64,
    is_dead: bool,
    crash: Option<CrashPoint>,
    failed: Option<Failed>,
    /// How long the event that is being handled has taken so far.
    passed: Duration,
    /// Whether a sync takes its time here. The log writer's own is waited for before it is written.
    sync_takes_time: bool,
    in_flight: Option<Arc<LogBatch>>,
    frames: BTreeMap<StoreId, Vec<Arc<RegionMessage>>>,
    outgoing: Vec<(Duration, Outgoing)>,
    dice: Dice,
    pace: DiskPace,
    /// A fault of the disk was prepared in this life: errors of the engines are explained.
    has_faults: bool,
    /// Whether a scene has damaged a table that a compaction may meet.
    has_damage: bool,
    /// The disk has gone back, so the store may stop for that.
    has_gone_back: bool,
}

/// One node; outlives its processes.
pub(crate) struct Cell {
    /// The id of a store that takes no liveness heartbeats, like an earlier release; zero for none.
    pub(crate) old_store: AtomicU64,
    /// Its number in the trace, from 1 on.
    pub(crate) number: u64,
    pub(crate) store: StoreId,
    pub(crate) clock: NodeClock,
    pub(crate) wall_clock: NodeWallClock,
    pub(crate) recorder: Recorder,
    inner: Mutex<Inner>,
}

impl Cell {
    pub(crate) fn new(number: u64, store: StoreId, recorder: Recorder, dice: Dice) -> Arc<Self> {
        let inner = Inner {
            life: 0,
            is_dead: true,
            crash: None,
            failed: None,
            passed: Duration::ZERO,
            sync_takes_time: true,
            in_flight: None,
            frames: BTreeMap::new(),
            outgoing: Vec::new(),
            dice,
            pace: DiskPace::USUAL,
            has_faults: false,
            has_damage: false,
            has_gone_back: false,
        };
        let clock = NodeClock::default();
        let wall_clock = clock.wall.clone();
        Arc::new(Self {
            number,
            store,
            clock,
            wall_clock,
            old_store: AtomicU64::new(0),
            recorder,
            inner: Mutex::new(inner),
        })
    }

    /// A process starts.
    pub(crate) fn begin_life(self: &Arc<Self>) -> Life {
        let mut inner = self.inner.lock();
        inner.life += 1;
        inner.is_dead = false;
        (inner.crash, inner.failed, inner.in_flight) = (None, None, None);
        inner.frames.clear();
        inner.outgoing.clear();
        Life { number: inner.life, cell: Arc::clone(self), inbox: Inbox::new(|| {}) }
    }

    /// The process is gone: nothing that it still does is seen by anyone.
    pub(crate) fn end_life(&self) {
        let mut inner = self.inner.lock();
        inner.is_dead = true;
        inner.frames.clear();
        inner.outgoing.clear();
    }

    /// The process ends at this very place, and its disk falls back; for the hook of a fault.
    ///
    /// `written` says that the log engine has the batch that is being written, and no sync has covered it.
    pub(crate) fn crash_here(&self, disk: &MemDisk, machine: bool, written: bool) {
        let mut inner = self.inner.lock();
        if inner.is_dead {
            return;
        }
        if let (true, Some(batch)) = (written, inner.in_flight.take()) {
            self.recorder.observe(self.store, Event::LogWriteFailed { batch });
        }
        let point = crash_disk(disk, machine, &mut inner.dice);
        self.recorder.tell(self.number, "crash", format!("in a call: {point:?}"));
        self.recorder.observe(self.store, Event::Crashed { disk: Some(point) });
        inner.crash = Some(point);
        inner.is_dead = true;
        inner.frames.clear();
        inner.outgoing.clear();
    }

    /// Whether the process ended in the middle of its event.
    pub(crate) fn take_crash(&self) -> Option<CrashPoint> {
        self.inner.lock().crash.take()
    }

    /// Whether the store stopped itself since somebody looked.
    pub(crate) fn take_failure(&self) -> Option<Failed> {
        self.inner.lock().failed.take()
    }

    /// An event begins: what the process gives away from now on leaves so long after its beginning.
    pub(crate) fn begin_event(&self, cpu: Duration, sync_takes_time: bool) {
        let mut inner = self.inner.lock();
        inner.passed = cpu;
        inner.sync_takes_time = sync_takes_time;
        self.clock.pass(cpu);
    }

    /// The event is over. Returns its outputs, each with its delay, and its duration.
    pub(crate) fn end_event(&self) -> (Vec<(Duration, Outgoing)>, Duration) {
        let mut inner = self.inner.lock();
        inner.cut_frames();
        (std::mem::take(&mut inner.outgoing), inner.passed)
    }

    /// The process's own time.
    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// How long the event that is being handled has taken so far.
    pub(crate) fn passed(&self) -> Duration {
        self.inner.lock().passed
    }

    /// How long a sync takes now.
    pub(crate) fn draw_sync(&self) -> Duration {
        self.inner.lock().draw_sync()
    }

    pub(crate) fn set_pace(&self, change: impl FnOnce(&mut DiskPace)) {
        change(&mut self.inner.lock().pace);
    }

    /// From now on, until [`calm_disk`](Self::calm_disk), a failing engine is no surprise.
    pub(crate) fn expect_faults(&self) {
        self.inner.lock().has_faults = true;
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.inner.lock().has_faults
    }

    pub(crate) fn note_rollback(&self) {
        self.inner.lock().has_gone_back = true;
    }

    /// From now on, until [`calm_disk`](Self::calm_disk), a stop for a damaged file is no surprise.
    pub(crate) fn expect_damage(&self) {
        self.inner.lock().has_damage = true;
    }

    /// Whether a store is right to say that its disk has gone back, or that a file is damaged.
    pub(crate) fn is_planned(&self, error: &StoreError) -> bool {
        self.inner.lock().is_planned(error)
    }

    pub(crate) fn calm_disk(&self) {
        let mut inner = self.inner.lock();
        (inner.has_faults, inner.has_damage) = (false, false);
        inner.pace = DiskPace::USUAL;
    }
}

impl Inner {
    fn is_planned(&self, error: &StoreError) -> bool {
        self.has_gone_back && matches!(error, StoreError::WentBack { .. })
            || self.has_damage
                && error.of_engine().is_some_and(|error| error.is_damaged_file() || error.is_failed_read())
    }

    fn draw_sync(&mut self) -> Duration {
        // Most syncs are fast, a few are not.
        let micros = if self.dice.one_in(20) { self.dice.within(500, 2000) } else { self.dice.within(100, 500) };
        let stall = std::mem::take(&mut self.pace.stall);
        Duration::from_micros(micros * self.pace.slowness) + self.pace.delay + stall
    }

    fn cut_frames(&mut self) {
        let passed = self.passed;
        for (to, messages) in std::mem::take(&mut self.frames) {
            self.outgoing.push((passed, Outgoing::Frame(to, messages)));
        }
    }
}

/// Lets a disk fall back as a crash of the process or of the machine may leave it. What a process wrote to its log
/// without waiting is in the machine's memory, and survives the process; what its state engine had in memory does not.
pub(crate) fn crash_disk(disk: &MemDisk, machine: bool, dice: &mut Dice) -> CrashPoint {
    if machine {
        return disk.crash(dice.rng());
    }
    let kept = dice.place(disk.unflushed_state_batches() + 1);
    let point = CrashPoint { log_writes: usize::MAX, torn_tail: false, state_batches: kept };
    disk.crash_at(point);
    point
}

/// One process of a node. Its outputs after its end are dropped.
#[derive(Clone)]
pub(crate) struct Life {
    pub(crate) number: u64,
    pub(crate) cell: Arc<Cell>,
    /// For the agent of its store. The simulation looks into it after each event.
    pub(crate) inbox: Inbox,
}

impl Life {
    fn alive(&self) -> Option<MutexGuard<'_, Inner>> {
        let inner = self.cell.inner.lock();
        (inner.life == self.number && !inner.is_dead).then_some(inner)
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.alive().is_some()
    }

    /// Takes down something that the process did, unless it is over.
    pub(crate) fn observe(&self, event: impl FnOnce() -> Event) {
        if let Some(_inner) = self.alive() {
            self.cell.recorder.observe(self.cell.store, event());
        }
    }

    /// Makes a reader's check of a region's lease, and takes down that the check has passed.
    pub(crate) fn observe_lease(&self, store: &store::StoreHandle, region: RegionId) {
        if let Some(term) = store.lease(region) {
            self.observe(|| Event::LeaseHeld { region, term });
        }
    }

    pub(crate) fn note(&self, kind: Kind, numbers: &[u64]) {
        if let Some(_inner) = self.alive() {
            self.cell.recorder.note(self.cell.number, kind, numbers);
        }
    }

    /// Adds a text to the last note. Only a run that says everything pays for it.
    pub(crate) fn explain(&self, text: impl FnOnce() -> String) {
        if self.is_alive() {
            self.cell.recorder.explain(text);
        }
    }

    /// Time passes while the process waits for its disk.
    pub(crate) fn wait_for_sync(&self) {
        if let Some(mut inner) = self.alive()
            && inner.sync_takes_time
        {
            // What was sent before the wait leaves before it.
            inner.cut_frames();
            let wait = inner.draw_sync();
            inner.passed += wait;
            self.cell.clock.pass(wait);
        }
    }

    /// Time passes while the process waits for its state engine to take a batch.
    pub(crate) fn wait_for_room(&self) {
        if let Some(mut inner) = self.alive() {
            let stall = std::mem::take(&mut inner.pace.write_stall);
            inner.passed += stall;
            self.cell.clock.pass(stall);
        }
    }

    pub(crate) fn begin_write(&self, batch: Arc<LogBatch>) {
        if let Some(mut inner) = self.alive() {
            inner.in_flight = Some(batch);
        }
    }

    pub(crate) fn end_write(&self) {
        if let Some(mut inner) = self.alive() {
            inner.in_flight = None;
        }
    }

    /// Gives something away.
    pub(crate) fn give(&self, outgoing: Outgoing) {
        if let Some(mut inner) = self.alive() {
            let passed = inner.passed;
            inner.outgoing.push((passed, outgoing));
        }
    }
}

/// The names of raft's messages, by their numbers.
const MESSAGES: [&str; 19] = [
    "hup",
    "beat",
    "propose",
    "append",
    "appended",
    "vote?",
    "vote",
    "snapshot",
    "heartbeat",
    "heard",
    "unreachable",
    "snap-status",
    "quorum?",
    "transfer",
    "timeout-now",
    "read-index",
    "read-index!",
    "pre-vote?",
    "pre-vote",
];

/// A message as a note of the trace.
pub(crate) fn note_of(message: &RegionMessage) -> (&'static str, [u64; 8]) {
    let raft = &message.raft;
    let from = message.from.store_id.0;
    let to = message.to.store_id.0;
    let place = from << 32 | to << 1 | u64::from(raft.reject);
    let name = MESSAGES.get(raft.get_msg_type() as usize).copied().unwrap_or("message");
    (name, [message.region.0, place, raft.term, raft.log_term, raft.index, raft.commit, raft.entries.len() as u64, 0])
}

impl Outbox for Life {
    fn send(&self, message: RegionMessage) -> bool {
        let Some(mut inner) = self.alive() else { return false };
        let (name, numbers) = note_of(&message);
        let kind = Kind { name, numbers: "region from-to-reject term log-term index commit entries" };
        self.cell.recorder.note(self.cell.number, kind, &numbers);
        let message = Arc::new(message);
        // That a region has ended is its store's word, and no peer's.
        if !message.tells_of_end() {
            self.cell.recorder.observe(self.cell.store, Event::Sent { message: Arc::clone(&message) });
        }
        inner.frames.entry(message.to.store_id).or_default().push(message);
        true
    }

    fn signal(&self, signal: Signal) -> bool {
        if [signal.from.0, signal.to.0].contains(&self.cell.old_store.load(Ordering::Relaxed)) {
            return false;
        }
        match &signal.kind {
            SignalKind::Heartbeat(heartbeat) => {
                self.note(BEAT, &[signal.to.0, heartbeat.hears_you.into(), heartbeat.questions.len() as u64])
            }
            SignalKind::Response(response) => {
                self.note(ECHO, &[signal.to.0, response.number.get(), response.denials.len() as u64]);
                self.observe(|| Event::Promised { number: response.number, lasts: response.lasts });
            }
        }
        self.give(Outgoing::Signal(signal));
        true
    }

    fn flush(&self) {
        if let Some(mut inner) = self.alive() {
            inner.cut_frames();
        }
    }
}

const BEAT: Kind = Kind { name: "beat!", numbers: "to hears questions" };

const ECHO: Kind = Kind { name: "echo", numbers: "to number denials" };

const GONE: Kind = Kind { name: "gone", numbers: "region" };

const CHANGED: Kind = Kind { name: "role", numbers: "region role term leader" };

impl StoreObserver for Life {
    fn region_changed(&self, view: &RegionView) {
        let Some(_inner) = self.alive() else { return };
        let leader = view.leader.map_or(0, |leader| leader.id.0);
        let numbers = [view.descriptor.id.0, view.role as u64, view.term.0, leader];
        self.cell.recorder.note(self.cell.number, CHANGED, &numbers);
        self.cell.recorder.observe(self.cell.store, Event::RegionChanged { view: view.clone() });
        self.inbox.region_changed(view);
    }

    fn region_gone(&self, region: RegionId) {
        let Some(_inner) = self.alive() else { return };
        self.cell.recorder.note(self.cell.number, GONE, &[region.0]);
        self.cell.recorder.observe(self.cell.store, Event::RegionGone { region });
        self.inbox.region_gone(region);
    }

    fn leader_missing(&self, region: RegionId) {
        self.inbox.leader_missing(region);
    }

    fn replicas_differ(&self, found: &Inconsistency) {
        let Some(_inner) = self.alive() else { return };
        let region = found.descriptor.id;
        let index = found.index;
        self.cell.recorder.observe(self.cell.store, Event::ReplicasDiffer { region, index });
        self.inbox.replicas_differ(found);
    }

    fn store_failed(&self, error: &StoreError) {
        let Some(mut inner) = self.alive() else { return };
        let is_banned = matches!(error, StoreError::Banned { .. });
        let is_explained = inner.has_faults && is_disk_trouble(error) || inner.is_planned(error);
        let failed = Failed { error: error.to_string(), is_explained, is_banned };
        self.cell.recorder.tell(self.cell.number, "failed", failed.error.clone());
        let event = Event::Failed { error: failed.error.clone(), expected: is_explained || is_banned };
        self.cell.recorder.observe(self.cell.store, event);
        inner.failed = Some(failed);
    }
}

/// Whether a store stopped because its disk failed it.
pub(crate) fn is_disk_trouble(error: &StoreError) -> bool {
    error.of_engine().is_some_and(|engine| {
        matches!(engine, EngineError::Io { .. } | EngineError::DiskFull { .. } | EngineError::Poisoned { .. })
    })
}
