//! What a store owes one watch of raw keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use proto::kvrpcpb;
use proto::txn::NoticeAnswer;
use types::{ColumnFamily, Instant, KeyRange, KeySet, RequestError, Responder, planted, successor};

/// A key or a range counts with its bytes and so many more.
const ENTRY_BYTES: usize = 64;

/// Gets an encoded [`NoticeAnswer`].
pub(super) type PollResponder = Responder<Result<Bytes, RequestError>>;

/// Who leads the parts of a range, by the store's table of regions.
#[derive(Default, PartialEq)]
pub(super) struct Leaders {
    pub(super) here: KeySet,
    pub(super) elsewhere: KeySet,
}

pub(super) struct Subscription {
    pub(super) family: ColumnFamily,
    pub(super) range: KeyRange,
    /// How many answers it has given.
    pub(super) answers: u64,
    /// When its last poll came.
    pub(super) polled: Instant,
    pub(super) waiting: Option<PollResponder>,
    /// The last look at the leaders; `None` if the next look must count even without a change.
    pub(super) leaders: Option<Arc<Leaders>>,
    pub(super) next_look: Instant,
    /// The keys whose changes this store tells: those that it leads, or has led until an election or a split that has
    /// no winner yet.
    told: KeySet,
    keys: BTreeSet<Bytes>,
    rescans: KeySet,
    /// The part that the store leads, until an answer has told it.
    new_led: Option<KeySet>,
    /// Of the keys and the deleted ranges.
    pub(super) bytes: usize,
}

impl Subscription {
    pub(super) fn new(family: ColumnFamily, range: KeyRange, now: Instant) -> Self {
        Self {
            family,
            range,
            answers: 0,
            polled: now,
            waiting: None,
            leaders: None,
            next_look: now,
            told: KeySet::default(),
            keys: BTreeSet::new(),
            rescans: KeySet::default(),
            new_led: None,
            bytes: 0,
        }
    }

    /// Takes a look at the leaders that differs from the last one.
    pub(super) fn follow(&mut self, leaders: Leaders) {
        // Another store may have applied writes to these keys, and this store has not told them.
        let mut gained = leaders.here.clone();
        self.told.ranges().for_each(|range| gained.remove(&range));
        leaders.elsewhere.ranges().for_each(|range| self.told.remove(&range));
        for range in gained.ranges() {
            self.told.insert(&range);
            if !planted!("move-without-rescan") {
                self.rescans.insert(&range);
            }
        }
        if self.leaders.as_ref().is_none_or(|last| last.here != leaders.here) {
            self.new_led = Some(leaders.here.clone());
        }
        self.leaders = Some(Arc::new(leaders));
    }

    /// Apply has put or deleted a key.
    pub(super) fn note_key(&mut self, key: &[u8]) {
        if self.keys.contains(key) {
            return;
        }
        // A copy, because the key shares its buffer with a whole entry of the log.
        let only = KeyRange::new(Bytes::copy_from_slice(key), successor(key));
        if self.told.overlaps(&only) {
            self.keys.insert(only.start);
            self.bytes += ENTRY_BYTES + key.len();
        }
    }

    /// Apply has deleted a range.
    pub(super) fn note_range(&mut self, range: &KeyRange) {
        for KeyRange { start, end } in self.told.within(range) {
            self.bytes += ENTRY_BYTES + start.len() + end.len();
            self.rescans.insert(&KeyRange::new(Bytes::copy_from_slice(&start), Bytes::copy_from_slice(&end)));
        }
    }

    /// Keys have changed without apply. They get a rescan when the store leads them next.
    pub(super) fn forget(&mut self, range: &KeyRange) {
        if self.told.overlaps(range) {
            self.told.remove(range);
            self.leaders = None;
        }
    }

    /// Replaces all keys and ranges by one range around them.
    pub(super) fn shrink(&mut self) {
        let keys = std::mem::take(&mut self.keys);
        if let Some((first, last)) = keys.first().zip(keys.last()) {
            self.rescans.insert(&KeyRange::new(first.clone(), successor(last)));
        }
        let around = self.rescans.ranges().reduce(|first, last| KeyRange::new(first.start, last.end));
        self.rescans = around.into_iter().collect();
        self.bytes = 0;
    }

    pub(super) fn has_news(&self) -> bool {
        !self.keys.is_empty() || !self.rescans.is_empty() || self.new_led.is_some()
    }

    /// The answer for the poll that waits. A lost answer needs no copy: the next poll then has old numbers, and begins
    /// anew.
    pub(super) fn answer(&mut self, id: u64) -> Option<(PollResponder, NoticeAnswer)> {
        let responder = self.waiting.take()?;
        let list = |set: KeySet| -> Vec<kvrpcpb::KeyRange> {
            set.ranges().map(|range| kvrpcpb::KeyRange { start_key: range.start, end_key: range.end }).collect()
        };
        self.answers += 1;
        self.bytes = 0;
        let answer = NoticeAnswer {
            subscription: id,
            answers: self.answers,
            keys: std::mem::take(&mut self.keys).into_iter().collect(),
            rescans: list(std::mem::take(&mut self.rescans)),
            has_led: self.new_led.is_some(),
            led: self.new_led.take().map(list).unwrap_or_default(),
        };
        Some((responder, answer))
    }
}
