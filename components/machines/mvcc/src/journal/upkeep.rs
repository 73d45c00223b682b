//! The steps of the one task that tends the journal: ranges begin (W9), and unused subscriptions and old versions end
//! (W10).

use std::time::Duration;

use bytes::Bytes;
use engine::{IterRange, StateRead};
use futures::channel::oneshot;
use layer::{Local, ReadError};
use observe::metrics::txn::JournalPart;
use types::range::copied;
use types::{ColumnFamily, Instant, KeyRange, Timestamp};

use super::Journal;
use super::index::Part;
use super::queue::holding_head;
use crate::record::LockHead;

/// One job reads at most so many ranges.
const MAX_SCANNED_RANGES: usize = 256;
/// And at most about so many bytes of locks.
const MAX_SCANNED_BYTES: usize = 1 << 20;

/// What the task that tends the journal does next.
pub enum Upkeep {
    /// Some ranges need a timestamp, from a question that leaves now.
    Begin,
    /// Look again when this completes, or after about a second.
    Rest(oneshot::Receiver<()>),
    /// The journal has no subscription. Look again when this completes.
    Sleep(oneshot::Receiver<()>),
}

impl Journal {
    /// Reads the locks of some ranges that must begin.
    pub(crate) fn scan(&self) -> oneshot::Receiver<Upkeep> {
        self.run(true, |journal, store| {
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
        // The range is `Scanning` before the snapshot: a change that the snapshot lacks then goes into the table.
        let scanned = store.snapshot().and_then(|data| read_locks(&*data, range, room).ok());
        self.with_active(|active| {
            let index = &mut active.index;
            let is_scanning = |part| part == Part::Scanning;
            // Reads from the disk report the error meanwhile.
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
        self.run(false, move |journal, _| {
            journal.with_active(|active| {
                // A newer version may have come and gone while the timestamp was on its way.
                let since = since.max(active.index.dropped);
                let begun = active.index.shift(&KeyRange::all(), |part| part == Part::Scanned, Part::Since(since));
                active.subscriptions.hear_of_parts(&begun, since);
            });
        })
    }

    /// Ends the subscriptions that were not used for a life time, and drops the versions that no watch can ask for.
    /// Ranges whose locks did not fit try again.
    pub(crate) fn expire(&self, now: Instant, life_time: Duration, safe_point: Timestamp) -> oneshot::Receiver<()> {
        self.run(true, move |journal, _| {
            journal.with_state(|state| {
                let Some(active) = &mut state.active else { return };
                let free = active.subscriptions.end_unused(|used| now.since(used) > life_time);
                active.unwatch(&free);
                active.index.forget_up_to(safe_point);
                active.index.shift(&KeyRange::all(), |part| part == Part::Crowded, Part::Unknown);
                active.index.report();
                // The store keeps notices until the cover takes them.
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
    /// Marks the next ranges as `Scanning`.
    fn choose_ranges(&mut self) -> Vec<KeyRange> {
        // First: the queue's older changes of these ranges must not follow the scan into the table.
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
    /// The end of the range that has found no room.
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
