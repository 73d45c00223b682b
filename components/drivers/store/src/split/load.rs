//! Where to split a busy region: at a key that divides its requests into two groups of about the same weight, if both
//! groups will continue.
//!
//! Some requests wander through the keys, as those of appends and queues do. After a split, one side would get no more
//! requests, and the other would be as busy as before. So a region is not split if its latest requests have moved away
//! from the earlier ones.

use std::time::Duration;

use bytes::Bytes;
use types::KeyRange;

use crate::config::SplitConfig;
use crate::regions::effort::Effort;
use crate::regions::flow::RegionFlow;

/// The fewest sampled requests for a decision. Fewer samples say nothing about where the load lies.
const MIN_SAMPLES: usize = 32;

/// Each side of a split must get at least 1/4 of the requests. A split that moves less load only adds a region.
const LEAST_SHARE: usize = 4;

/// At most 1/4 of the requests may span both sides, because each of those becomes two requests after the split.
const MOST_ACROSS_SHARE: usize = 4;

/// Each half of each side must get at least 1/16 of the newest samples. See `go_on`.
const LATEST_PER_HALF: usize = 16;

impl SplitConfig {
    /// Returns whether a region is busy: whether the requests or bytes in `passed`, divided by `time`, reach a
    /// configured rate.
    pub(crate) fn is_busy(&self, passed: RegionFlow, time: Duration) -> bool {
        let exceeds = |amount: u64, per_second: u64| {
            per_second > 0 && u128::from(amount) * 1_000 >= u128::from(per_second) * time.as_millis().max(1)
        };
        exceeds(passed.requests, self.busy_requests_per_second)
            || exceeds(passed.written_bytes + passed.read_bytes, self.busy_bytes_per_second)
    }

    /// Returns whether the CPU time of a region's leader limits the region's throughput (B12). The stored procedures of
    /// a region run one group commit at a time, so half a core is a high load for its writes. Reads can use all cores,
    /// and cost the leader about twice the measured time of their evaluation.
    pub(crate) fn is_bottleneck(&self, effort: Effort, time: Duration) -> bool {
        2 * effort.writes > time || 3 * (effort.writes + effort.reads) > time * self.cores.max(1) as u32
    }
}

/// Returns the key, strictly inside of the region, that divides the sampled requests most evenly. `samples` has the key
/// range of each request, with the newest last.
///
/// Returns `None` if no split would lower the load for long: all requests are for one key, too many requests span both
/// sides of any key, or the hot spot is moving.
pub(crate) fn split_key(region: &KeyRange, samples: &[KeyRange]) -> Option<Bytes> {
    if samples.len() < MIN_SAMPLES {
        return None;
    }
    let mut starts: Vec<&Bytes> = samples.iter().map(|range| &range.start).collect();
    let mut ends: Vec<&Bytes> = samples.iter().map(|range| &range.end).filter(|end| !end.is_empty()).collect();
    starts.sort_unstable();
    ends.sort_unstable();
    let inside = |key: &&&Bytes| **key > &region.start && region.contains(key);
    let mut best: Option<((usize, usize), &Bytes)> = None;
    for key in starts.iter().chain(&ends).filter(inside) {
        let left = ends.partition_point(|end| end <= key);
        let right = samples.len() - starts.partition_point(|start| start < key);
        let lighter = left.min(right);
        let apart = left + right;
        let moves = lighter * LEAST_SHARE >= samples.len();
        let parts = (samples.len() - apart) * MOST_ACROSS_SHARE <= samples.len();
        if moves && parts && best.is_none_or(|(weight, _)| (lighter, apart) > weight) {
            best = Some(((lighter, apart), key));
        }
    }
    best.map(|(_, key)| key.clone()).filter(|key| go_on(samples, key))
}

