//! The pairs of an answer, and the limit for their size.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use proto::scan::EncodedPairs;
use types::{KeyRange, RequestError, successor};

use super::cursor::ReadStats;
use super::query::{MemoryBudget, Pair};

/// Most bytes of keys and values in an answer without a shared memory budget.
const MAX_OWN_BYTES: usize = 64 << 20;

/// The same for a layer. Its answer must fit a message between members, where a larger one would end as an unknown
/// outcome.
const MAX_LAYER_BYTES: usize = 24 << 20;
/// Most bytes in any other. No message of gRPC holds more than four times as many.
const MAX_SHARED_BYTES: usize = 1 << 30;

/// The memory of a pair beside its key and value: its place in a list and in a message, and its allocations.
const PAIR_BYTES: usize = 160;

/// So much memory of an answer takes nothing from a shared budget.
const SMALL_BYTES: usize = 64 << 10;

/// The budget is taken in steps that double, up to so many bytes.
const STEP_BYTES: usize = 1 << 20;

/// Pairs share buffers of so many bytes at most. A pair above an eighth of it has its own memory, so that little stays
/// unused.
const BUFFER_BYTES: usize = 16 << 10;

/// The memory budget of an answer.
#[derive(Clone, Debug)]
pub(super) enum AnswerBudget {
    /// Without a bound.
    Endless,
    /// The client's.
    Own,
    /// That of a layer's caller.
    Layer,
    /// Shared with other answers.
    Shared(Arc<dyn MemoryBudget>),
}

impl AnswerBudget {
    /// Most bytes that an answer may have.
    fn most(&self) -> usize {
        match self {
            Self::Endless => usize::MAX,
            Self::Own => MAX_OWN_BYTES,
            Self::Layer => MAX_LAYER_BYTES,
            Self::Shared(_) => MAX_SHARED_BYTES,
        }
    }

    /// Takes the budget for an answer that is complete.
    pub(super) fn take_at_once(&self, bytes: usize) -> Result<(), RequestError> {
        match self {
            Self::Shared(budget) if bytes > SMALL_BYTES => budget.take(bytes),
            _ => Ok(()),
        }
    }
}

/// The size of an answer that grows.
#[derive(Debug)]
pub(crate) struct AnswerRoom {
    /// The bytes of keys and values.
    bytes: usize,
    pairs: usize,
    /// The memory that the budget has granted.
    taken: usize,
    budget: AnswerBudget,
}

impl AnswerRoom {
    /// An empty answer of a layer, within a shared budget or within its caller's own.
    pub(crate) fn new(budget: Option<Arc<dyn MemoryBudget>>) -> Self {
        Self::within(budget.map_or(AnswerBudget::Layer, AnswerBudget::Shared))
    }

    fn within(budget: AnswerBudget) -> Self {
        Self { bytes: 0, pairs: 0, taken: SMALL_BYTES, budget }
    }

    /// Counts one pair with so many bytes.
    ///
    /// # Errors
    /// `Invalid` when the answer gets too large: a client would take a cut answer for complete. Otherwise the shared
    /// budget's error.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), RequestError> {
        self.bytes += bytes;
        self.pairs += 1;
        let most = self.budget.most();
        if self.bytes > most {
            let reason = format!("the answer would be larger than {most} bytes: ask for fewer pairs");
            return Err(RequestError::Invalid { reason });
        }
        let memory = self.bytes + self.pairs * PAIR_BYTES;
        if let AnswerBudget::Shared(budget) = &self.budget
            && memory > self.taken
        {
            let step = (memory - self.taken).max(self.taken.min(STEP_BYTES));
            budget.take(step)?;
            self.taken += step;
        }
        Ok(())
    }

    /// Begins another answer within the bytes that are granted. Returns the size of the last one.
    pub(crate) fn clear(&mut self) -> usize {
        self.pairs = 0;
        std::mem::take(&mut self.bytes)
    }
}

