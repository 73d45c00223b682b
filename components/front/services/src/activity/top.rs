//! Samples the requests of the last ten seconds, from which `ctl top` estimates the load.
//!
//! An ordinary request becomes a sample with a chance of one in `stride`. The stride adapts to the rate of requests. A
//! large, slow or conflicting request counts as several *units*, and its chance is that many times higher, up to
//! certainty. Each sample is weighted by the inverse of its chance (the Horvitz-Thompson estimator). Each request draws
//! a random number of its own, so a periodic load cannot fall in step with the sampling.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use layer::slow::cut;
use overview::activity::{Load, MAX_KEY_BYTES, MAX_ROWS, Top, TopRow, name_of, prefix_below, prefix_of};
use overview::answers::HexBytes;
use parking_lot::Mutex;
use rights::ETCD_KEYS;

use crate::access::{Access, Client};

const SECONDS: usize = 10;
/// The stride doubles when one second has this many samples. A steady load gives half as many.
const MAX_SAMPLES: usize = 512;
/// A request counts as one more unit for each `UNIT_BYTES` of its size, and for each `UNIT_MS` of its duration.
const UNIT_BYTES: u64 = 4096;
const UNIT_MS: u64 = 64;
const CONFLICT_UNITS: u64 = 3;
const MAX_UNITS: u64 = 1 << 20;

/// What a request has cost.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    /// The size of the request and its answer together.
    pub(super) bytes: u64,
    /// The time that the request has spent in the server.
    pub(super) time: Duration,
    /// Whether the request has met a lock or a newer write.
    pub(super) is_conflict: bool,
    /// Whether this is an answer of a watch. That adds bytes to the load, but no request.
    pub(super) is_event: bool,
}

impl Cost {
    #[inline]
    fn units(self) -> u64 {
        let conflict = if self.is_conflict { CONFLICT_UNITS } else { 0 };
        (1 + self.bytes / UNIT_BYTES + self.time.as_millis() as u64 / UNIT_MS + conflict).min(MAX_UNITS)
    }

    #[inline]
    fn is_taken(self, draw: u32, stride: u64) -> bool {
        (u64::from(draw).saturating_mul(stride) >> u32::BITS) < self.units()
    }
}

struct Sample {
    client: Client,
    /// The position of the sample's key in `Second::keys`.
    key: Range<usize>,
    cost: Cost,
    draw: u32,
}

struct Second {
    start: Instant,
    stride: u64,
    samples: Vec<Sample>,
    /// The keys of the samples, one after the other. The keys of dropped samples stay: at most [`MAX_SAMPLES`] for each
    /// doubling of the stride.
    keys: Vec<u8>,
}

impl Second {
    fn new(stride: u64) -> Self {
        Self { start: Instant::now(), stride, samples: Vec::new(), keys: Vec::new() }
    }
}

/// Estimates the load of one server by client, prefix and key.
pub struct Sampler {
    draws: AtomicU64,
    /// A copy of the stride of `current`, which requests read without locking that mutex.
    stride: AtomicU64,
    current: Mutex<Second>,
    /// The finished seconds with their exact lengths, the oldest first. `top` uses only these, so that all stores
    /// report periods of equal length.
    past: Mutex<VecDeque<(Duration, Arc<Second>)>>,
}

impl Default for Sampler {
    fn default() -> Self {
        Self { draws: 0.into(), stride: 1.into(), current: Mutex::new(Second::new(1)), past: Mutex::default() }
    }
}

impl Sampler {
    /// Notes a request that has ended. `key` is as the client has sent it.
    #[inline]
    pub(super) fn note(&self, access: &Access, key: &[u8], is_etcd: bool, cost: Cost) {
        let draw = self.draw();
        if cost.is_taken(draw, self.stride.load(Ordering::Relaxed)) {
            self.take(access, key, is_etcd, cost, draw);
        }
    }

