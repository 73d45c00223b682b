//! The flush watermark, fences, and the deletions of log entries that wait for the watermark (D3, D4, D5).

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use apply::Truncation;
use engine::{EngineError, Family, StateEngine, StateRead, WriterId};
use parking_lot::Mutex;
use types::{Instant, RegionId, Round};

use crate::error::StoreError;

/// Log deletions that wait for the watermark, and how far each writer is durable.
///
/// Bounded: when a region has `most_deferred` deletions, a new one replaces the newest, which it includes.
pub(crate) struct Watermark {
    most_deferred: usize,
    inner: Mutex<Inner>,
    /// Whether `range_deletes` has a round. Scans read it without the lock.
    has_range_deletes: AtomicBool,
}

#[derive(Default)]
struct Inner {
    /// The oldest first.
    waiting: BTreeMap<RegionId, Vec<Truncation>>,
    writers: BTreeMap<WriterId, WriterRounds>,
    /// Each writer's newest round that has deleted a range, until the round is durable.
    range_deletes: BTreeMap<WriterId, Round>,
}

/// How far a writer of the state engine has written, and how far that is known to be durable.
#[derive(Clone, Copy, Debug)]
struct WriterRounds {
    written: Round,
    durable: Round,
    /// When the oldest round that is not durable was written, at the latest.
    since: Instant,
}

impl WriterRounds {
    fn is_durable(self) -> bool {
        self.durable >= self.written
    }
}

impl Watermark {
    pub(crate) fn new(most_deferred: usize) -> Self {
        // The oldest must stay: the watermark may never reach the newest.
        Self { most_deferred: most_deferred.max(2), inner: Mutex::default(), has_range_deletes: AtomicBool::new(false) }
    }

    /// Notes a region's compaction; its log may be deleted once the round is durable.
    pub(crate) fn defer(&self, truncation: Truncation) {
        let mut inner = self.inner.lock();
        let waiting = inner.waiting.entry(truncation.region).or_default();
        waiting.truncate(self.most_deferred - 1);
        waiting.push(truncation);
    }

    /// Forgets what waits for a region: its log goes as a whole, or is reset.
    pub(crate) fn forget(&self, region: RegionId) {
        self.inner.lock().waiting.remove(&region);
    }

    /// How many regions have deletions that wait.
    pub(crate) fn deferred(&self) -> usize {
        self.inner.lock().waiting.len()
    }

    /// Notes the newest round that a writer wrote.
    pub(crate) fn wrote(&self, writer: WriterId, round: Round, now: Instant) {
        let mut inner = self.inner.lock();
        let progress =
            inner.writers.entry(writer).or_insert(WriterRounds { written: Round(0), durable: Round(0), since: now });
        if progress.is_durable() {
            progress.since = now;
        }
        progress.written = progress.written.max(round);
    }

    /// Notes that a round has deleted a range of users' keys.
    pub(crate) fn deleted_range(&self, writer: WriterId, round: Round) {
        let mut inner = self.inner.lock();
        inner.range_deletes.insert(writer, round);
        self.has_range_deletes.store(true, Ordering::Relaxed);
    }

    /// Whether a memtable may still hold the keys of a deleted range (V8).
    pub(crate) fn has_unflushed_range_delete(&self) -> bool {
        self.has_range_deletes.load(Ordering::Relaxed)
    }

    /// The newest round of each writer.
    pub(crate) fn written(&self) -> Vec<(WriterId, Round)> {
        self.inner.lock().writers.iter().map(|(writer, progress)| (*writer, progress.written)).collect()
    }

    fn has_passed(&self, rounds: &[(WriterId, Round)]) -> bool {
        let inner = self.inner.lock();
        rounds.iter().all(|(writer, round)| inner.writers.get(writer).is_some_and(|known| known.durable >= *round))
    }

    /// How many rounds are not known to be durable, and since when the oldest is waiting.
    pub(crate) fn lag(&self) -> (u64, Option<Instant>) {
        let inner = self.inner.lock();
        let behind = inner.writers.values().filter(|progress| !progress.is_durable());
        behind.fold((0, None), |(rounds, since), progress| {
            let since = since.map_or(progress.since, |since: Instant| since.min(progress.since));
            (rounds + progress.written.0 - progress.durable.0, Some(since))
        })
    }

