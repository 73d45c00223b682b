//! The layer of a simulated store: `Mvcc`, whose evaluations the checkers see.

use std::sync::{Arc, Weak};

use engine::IterRange;
use layer::{Access, Call, Layer, Local, ReadError, Room, Step, Turn};
use mvcc::{Answer, GapBounds, Mvcc, Request};
use parking_lot::Mutex;
use types::{ColumnFamily, Instant, KeyRange, RegionDescriptor, RequestError, Responder, Term, Timestamp};

use super::kept::{HandoverFault, LockLoss, WatchedMemory};
use super::local::ShuffledStore;
use super::shared::TxnRun;
use crate::chance::Dice;
use crate::check::txn::{Evaluation, TxnEvent};
use crate::node::cell::Life;
use crate::observation::Event;

/// The steps of a request's first slice, as `layer` counts them.
const FIRST_SLICE: u64 = 1024;

/// Simulated data have few dead rows. So one is a gap, two keys are a cached count, and a few gaps or writes reach the
/// bounds (G4, G6).
const GAP_BOUNDS: GapBounds = GapBounds {
    min_rows: 1,
    max_gaps: 3,
    max_holes: 4,
    rows_per_hole: 1,
    max_dead_holes: 0,
    max_journal_bytes: 256,
    max_store_bytes: 8 << 10,
    cached_count_keys: 2,
    max_changed_rows: 3,
};

#[derive(Clone)]
pub(super) struct Spy {
    pub(super) mvcc: Mvcc,
    pub(super) life: Life,
    /// Lives as long as the process serves.
    pub(super) server: Weak<()>,
    pub(super) shared: Arc<TxnRun>,
    dice: Arc<Mutex<Dice>>,
}

#[derive(Default)]
pub(super) struct SpyProgress {
    inner: <Mvcc as Layer>::Progress,
    declared: Option<Access>,
    /// The request keeps the latches of `declared`.
    holds: bool,
    is_handover: bool,
}

impl Spy {
    pub(super) fn new(mvcc: Mvcc, life: Life, server: Weak<()>, shared: Arc<TxnRun>, dice: Dice) -> Self {
        Self { mvcc, life, server, shared, dice: Arc::new(Mutex::new(dice)) }
    }

    /// The fault of a scene, or now and then a random one.
    fn handover_fault(&self) -> Option<HandoverFault> {
        let state = self.shared.state.lock();
        let mut dice = self.dice.lock();
        let faults = [HandoverFault::Fails, HandoverFault::Waits(dice.millis(1, 3000))];
        let drawn = faults.get(dice.place(6)).copied();
        state.handover_fault.or(drawn.filter(|_| state.is_disturbed && self.shared.mix.mishaps > 0))
    }

    /// Simulated data never fill a slice. So now and then most of the slice is spent before the layer begins.
    fn shorten_slice(&self, turn: &Turn<'_>) -> Result<(), ReadError> {
        let mut dice = self.dice.lock();
        if turn.is_long() || !dice.one_in(6) {
            return Ok(());
        }
        spend(turn, FIRST_SLICE - dice.below(8))
    }
}

/// Takes steps of a slice, and reads nothing.
fn spend(turn: &Turn<'_>, steps: u64) -> Result<(), ReadError> {
    let mut cursor = turn.iter(ColumnFamily::Lock, IterRange::new(KeyRange::new("a", "a")))?;
    (0..steps).try_for_each(|_| cursor.seek_to_first())
}

impl Layer for Spy {
    const NAME: &'static str = Mvcc::NAME;
    type Request = Request;
    type Answer = Answer;
    type Memory = WatchedMemory;
    type Progress = SpyProgress;

    fn row(stored_key: &[u8]) -> Option<&[u8]> {
        Mvcc::row(stored_key)
    }

    fn is_costly_border(row: &[u8]) -> bool {
        Mvcc::is_costly_border(row)
    }

    fn attach(&self, store: Arc<dyn Local>) {
        let dice = Dice::fork(self.life.number, "workers", self.life.cell.store.0);
        self.mvcc.attach(ShuffledStore::new(store, Arc::clone(&self.shared), dice));
    }

    fn serve_store(&self, call: Call<Request>, room: Room, responder: Responder<Result<Answer, RequestError>>) {
        self.mvcc.serve_store(call, room, responder);
    }

    fn is_queued(request: &Request) -> bool {
        Mvcc::is_queued(request)
    }