    /// Returns a random number: the upper half of `SplitMix64`. It is never 0, because no stride could drop a sample
    /// with that number.
    #[inline]
    fn draw(&self) -> u32 {
        let bits = self.draws.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits >> u32::BITS) as u32 | 1
    }

    #[inline(never)]
    fn take(&self, access: &Access, key: &[u8], is_etcd: bool, cost: Cost, draw: u32) {
        let client = access.client();
        let mut current = self.current.lock();
        let start = current.keys.len();
        if is_etcd {
            current.keys.extend_from_slice(ETCD_KEYS);
        }
        let room = MAX_KEY_BYTES - (current.keys.len() - start);
        current.keys.extend_from_slice(cut(key, room));
        let key = start..current.keys.len();
        current.samples.push(Sample { client, key, cost, draw });
        while current.samples.len() >= MAX_SAMPLES {
            let stride = current.stride * 2;
            current.samples.retain(|sample| sample.cost.is_taken(sample.draw, stride));
            current.stride = stride;
            self.stride.store(stride, Ordering::Relaxed);
        }
    }

    /// Ends the current second, and chooses the stride for the next one. The status port calls this each second.
    pub fn tick(&self) {
        let mut current = self.current.lock();
        let stride = (current.stride * current.samples.len() as u64).div_ceil(MAX_SAMPLES as u64 / 2).max(1);
        let ended = std::mem::replace(&mut *current, Second::new(stride));
        self.stride.store(stride, Ordering::Relaxed);
        drop(current);
        let mut past = self.past.lock();
        past.push_back((ended.start.elapsed(), Arc::new(ended)));
        if past.len() > SECONDS {
            past.pop_front();
        }
    }

    /// Returns the load of the last seconds on the keys below `parent`. The rows for prefixes lie one level below
    /// `parent`.
    pub fn top(&self, parent: &[u8]) -> Top {
        let past = self.past.lock().clone();
        let mut top = Top::default();
        for (length, second) in past {
            top.period_ms += length.as_millis() as u64;
            for Sample { client, key, cost, .. } in &second.samples {
                let key = &second.keys[key.clone()];
                if !key.starts_with(parent) {
                    continue;
                }
                let prefix =
                    if parent.is_empty() { prefix_of(key) } else { prefix_below(parent.len(), key).unwrap_or(parent) };
                let requests = (second.stride as f64 / cost.units() as f64).max(1.0);
                let load = Load {
                    requests: if cost.is_event { 0.0 } else { requests },
                    bytes: requests * cost.bytes as f64,
                    time_ms: requests * cost.time.as_secs_f64() * 1e3,
                    conflicts: if cost.is_conflict { requests } else { 0.0 },
                };
                let row = |name, key: &[u8]| TopRow { name, key_hex: HexBytes(Bytes::copy_from_slice(key)), load };
                top.total.add(load);
                top.clients.push(row(client.to_string(), &[]));
                top.prefixes.push(row(name_of(prefix), prefix));
                top.keys.push(row(key_name(key), key));
            }
        }
        top.group(MAX_ROWS);
        top
    }
}

/// Returns the start of a key as printable text. A key of the client library's typed tables is shown by its decoded
/// parts.
pub(super) fn key_name(key: &[u8]) -> String {
    if key.is_empty() || key == ETCD_KEYS {
        return "(no key)".to_owned();
    }
    let key = cut(key, MAX_KEY_BYTES);
    txn::TableKey::of(key).map_or_else(|| name_of(key), |key| key.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn load(top: &Top, prefix: &str) -> Load {
        top.prefixes.iter().find(|row| row.name == prefix).unwrap().load
    }

    #[test]
    fn a_periodic_pattern_cannot_fool_the_stride() {
        let client = Access::STORE;
        for period in [2, 3, 4, 5, 8, 16, 64] {
            let sampler = Sampler::default();
            for _ in 0..SECONDS {
                for number in 0..16_384 {
                    let key = if number % period == 0 { b"a/1" } else { b"b/1" };
                    sampler.note(&client, key, false, Cost::default());
                }
                sampler.tick();
            }
            let top = sampler.top(b"");
            let share = load(&top, "a/").requests / top.total.requests;
            assert!((share - 1.0 / f64::from(period)).abs() < 0.04, "{share} with a period of {period}");
            assert!((top.total.requests / 163_840.0 - 1.0).abs() < 0.08, "{:?}", top.total);
        }
    }

    #[test]
    fn a_large_request_counts_once_among_many_and_is_forgotten() {
        let client = Access::STORE;
        let sampler = Sampler::default();
        for number in 0..20_000 {
            sampler.note(&client, b"a/1", false, Cost::default());
            if number == 10_000 {
                let cost = Cost { bytes: 4_000_000, time: Duration::from_secs(1), is_conflict: true, is_event: false };
                sampler.note(&client, b"/b/1", true, cost);
            }
        }
        sampler.tick();
        assert_eq!(
            load(&sampler.top(b""), "etcd /b/"),
            Load { requests: 1.0, bytes: 4e6, time_ms: 1e3, conflicts: 1.0 }
        );
        (0..SECONDS).for_each(|_| sampler.tick());
        assert_eq!(sampler.top(b"").total, Load::default());
        assert_eq!(sampler.stride.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_prefix_shows_its_next_level_and_events_are_no_requests() {
        let sampler = Sampler::default();
        for (key, is_event) in [("/r/pods/a", false), ("/r/pods/b", true), ("/r/nodes/a", false), ("/s/t/u", false)] {
            sampler.note(&Access::STORE, key.as_bytes(), true, Cost { bytes: 5, is_event, ..Cost::default() });
        }
        sampler.tick();
        let top = sampler.top(b"etcd/k//r/");
        assert_eq!((top.prefixes.len(), top.total.requests), (2, 2.0));
        assert_eq!(load(&top, "etcd /r/pods/"), Load { requests: 1.0, bytes: 10.0, ..Load::default() });
    }

    #[test]
    fn a_flood_of_large_requests_takes_bounded_memory() {
        let sampler = Sampler::default();
        for _ in 0..10_000 {
            sampler.note(&Access::STORE, &[7; 4096], false, Cost { bytes: u64::MAX, ..Cost::default() });
        }
        let current = sampler.current.lock();
        assert!(current.samples.len() < MAX_SAMPLES);
        assert!(current.keys.len() < 8 * MAX_SAMPLES * MAX_KEY_BYTES);
        assert!(current.samples.iter().all(|sample| sample.key.len() == MAX_KEY_BYTES));
    }
}
