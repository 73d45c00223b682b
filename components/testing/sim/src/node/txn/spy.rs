//! The layer of a simulated store: `Mvcc`, whose evaluations the checkers see.

use std::sync::Arc;

use engine::IterRange;
use layer::{Access, Layer, ReadError, Step, Turn};
use mvcc::{Answer, GapBounds, Mvcc, Request};
use parking_lot::Mutex;
use types::{ColumnFamily, KeyRange, RegionDescriptor, Term, Timestamp};

use super::shared::TxnRun;
use crate::chance::Dice;
use crate::check::txn::{Evaluation, TxnEvent};
use crate::node::cell::Life;
use crate::observation::Event;

/// The steps of a request's first slice, as `layer` counts them.
const FIRST_SLICE: u64 = 1024;

/// Simulated data have few dead rows. So one is a gap, and a few gaps or writes reach the bounds (G4).
const GAP_BOUNDS: GapBounds = GapBounds { min_rows: 1, max_gaps: 3, max_journal_bytes: 256, max_store_bytes: 8 << 10 };

#[derive(Clone)]
pub(super) struct Spy {
    pub(super) mvcc: Mvcc,
    life: Life,
    shared: Arc<TxnRun>,
    dice: Arc<Mutex<Dice>>,
}

#[derive(Default)]
pub(super) struct SpyProgress {
    inner: <Mvcc as Layer>::Progress,
    declared: Option<Access>,
}

impl Spy {
    pub(super) fn new(mvcc: Mvcc, life: Life, shared: Arc<TxnRun>, dice: Dice) -> Self {
        Self { mvcc, life, shared, dice: Arc::new(Mutex::new(dice)) }
    }

    /// Simulated data never fill a slice. So now and then most of the slice is spent before the layer begins.
    fn shorten_slice(&self, turn: &Turn<'_>) -> Result<(), ReadError> {
        let mut dice = self.dice.lock();
        if turn.is_long() || !dice.one_in(6) {
            return Ok(());
        }
        let mut cursor = turn.iter(ColumnFamily::Lock, IterRange::new(KeyRange::new("a", "a")))?;
        (dice.below(8)..FIRST_SLICE).try_for_each(|_| cursor.seek_to_first())
    }
}

impl Layer for Spy {
    const NAME: &'static str = Mvcc::NAME;
    type Request = Request;
    type Answer = Answer;
    type Memory = <Mvcc as Layer>::Memory;
    type Progress = SpyProgress;

    fn row(stored_key: &[u8]) -> Option<&[u8]> {
        Mvcc::row(stored_key)
    }

    fn begin(&self, region: &RegionDescriptor, term: Term) -> Self::Memory {
        self.shared.state.lock().ranges.insert((region.id, region.epoch.version), region.range.clone());
        self.mvcc.begin(region, term).with_gap_bounds(GAP_BOUNDS)
    }

    fn declare(&self, memory: &Self::Memory, request: &Request, progress: &mut SpyProgress) -> Access {
        progress.declared.insert(self.mvcc.declare(memory, request, &mut progress.inner)).clone()
    }

    fn prepare(&self, memory: &Self::Memory, request: &Request, progress: &mut SpyProgress) {
        self.mvcc.prepare(memory, request, &mut progress.inner);
    }

    fn settle(&self, memory: &Self::Memory, progress: &mut SpyProgress, is_applied: bool) {
        self.mvcc.settle(memory, &mut progress.inner, is_applied);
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
        self.shorten_slice(turn)?;
        let step = self.mvcc.evaluate(memory, request, &mut progress.inner, turn)?;
        let event = match (&step, request, &progress.declared) {
            (Step::Write(batch, _), _, Some(access)) if !batch.is_empty() => {
                TxnEvent::Evaluated(Arc::new(Evaluation::of(request, access, batch, turn)?))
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
}