    /// Takes note of how far a writer is durable; takes out what may be deleted because of it.
    pub(crate) fn advance(&self, writer: WriterId, durable: Round, now: Instant) -> Vec<Truncation> {
        let mut inner = self.inner.lock();
        if let Some(progress) = inner.writers.get_mut(&writer)
            && durable > progress.durable
        {
            progress.durable = durable;
            progress.since = now;
        }
        inner.range_deletes.retain(|of, round| *of != writer || *round > durable);
        self.has_range_deletes.store(!inner.range_deletes.is_empty(), Ordering::Relaxed);
        let passed = |truncation: &Truncation| truncation.writer == writer && truncation.round <= durable;
        let mut ready = Vec::new();
        inner.waiting.retain(|_, waiting| {
            if let Some(last) = waiting.iter().rposition(passed) {
                ready.extend(waiting.drain(..=last).next_back());
            }
            !waiting.is_empty()
        });
        assert!(ready.iter().all(passed), "no log is deleted before the watermark has passed (D5)");
        ready
    }
}

/// Most marks of an [`UnflushedLog`]. Its size is too high by about one part in so many of its bound.
const LOG_MARKS: usize = 16;

/// The size of the log behind the watermark (D5). Places in the log are counts of the bytes that the log engine has
/// written.
#[derive(Default)]
pub(crate) struct UnflushedLog {
    start: u64,
    /// Places, each with the rounds that were written by then. The oldest first.
    marks: VecDeque<(u64, Vec<(WriterId, Round)>)>,
}

impl UnflushedLog {
    /// The bytes of a log that ends at `end`, and that may have `max_bytes`.
    pub(crate) fn measure(&mut self, watermark: &Watermark, end: u64, max_bytes: u64) -> u64 {
        let passed = self.marks.iter().take_while(|(_, rounds)| watermark.has_passed(rounds)).count();
        self.start = self.marks.drain(..passed).next_back().map_or(self.start, |(place, _)| place);
        let marked = self.marks.back().map_or(self.start, |(place, _)| *place);
        if self.marks.len() < LOG_MARKS && end.saturating_sub(marked) > max_bytes / LOG_MARKS as u64 {
            self.marks.push_back((end, watermark.written()));
        }
        end.saturating_sub(self.start)
    }

    /// The log behind a flush fence that began at a place.
    pub(crate) fn from_place(start: u64) -> Self {
        Self { start, marks: VecDeque::new() }
    }
}

/// How often a flush fence flushes before it takes a watermark that does not move for damage.
const FENCE_FLUSHES: usize = 100;

/// Waits until the rounds are durable (D4): flushes and reads the watermark, until each writer's is there.
///
/// The rounds must be written already. A flush makes everything durable that was written before it, so one is enough
/// nearly always; but RocksDB was seen to let a flush return while another one, of the same memtables, had yet to show
/// what it had written. So it is read, and asked for again.
///
/// # Errors
/// The engine's, or `Corruption` when flushes do not move the watermark.
pub(crate) fn flush_fence(state: &dyn StateEngine, rounds: &[(WriterId, Round)]) -> Result<(), StoreError> {
    fence_by(|| state.flush(), |writer| state.persisted_round(writer), rounds)
}

fn fence_by(
    flush: impl Fn() -> engine::Result<()>,
    persisted: impl Fn(WriterId) -> engine::Result<Round>,
    rounds: &[(WriterId, Round)],
) -> Result<(), StoreError> {
    let mut behind = None;
    for _ in 0..FENCE_FLUSHES {
        flush()?;
        // After the flush: only the persisted number proves that a round is durable (D4).
        behind = None;
        for (writer, round) in rounds {
            let durable = persisted(*writer)?;
            if durable < *round {
                behind = Some((*writer, *round, durable));
                break;
            }
        }
        if behind.is_none() {
            return Ok(());
        }
    }
    let Some((writer, round, durable)) = behind else { return Ok(()) };
    let cause =
        format!("round {round} of {writer:?} is not durable after {FENCE_FLUSHES} flushes, only round {durable}");
    Err(EngineError::Corruption { engine: "state", cause }.into())
}