/// The pairs of an answer.
#[derive(Debug)]
pub(super) struct Pairs {
    pairs: Vec<Pair>,
    room: AnswerRoom,
    /// The unused rest of the newest buffer.
    buffer: BytesMut,
}

impl Pairs {
    pub(super) fn within(budget: AnswerBudget) -> Self {
        Self { pairs: Vec::new(), room: AnswerRoom::within(budget), buffer: BytesMut::new() }
    }

    /// # Errors
    /// Those of [`AnswerRoom::take`].
    pub(super) fn add(&mut self, key: Bytes, value: Bytes) -> Result<(), RequestError> {
        self.room.take(key.len() + value.len())?;
        self.pairs.push((key, value));
        Ok(())
    }

    /// Adds a copy of a pair. Only a server's answers share buffers: a program may keep one key, and would keep its
    /// buffer with it.
    ///
    /// # Errors
    /// Those of [`AnswerRoom::take`].
    pub(super) fn copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), RequestError> {
        let bytes = key.len() + value.len();
        if bytes > BUFFER_BYTES / 8 || !matches!(self.room.budget, AnswerBudget::Shared(_)) {
            return self.add(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        }
        if self.buffer.capacity() < bytes {
            // Buffers grow with the answer, so that a small answer takes little memory.
            self.buffer = BytesMut::with_capacity((4 * (self.bytes() + bytes)).min(BUFFER_BYTES));
        }
        let [key, value] = [key, value].map(|part| {
            self.buffer.extend_from_slice(part);
            self.buffer.split().freeze()
        });
        self.add(key, value)
    }

    pub(super) fn bytes(&self) -> usize {
        self.room.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.pairs.iter().map(|(key, _)| key)
    }

    pub(super) fn into_inner(self) -> Vec<Pair> {
        self.pairs
    }

    pub(super) fn stats(&self, range: KeyRange) -> ReadStats {
        ReadStats { range, keys: self.pairs.len() as u64, bytes: self.bytes() as u64 }
    }
}

/// The pairs of an answer, encoded as they are read. A pair needs no allocation and no reference count of its own.
#[derive(Debug)]
pub(super) struct EncodedAnswer {
    pairs: EncodedPairs,
    room: AnswerRoom,
    first_key: Option<Bytes>,
    last_key: Vec<u8>,
}

impl EncodedAnswer {
    pub(super) fn within(budget: AnswerBudget) -> Self {
        Self { pairs: EncodedPairs::default(), room: AnswerRoom::within(budget), first_key: None, last_key: Vec::new() }
    }

    /// # Errors
    /// Those of [`AnswerRoom::take`].
    pub(super) fn copy(&mut self, key: &[u8], value: &[u8]) -> Result<(), RequestError> {
        self.room.take(key.len() + value.len())?;
        self.pairs.push(key, value);
        self.first_key.get_or_insert_with(|| Bytes::copy_from_slice(key));
        key.clone_into(&mut self.last_key);
        Ok(())
    }

    pub(super) fn bytes(&self) -> usize {
        self.room.bytes
    }

    pub(super) fn into_inner(self) -> EncodedPairs {
        self.pairs
    }