    fn enqueue(&self, call: Call<Request>, now: Instant, responder: Responder<Result<Answer, RequestError>>) {
        self.mvcc.enqueue(call, now, responder);
    }

    fn begin(&self, region: &RegionDescriptor, term: Term) -> Self::Memory {
        self.shared.state.lock().ranges.insert((region.id, region.epoch.version), region.range.clone());
        WatchedMemory::new(self.mvcc.begin(region, term).with_gap_bounds(GAP_BOUNDS), region, term, self)
    }

    fn suits_replica(request: &Request) -> bool {
        Mvcc::suits_replica(request)
    }

    fn begin_replica(&self, region: &RegionDescriptor) -> Self::Memory {
        self.shared.state.lock().ranges.insert((region.id, region.epoch.version), region.range.clone());
        WatchedMemory::new(self.mvcc.begin_replica(region), region, Term(0), self)
    }

    fn declare(&self, memory: &Self::Memory, request: &Request, progress: &mut SpyProgress) -> Access {
        let access = self.mvcc.declare(&memory.inner, request, &mut progress.inner);
        if !progress.holds {
            progress.declared = Some(access.clone());
        }
        access
    }

    fn prepare(&self, memory: &Self::Memory, request: &Request, progress: &mut SpyProgress) {
        self.mvcc.prepare(&memory.inner, request, &mut progress.inner);
    }

    fn settle(&self, memory: &Self::Memory, progress: &mut SpyProgress, is_applied: bool) {
        self.mvcc.settle(&memory.inner, &mut progress.inner, is_applied);
        let removed = memory.look();
        if progress.is_handover && is_applied {
            self.shared.state.lock().locks.handed_over += removed;
        } else if progress.is_handover {
            memory.risk(LockLoss::FailedHandover);
        }
    }

    fn evaluate(
        &self,
        memory: &Self::Memory,
        request: &Request,
        progress: &mut SpyProgress,
        turn: &Turn<'_>,
    ) -> Result<Step<Answer>, ReadError> {
        // A real thread may lose its core between its snapshot and its proposal.
        let is_write = matches!(progress.declared, Some(Access::Write { .. }));
        if is_write && !turn.is_long() && self.dice.lock().one_in(self.shared.mix.late_writes_one_in) {
            return Ok(Step::More);
        }
        // The first slice of a held scan checks its timestamp, and reads nothing.
        if matches!(request, Request::Scan(scan) if Some(scan.version) == self.shared.state.lock().held_scan) {
            if turn.is_long() {
                return Ok(Step::More);
            }
            spend(turn, FIRST_SLICE)?;
        }
        self.shorten_slice(turn)?;
        let step = self.mvcc.evaluate(&memory.inner, request, &mut progress.inner, turn)?;
        memory.look();
        progress.holds = matches!(step, Step::Hold(_));
        let event = match (&step, request, &progress.declared) {
            (Step::Write(batch, _), _, Some(access)) if !batch.is_empty() => {
                TxnEvent::Evaluated(Arc::new(Evaluation::of(Some(request), access, batch, turn)?))
            }
            (Step::Wait(_), Request::PessimisticLock(lock), _) => {
                let keys = lock.mutations.iter().map(|mutation| mutation.key.clone()).collect();
                TxnEvent::Waits { start_ts: Timestamp(lock.start_version), keys }
            }
            _ => return Ok(step),
        };
        self.life.observe(|| Event::Txn(event));
        Ok(step)
    }

    fn hand_over(
        &self,
        memory: &Self::Memory,
        progress: &mut SpyProgress,
        turn: &Turn<'_>,
    ) -> Result<Step<()>, ReadError> {
        let has_begun = std::mem::replace(&mut progress.is_handover, true);
        memory.risk(LockLoss::LateHandover);
        match self.handover_fault().filter(|_| !has_begun) {
            Some(HandoverFault::Fails) => {
                memory.risk(LockLoss::FailedHandover);
                return Err(RequestError::ServerIsBusy { reason: "a fault of the simulation" }.into());
            }
            Some(HandoverFault::Waits(time)) => return Ok(Step::Wait(turn.now() + time)),
            None => {}
        }
        let step = self.mvcc.hand_over(&memory.inner, &mut progress.inner, turn)?;
        if let Step::Write(batch, _) = &step {
            let evaluation = Arc::new(Evaluation::of(None, &Access::Region, batch, turn)?);
            self.life.observe(|| Event::Txn(TxnEvent::Evaluated(evaluation)));
        } else {
            memory.note_handed_over();
        }
        Ok(step)
    }
}
