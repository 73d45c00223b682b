//! The steps of the single background task that maintains the journal (a store's in-memory index of new versions and
//! locks for watches).
//!
//! The task lets newly watched ranges *begin*: it scans their locks, and then gives them a new timestamp from the TSO.
//! That timestamp is their *since*, above which the journal lists all their versions (W9). The task also ends unused
//! subscriptions, and drops old versions (W10).

use std::time::Duration;

use bytes::Bytes;
use engine::{IterRange, StateRead};
use futures::channel::oneshot;
use layer::{Local, ReadError};
use observe::metrics::txn::JournalPart;
use types::range::copied;
use types::{ColumnFamily, Instant, KeyRange, Timestamp};

use super::index::Part;
use super::queue::holding_head;
use super::{Journal, Worker};
use crate::record::LockHead;

/// The most ranges that one job scans, so that the job does not hold a read worker for long.
const MAX_SCANNED_RANGES: usize = 256;
/// About the most bytes of locks that one job reads, for the same reason.
const MAX_SCANNED_BYTES: usize = 1 << 20;

/// What the journal's upkeep task does next.
pub enum Upkeep {
    /// Some ranges are scanned. The task must get a timestamp for them, with a TSO request that it sends from now on.
    Begin,
    /// No range waits for a timestamp. The task scans again when the receiver completes, or after about a second.
    Rest(oneshot::Receiver<()>),
    /// The journal has no subscription. The task scans again when the receiver completes.
    Sleep(oneshot::Receiver<()>),
}

impl Journal {
    /// Reads the locks of some ranges that must begin, and answers what the task does next.
    pub(crate) fn scan(&self) -> oneshot::Receiver<Upkeep> {
        self.run(Worker::Long, |journal, store| {
            let mut room = MAX_SCANNED_BYTES;
            for range in journal.with_active(super::Active::choose_ranges).unwrap_or_default() {
                journal.scan_range(&**store, &range, &mut room);
            }
            journal.with_state(|state| {
                let (sender, woken) = oneshot::channel();
                state.keeper = Some(sender);
                match &state.active {
                    None => Upkeep::Sleep(woken),
                    Some(active) if active.index.select(&KeyRange::all(), |part| part == Part::Scanned).is_empty() => {
                        Upkeep::Rest(woken)
                    }
                    Some(_) => Upkeep::Begin,
                }
            })
        })
    }

    fn scan_range(&self, store: &dyn Local, range: &KeyRange, room: &mut usize) {
        // The range became `Scanning` before this snapshot, and in that state the journal takes the changes of locks
        // from apply. So it also gets each change that the snapshot lacks.
        let scanned = store.snapshot().and_then(|data| read_locks(&*data, range, room).ok());
        self.with_active(|active| {
            let index = &mut active.index;
            let is_scanning = |part| part == Part::Scanning;
            // After a failed scan, the range tries again later. Meanwhile watches read it from the disk, and those
            // reads report the error.
            let Some(Scanned { locks, rest }) = scanned else {
                return drop(index.shift(range, is_scanning, Part::Crowded));
            };
            if let Some(rest) = rest {
                index.shift(&rest, is_scanning, Part::Unknown);
            }
            locks.into_iter().for_each(|(row, head)| index.add_scanned_lock(row, head));
            index.shift(range, is_scanning, Part::Scanned);
            index.report();
            active.subscriptions.hear_of_parts(std::slice::from_ref(range), Timestamp::ZERO);
        });
    }

    /// Gives the scanned ranges their *since*.
    pub(crate) fn begin(&self, since: Timestamp) -> oneshot::Receiver<()> {
        self.run(Worker::Quick, move |journal, _| {
            journal.with_active(|active| {
                // While the TSO request was under way, the journal may have added a newer version, and dropped it for
                // lack of memory. The journal is then complete only above that version.
                let since = since.max(active.index.dropped);
                let begun = active.index.shift(&KeyRange::all(), |part| part == Part::Scanned, Part::Since(since));
                active.subscriptions.hear_of_parts(&begun, since);
            });
        })
    }

    /// Ends the subscriptions that were not used for `life_time`, and drops the versions at or below `safe_point`,
    /// which no watch can ask for. Ranges whose locks did not fit into the table try to begin again.
    pub(crate) fn expire(&self, now: Instant, life_time: Duration, safe_point: Timestamp) -> oneshot::Receiver<()> {
        self.run(Worker::Long, move |journal, _| {
            journal.with_state(|state| {
                let Some(active) = &mut state.active else { return };
                let free = active.subscriptions.end_unused(|used| now.since(used) > life_time);
                active.unwatch(&free);
                active.index.forget_up_to(safe_point);
                active.index.shift(&KeyRange::all(), |part| part == Part::Crowded, Part::Unknown);
                active.index.report();
                // The store queues a notice for the journal at each change of a leader lease. Take these notices now,
                // so that they do not pile up while no watch polls.
                active.cover.advance();
                if active.subscriptions.len() == 0 {
                    state.active = None;
                    for part in [JournalPart::Queue, JournalPart::Versions, JournalPart::Locks] {
                        journal.0.metrics.journal_bytes[part].set(0);
                    }
                }
            });
        })
    }
}

impl super::Active {
    /// Sets the next ranges that wait for a scan to `Scanning`, and returns them.
    fn choose_ranges(&mut self) -> Vec<KeyRange> {
        // First take the changes that apply has queued. Otherwise older changes of these ranges would arrive later, and
        // overwrite the result of the scan.
        self.drain();
        let mut ranges = self.index.select(&KeyRange::all(), |part| part == Part::Unknown);
        self.index.needs_scan = ranges.len() > MAX_SCANNED_RANGES;
        ranges.truncate(MAX_SCANNED_RANGES);
        for range in &ranges {
            self.index.shift(range, |_| true, Part::Scanning);
        }
        ranges
    }
}

struct Scanned {
    locks: Vec<(Bytes, LockHead)>,
    /// The rest of the range, if the job has reached its bound of bytes before the range's end.
    rest: Option<KeyRange>,
}

fn read_locks(data: &dyn StateRead, range: &KeyRange, room: &mut usize) -> Result<Scanned, ReadError> {
    let mut cursor =
        data.iter(ColumnFamily::Lock.into(), IterRange { skip_cache: true, ..IterRange::new(range.clone()) })?;
    let mut locks = Vec::new();
    let mut is_on_key = cursor.seek_to_first()?;
    while is_on_key && *room > 0 {
        *room = room.saturating_sub(cursor.key().len() + cursor.value().len());
        locks.extend(holding_head(cursor.value())?.map(|head| (copied(cursor.key()), head)));
        is_on_key = cursor.next()?;
    }
    Ok(Scanned { locks, rest: is_on_key.then(|| KeyRange::new(copied(cursor.key()), range.end.clone())) })
}