    /// The load lies between the first and the last pair. Without a pair it lies in `span`.
    pub(super) fn stats(&self, span: KeyRange) -> ReadStats {
        let range = match &self.first_key {
            None => span,
            Some(first) if *first <= self.last_key => KeyRange::new(first.clone(), successor(&self.last_key)),
            Some(first) => KeyRange::new(self.last_key.clone(), successor(first)),
        };
        ReadStats { range, keys: self.room.pairs as u64, bytes: self.bytes() as u64 }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use parking_lot::Mutex;

    use super::*;

    /// A budget of so many bytes.
    #[derive(Debug)]
    struct Bounded(Mutex<usize>);

    impl MemoryBudget for Bounded {
        fn take(&self, bytes: usize) -> Result<(), RequestError> {
            let mut left = self.0.lock();
            *left = left.checked_sub(bytes).ok_or(RequestError::ServerIsBusy { reason: "full" })?;
            Ok(())
        }
    }

    #[test]
    fn an_answer_has_room_for_so_much_and_no_more() {
        let half = Bytes::from(vec![0; MAX_OWN_BYTES / 2]);
        let mut found = Pairs::within(AnswerBudget::Own);
        found.add("".into(), half.clone()).unwrap();
        found.add("".into(), half).unwrap();
        assert!(matches!(found.add("".into(), "c".into()), Err(RequestError::Invalid { .. })));
    }

    #[test]
    fn only_the_small_pairs_of_a_server_share_their_memory() {
        let shared = AnswerBudget::Shared(Arc::new(Bounded(Mutex::new(usize::MAX))));
        for (budget, shares) in [(shared, true), (AnswerBudget::Own, false)] {
            let expected: Vec<Pair> =
                (0..3000).map(|bytes| (vec![1; bytes % 7].into(), vec![bytes as u8; bytes].into())).collect();
            let mut found = Pairs::within(budget);
            expected.iter().for_each(|(key, value)| found.copy(key, value).unwrap());
            let found = found.into_inner();
            assert_eq!((found[100].1.is_unique(), found[2999].1.is_unique()), (!shares, true));
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn encoded_pairs_count_as_load_and_against_the_budget() {
        for keys in [["c", "d", "f"], ["f", "d", "c"]] {
            let mut found = EncodedAnswer::within(AnswerBudget::Shared(Arc::new(Bounded(Mutex::new(0)))));
            assert_eq!(found.stats(KeyRange::all()).range, KeyRange::all());
            keys.iter().for_each(|key| found.copy(key.as_bytes(), b"value").unwrap());
            let expected = ReadStats { range: KeyRange::new("c", "f\0"), keys: 3, bytes: 18 };
            assert_eq!(found.stats(KeyRange::all()), expected);
            assert!(matches!(found.copy(b"g", &vec![0; SMALL_BYTES]), Err(RequestError::ServerIsBusy { .. })));
        }
    }

    #[test]
    fn short_pairs_count_with_their_memory() {
        let mut room = AnswerRoom::new(Some(Arc::new(Bounded(Mutex::new(8 * STEP_BYTES)))));
        let mut pairs: usize = 0;
        while pairs < 1_000_000 && room.take(8).is_ok() {
            pairs += 1;
        }
        assert!((40_000..60_000).contains(&pairs), "{pairs}");
        assert_eq!(room.clear(), 8 * (pairs + 1), "the region's load counts only keys and values");
    }

    #[test]
    fn small_answers_take_no_shared_room_and_large_ones_take_enough() {
        let budget = Arc::new(Bounded(Mutex::new(2 * STEP_BYTES)));
        let shared = || AnswerBudget::Shared(budget.clone());
        Pairs::within(shared()).add("".into(), vec![0; SMALL_BYTES - PAIR_BYTES].into()).unwrap();
        shared().take_at_once(SMALL_BYTES).unwrap();
        assert_eq!(*budget.0.lock(), 2 * STEP_BYTES);
        let mut found = Pairs::within(shared());
        found.add("".into(), vec![0; SMALL_BYTES].into()).unwrap();
        assert_eq!(*budget.0.lock(), 2 * STEP_BYTES - SMALL_BYTES);
        found.add("".into(), vec![0; 2 * STEP_BYTES - 2 * PAIR_BYTES].into()).unwrap();
        assert_eq!(*budget.0.lock(), 0);
        assert!(matches!(found.add("".into(), vec![0; STEP_BYTES].into()), Err(RequestError::ServerIsBusy { .. })));
        assert!(shared().take_at_once(SMALL_BYTES + 1).is_err());
    }
}