/// Returns whether the load on both sides of `key` stays where it was. Each side is divided at the median of its older
/// samples. The newest quarter of the samples must hit all four parts; otherwise the hot spot is moving.
///
/// A request counts at the end of its range. Its start would mislead: a scan for the first entry of a queue always
/// begins at the same key.
fn go_on(samples: &[KeyRange], key: &Bytes) -> bool {
    let (earlier, latest) = samples.split_at(samples.len() / 4 * 3);
    let end = |range: &KeyRange| (!range.end.is_empty()).then(|| range.end.clone());
    let mut earlier: Vec<Bytes> = earlier.iter().filter_map(end).collect();
    let latest: Vec<Bytes> = latest.iter().filter_map(end).collect();
    earlier.sort_unstable();
    let (left, right) = earlier.split_at(earlier.partition_point(|end| end <= key));
    let (Some(left), Some(right)) = (left.get(left.len() / 2), right.get(right.len() / 2)) else { return false };
    // A single hot key is the median of its side, so it must count for both halves.
    let halves: [&dyn Fn(&Bytes) -> bool; 4] =
        [&|end| end <= left, &|end| left <= end && end <= key, &|end| key < end && end <= right, &|end| right <= end];
    halves.iter().all(|lies_in| {
        let requests = latest.iter().filter(|end| lies_in(end)).count();
        requests * LATEST_PER_HALF >= latest.len().max(1)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use types::seed::Rng;

    use super::*;

    fn point(key: u64) -> KeyRange {
        let key = format!("key{key:06}");
        KeyRange { end: format!("{key}\0").into(), start: key.into() }
    }

    fn region() -> KeyRange {
        KeyRange::new("key", "kez")
    }

    fn key_number(key: &Bytes) -> u64 {
        std::str::from_utf8(&key[3..9]).unwrap().parse().unwrap()
    }

    #[test]
    fn uniform_load_is_cut_in_its_middle() {
        let mut rng = Rng::new(1);
        let samples: Vec<_> = (0..128).map(|_| point(rng.below(1_000))).collect();
        let key = split_key(&region(), &samples).unwrap();
        assert!((400..600).contains(&key_number(&key)), "{key:?}");
    }

    #[test]
    fn the_middle_is_that_of_the_load_and_not_of_the_keys() {
        let mut rng = Rng::new(1);
        let samples = (0..128).map(|at| point(if at % 8 == 0 { rng.below(1_000) } else { 900 + rng.below(20) }));
        let key = split_key(&region(), &samples.collect::<Vec<_>>()).unwrap();
        assert!((900..920).contains(&key_number(&key)), "{key:?}");
    }

    #[test]
    fn one_hot_key_is_not_cut() {
        assert_eq!(split_key(&region(), &vec![point(7); 128]), None);
        let mut rng = Rng::new(1);
        // Seven in eight requests are for one key. Whichever side that key is on, the other side gets almost no load.
        let samples: Vec<_> = (0..128).map(|at| point(if at % 8 == 0 { rng.below(1_000) } else { 500 })).collect();
        assert_eq!(split_key(&region(), &samples), None);
    }

    #[test]
    fn two_hot_keys_are_cut_apart_once() {
        let samples: Vec<_> = (0..128).map(|at| point(at % 2)).collect();
        let key = split_key(&region(), &samples).unwrap();
        assert!(key > point(0).start && key <= point(1).start, "{key:?}");
        let right = KeyRange { start: key, ..region() };
        assert_eq!(split_key(&right, &vec![point(1); 128]), None, "what is left is one hot key");
        let at_start = KeyRange { start: point(1).start, ..region() };
        assert_eq!(split_key(&at_start, &vec![point(1); 128]), None, "nor is it cut off at its own start");
    }

    /// Returns the samples of clients that take turns. Each client begins at one of the keys `from`, and moves to
    /// higher keys.
    fn marching(from: &[u64]) -> Vec<KeyRange> {
        let at = |step: u64| point(from[step as usize % from.len()] + step);
        (0..128).map(at).collect()
    }

    #[test]
    fn appends_are_not_cut() {
        assert_eq!(split_key(&region(), &marching(&[0])), None);
        assert_eq!(split_key(&region(), &marching(&[0, 9, 4, 7])), None, "by several writers, a little out of order");
    }

    /// The consumer follows the producer, so sooner or later it passes any split key between the two.
    #[test]
    fn queues_are_not_cut() {
        for length in [1, 10, 40, 64, 100, 128, 200, 100_000] {
            assert_eq!(split_key(&region(), &marching(&[0, length])), None, "{length} entries wait");
            let consumer = |at: u64| if at.is_multiple_of(3) { KeyRange::new("key", point(at).end) } else { point(at) };
            let polled = (0..128).map(|at| if at % 2 == 0 { consumer(at) } else { point(length + at) });
            assert_eq!(
                split_key(&region(), &polled.collect::<Vec<_>>()),
                None,
                "{length} wait, the first is looked for"
            );
        }
    }

    #[test]
    fn requests_that_wander_are_not_cut() {
        let mut rng = Rng::new(1);
        let mut wander = |stay: u64, places: u64| {
            let samples = (0..128).map(|at| point(at / stay % places * 100 + rng.below(20)));
            assert_eq!(split_key(&region(), &samples.collect::<Vec<_>>()), None, "{stay} requests in each of {places}");
        };
        [10, 20, 32, 40, 64].into_iter().for_each(|stay| wander(stay, 128));
        [32, 64].into_iter().for_each(|stay| wander(stay, 2));
    }

    #[test]
    fn two_hot_ranges_that_stay_are_cut_apart() {
        let mut rng = Rng::new(1);
        let samples: Vec<_> = (0..128).map(|_| point(rng.below(2) * 500 + rng.below(20))).collect();
        let key = split_key(&region(), &samples).unwrap();
        assert!((19..=500).contains(&key_number(&key)), "{key:?}");
    }

    #[test]
    fn ranges_are_not_cut_through() {
        let all = vec![KeyRange::new("key0", "key9"); 128];
        assert_eq!(split_key(&region(), &all), None, "each would need both sides");
        assert_eq!(split_key(&region(), &vec![KeyRange::all(); 128]), None);
        let halves =
            (0..128).map(|at| if at % 2 == 0 { KeyRange::new("key1", "key5") } else { KeyRange::new("key5", "key8") });
        assert_eq!(split_key(&region(), &halves.collect::<Vec<_>>()).as_deref(), Some(&b"key5"[..]));
    }

    #[test]
    fn what_lies_outside_is_no_place_to_cut() {
        let samples: Vec<_> = (0..128).map(point).collect();
        assert_eq!(split_key(&KeyRange::new("a", "b"), &samples), None);
        assert_eq!(split_key(&region(), &samples[..MIN_SAMPLES - 1]), None, "too few to tell");
    }

    #[test]
    fn busy_is_a_rate() {
        let config =
            SplitConfig { busy_requests_per_second: 100, busy_bytes_per_second: 1_000, ..SplitConfig::default() };
        let flow =
            |requests, read_bytes| RegionFlow { requests, read_bytes, written_bytes: 500, ..RegionFlow::default() };
        let second = Duration::from_secs(1);
        assert!(!config.is_busy(flow(99, 499), second));
        assert!(config.is_busy(flow(100, 0), second) && config.is_busy(flow(0, 500), second));
        assert!(!config.is_busy(flow(100, 0), second * 2));
        assert!(!config.never().is_busy(flow(u64::MAX, u64::MAX / 2), second));
    }
}
