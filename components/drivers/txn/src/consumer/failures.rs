//! The keys whose takes have failed. Looks pass them for a while, so that they stop no other key (T36).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use types::Instant;

/// The pause of a key doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// A key is forgotten so long after its pause: another consumer may have taken it.
const MEMORY: Duration = Duration::from_secs(600);
/// The most keys that are passed.
const MAX_KEYS: usize = 16 << 10;

#[derive(Default)]
pub struct Failures {
    pauses: BTreeMap<Bytes, Pause>,
    /// Whether a take has failed since the last look.
    is_fresh: bool,
}

struct Pause {
    length: Duration,
    end: Instant,
}

impl Failures {
    pub fn note(&mut self, key: &[u8], now: Instant) {
        self.is_fresh = true;
        let last = self.pauses.remove(key);
        let length = last.map_or(FIRST_PAUSE, |last| LONGEST_PAUSE.min(2 * last.length));
        if self.pauses.len() < MAX_KEYS {
            self.pauses.insert(Bytes::copy_from_slice(key), Pause { length, end: now + length });
        }
    }

    pub fn forget(&mut self, key: &[u8]) {
        self.pauses.remove(key);
    }

    /// The keys whose pause lasts.
    pub fn paused(&mut self, now: Instant) -> BTreeSet<Bytes> {
        self.pauses.retain(|_, pause| now < pause.end + MEMORY);
        self.pauses.iter().filter(|(_, pause)| now < pause.end).map(|(key, _)| key.clone()).collect()
    }

    /// All keys, for the first look after a failure. Pauses alone would not do: a worker may be slower than they are.
    pub fn all_if_fresh(&mut self) -> Option<BTreeSet<Bytes>> {
        std::mem::take(&mut self.is_fresh).then(|| self.pauses.keys().cloned().collect())
    }
}
