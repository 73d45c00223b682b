//! Keeps the most recent slow requests of a server in memory. They include those that got no line in the server's log,
//! which limits the rate of such lines.

use std::collections::VecDeque;

use layer::slow::{MAX_TEXT_BYTES, Slow, cut};
use overview::activity::{SlowRequest, text};
use parking_lot::Mutex;
use runtime::clock::{SystemWallClock, WallClock};

use super::top::key_name;

const MAX_REQUESTS: usize = 256;

/// The recent slow requests, the newest first.
#[derive(Default)]
pub(super) struct Recent(Mutex<VecDeque<SlowRequest>>);

impl Recent {
    pub(super) fn add(&self, slow: &Slow<'_>) {
        let request = SlowRequest {
            store_id: None,
            unix_ms: SystemWallClock.unix_ms(),
            request: slow.kind.to_owned(),
            client: if slow.client.is_empty() { "(this store)" } else { slow.client }.to_owned(),
            key: key_name(slow.key),
            bytes: slow.bytes as u64,
            total_ms: slow.total.as_millis() as u64,
            phases: slow.phases.named().into_iter().map(|(name, ms)| (name.to_owned(), ms)).collect(),
            blocked_at: slow.obstacle.map(key_name),
            error: slow.error.as_ref().map(|error| text(cut(error.as_bytes(), MAX_TEXT_BYTES))),
        };
        let mut requests = self.0.lock();
        requests.truncate(MAX_REQUESTS - 1);
        requests.push_front(request);
    }

    pub(super) fn all(&self) -> Vec<SlowRequest> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_requests_and_the_starts_of_their_keys_stay() {
        let recent = Recent::default();
        let long = "€".repeat(999);
        let key = long.as_bytes();
        for bytes in 0..300 {
            recent.add(&Slow { key, bytes, obstacle: Some(key), error: Some("a\nb".to_owned()), ..Slow::default() });
        }
        let all = recent.all();
        assert_eq!((all.len(), all[0].bytes), (MAX_REQUESTS, 299));
        assert_eq!(all[0].key, "€".repeat(42));
        assert_eq!((all[0].blocked_at.as_ref(), all[0].error.as_deref()), (Some(&all[0].key), Some("a\\nb")));
    }
}
