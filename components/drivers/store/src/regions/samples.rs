//! A bounded sample of the keys of recent requests.

use std::borrow::Borrow;

use types::KeyRange;
use types::range::copied;
use types::seed::Rng;

/// Most requests that a sample holds.
pub(super) const MAX_SAMPLES: usize = 128;

/// Requests about longer keys than this are left out, so that a sample stays small.
const MAX_SAMPLED_KEY_BYTES: usize = 1 << 10;

/// A sample begins with this much memory, which is enough for a region with few requests.
const FIRST_BYTES: usize = 256;

/// The keys of sampled requests. They are copies, because a request's bytes may be a slice of a much larger message.
/// Few samples are ever read, so all keys share one allocation.
#[derive(Default)]
pub(crate) struct SampledKeys {
    /// For each request the start and the end, each behind its length as a `u16`.
    bytes: Vec<u8>,
    count: usize,
}

impl SampledKeys {
    /// The keys, in the order of the requests.
    pub(crate) fn ranges(&self) -> Vec<KeyRange> {
        self.iter().map(|[start, end]| KeyRange { start: copied(start), end: copied(end) }).collect()
    }

    fn push(&mut self, bounds: [&[u8]; 2]) {
        if self.count == 0 {
            self.bytes.reserve(FIRST_BYTES);
        }
        for key in bounds {
            let length = u16::try_from(key.len()).expect("long keys are left out");
            self.bytes.extend_from_slice(&length.to_ne_bytes());
            self.bytes.extend_from_slice(key);
        }
        self.count += 1;
    }

    fn iter(&self) -> impl Iterator<Item = [&[u8]; 2]> {
        let mut rest = &self.bytes[..];
        let mut next_key = move || {
            let (length, behind) = rest.split_first_chunk()?;
            rest = behind;
            rest.split_off(..usize::from(u16::from_ne_bytes(*length)))
        };
        std::iter::from_fn(move || Some([next_key()?, next_key()?]))
    }
}

/// A sample in which every request since it was taken last has the same chance to be.
///
/// One request of each stride is taken, at a place drawn by chance so that no regular pattern hides from it. A full
/// sample gives up every second request and doubles the stride.
pub(super) struct Samples {
    rng: Rng,
    stride: u64,
    /// How many requests are let pass before the next one is taken.
    pass: u64,
    taken: SampledKeys,
}

impl Samples {
    /// Nothing yet; chance comes from the seed.
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), stride: 1, pass: 0, taken: SampledKeys::default() }
    }

    /// Notes a request. Its keys are asked for only if the sample takes the request.
    pub(super) fn note<K: Borrow<KeyRange>>(&mut self, keys: impl FnOnce() -> K) {
        if self.pass > 0 {
            self.pass -= 1;
            return;
        }
        if self.taken.count == MAX_SAMPLES {
            let full = std::mem::take(&mut self.taken);
            full.iter().step_by(2).for_each(|bounds| self.taken.push(bounds));
            self.stride *= 2;
        }
        self.pass = self.rng.below(2 * self.stride - 1);
        let keys = keys();
        let KeyRange { start, end } = keys.borrow();
        if start.len().max(end.len()) <= MAX_SAMPLED_KEY_BYTES {
            self.taken.push([start, end]);
        }
    }

    /// Hands the sample out, and begins a new one.
    pub(super) fn take(&mut self) -> SampledKeys {
        (self.stride, self.pass) = (1, 0);
        std::mem::take(&mut self.taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u64) -> KeyRange {
        let key = n.to_be_bytes();
        KeyRange { start: copied(key), end: [&key[..], &[0]].concat().into() }
    }

    #[test]
    fn few_requests_are_all_taken() {
        let mut samples = Samples::new(1);
        (0..MAX_SAMPLES as u64).for_each(|n| samples.note(|| key(n)));
        assert_eq!(samples.take().ranges(), (0..MAX_SAMPLES as u64).map(key).collect::<Vec<_>>());
        assert!(samples.take().ranges().is_empty(), "a sample is handed out once");
    }

    #[test]
    fn of_many_requests_each_has_the_same_chance() {
        let mut samples = Samples::new(1);
        let mut early = 0;
        let mut total = 0;
        for _ in 0..50 {
            (0..100_000).for_each(|n| samples.note(|| key(n)));
            let taken = samples.take().ranges();
            assert!((MAX_SAMPLES / 2..=MAX_SAMPLES).contains(&taken.len()), "{} are taken", taken.len());
            early += taken.iter().filter(|range| range.start < key(50_000).start).count();
            total += taken.len();
        }
        assert!((total * 2 / 5..total * 3 / 5).contains(&early), "{early} of {total} are of the first half");
    }

    #[test]
    fn a_pattern_as_long_as_the_stride_does_not_hide() {
        let mut samples = Samples::new(1);
        (0..1 << 16).for_each(|n| samples.note(|| key(n % 64)));
        let taken = samples.take().ranges();
        let low = taken.iter().filter(|range| range.start < key(32).start).count();
        assert!((taken.len() / 4..taken.len() * 3 / 4).contains(&low), "{low} of {} are low", taken.len());
    }

    #[test]
    fn requests_about_long_keys_are_left_out() {
        let mut samples = Samples::new(1);
        samples.note(|| KeyRange::new(vec![b'k'; MAX_SAMPLED_KEY_BYTES + 1], ""));
        assert!(samples.take().ranges().is_empty());
    }
}