/// The newest round that a writer's batches in the state engine carry; not necessarily durable.
pub(crate) fn read_round(state: &dyn StateRead, writer: WriterId) -> Result<Round, StoreError> {
    let Some(bytes) = state.get(Family::Meta, &writer.key())? else {
        return Ok(Round(0));
    };
    let bytes: [u8; 8] = bytes.as_ref().try_into().map_err(|_| EngineError::Corruption {
        engine: "state",
        cause: format!("the round of {writer:?} has {} bytes instead of 8", bytes.len()),
    })?;
    Ok(Round(u64::from_be_bytes(bytes)))
}

#[cfg(test)]
mod tests {
    use types::LogIndex;

    use super::*;

    const WRITER: WriterId = WriterId::Apply(0);

    fn truncation(truncated: u64, round: u64) -> Truncation {
        Truncation {
            region: RegionId(1),
            peer: types::PeerId(2),
            truncated: LogIndex(truncated),
            writer: WRITER,
            round: Round(round),
        }
    }

    fn passed(watermark: &Watermark, durable: u64) -> Vec<u64> {
        let ready = watermark.advance(WRITER, Round(durable), Instant(0));
        ready.into_iter().map(|truncation| truncation.truncated.0).collect()
    }

    #[test]
    fn nothing_leaves_before_its_round_is_durable() {
        let watermark = Watermark::new(2);
        watermark.wrote(WRITER, Round(5), Instant(0));
        watermark.defer(truncation(10, 5));
        assert!(passed(&watermark, 4).is_empty());
        assert!(
            watermark.advance(WriterId::Apply(1), Round(9), Instant(0)).is_empty(),
            "another writer's rounds say nothing"
        );
        assert_eq!(passed(&watermark, 5), [10]);
        assert!(passed(&watermark, 6).is_empty());
    }

    #[test]
    fn a_region_that_compacts_often_is_still_cleaned() {
        let watermark = Watermark::new(2);
        for round in 1..=9 {
            watermark.wrote(WRITER, Round(round), Instant(0));
            watermark.defer(truncation(round * 10, round));
        }
        assert_eq!(passed(&watermark, 4), [10], "the oldest waits on its own, the newest replaces the ones between");
        assert_eq!(passed(&watermark, 9), [90]);
        assert!(watermark.inner.lock().waiting.is_empty());
    }

    #[test]
    fn a_flush_that_the_engine_began_shortens_the_log_behind_the_watermark() {
        let watermark = Watermark::new(2);
        let mut log = UnflushedLog::default();
        for round in 1..=10 {
            watermark.wrote(WRITER, Round(round), Instant::default());
            assert_eq!(log.measure(&watermark, 100 * round, 1000), 100 * round);
        }
        watermark.advance(WRITER, Round(7), Instant::default());
        assert_eq!(log.measure(&watermark, 1100, 1000), 400);
        (12..100).for_each(|hundreds| _ = log.measure(&watermark, 100 * hundreds, 1000));
        assert_eq!(log.marks.len(), LOG_MARKS);
    }

    #[test]
    fn with_room_for_all_deletions_a_flush_frees_all_that_it_covers() {
        let watermark = Watermark::new(9);
        (1..=9).for_each(|round| watermark.defer(truncation(round * 10, round)));
        assert_eq!([7, 7, 9].map(|durable| passed(&watermark, durable)), [vec![70], vec![], vec![90]]);
    }

    #[test]
    fn a_fence_does_not_pass_before_the_watermark_does() {
        let flushes = std::cell::Cell::new(0);
        let fence_at = |late: u64| {
            flushes.set(0);
            let flush = || {
                flushes.set(flushes.get() + 1);
                Ok(())
            };
            let persisted = |writer| Ok(Round(if writer == WRITER && flushes.get() > late { 5 } else { 4 }));
            fence_by(flush, persisted, &[(WRITER, Round(5)), (WriterId::Lifecycle, Round(4))])
        };
        assert!(fence_at(0).is_ok() && flushes.get() == 1);
        assert!(fence_at(3).is_ok() && flushes.get() == 4);
        let error = fence_at(u64::MAX).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains("round 5 of Apply(0) is not durable"), "{error}");
    }

    #[test]
    fn the_lag_is_what_is_not_durable() {
        let watermark = Watermark::new(2);
        assert_eq!(watermark.lag(), (0, None));
        watermark.wrote(WRITER, Round(3), Instant(7));
        watermark.wrote(WRITER, Round(4), Instant(9));
        assert_eq!(watermark.lag(), (4, Some(Instant(7))));
        passed(&watermark, 4);
        assert_eq!(watermark.lag(), (0, None));
    }
}
