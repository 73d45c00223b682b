//! Remembers the keys of a job queue whose jobs have failed, with a backoff for each key (T36). A *look*, the scan with
//! which a consumer finds its next key, skips these keys for a while. Otherwise one bad job at the head of the queue
//! would block all others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use types::Instant;

/// The backoff after a key's first failure. It doubles with each further failure, up to `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// A key is forgotten this long after the end of its backoff, because another consumer may have taken it.
const MEMORY: Duration = Duration::from_secs(600);
/// The most failed keys that are remembered. Further ones get no backoff.
const MAX_KEYS: usize = 16 << 10;

#[derive(Default)]
pub struct Failures {
    pauses: BTreeMap<Bytes, Pause>,
    /// Whether a job has failed since the last look.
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

    /// Returns the keys whose backoff has not ended.
    pub fn paused(&mut self, now: Instant) -> BTreeSet<Bytes> {
        self.pauses.retain(|_, pause| now < pause.end + MEMORY);
        self.pauses.iter().filter(|(_, pause)| now < pause.end).map(|(key, _)| key.clone()).collect()
    }

    /// Returns all remembered keys if this is the first look after a failure, so that the look can try the other keys
    /// first. The backoffs alone are not enough: a slow worker may come back only after they have ended.
    pub fn all_if_fresh(&mut self) -> Option<BTreeSet<Bytes>> {
        std::mem::take(&mut self.is_fresh).then(|| self.pauses.keys().cloned().collect())
    }
}
