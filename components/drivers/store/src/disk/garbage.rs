//! For how long the collection of blob files has made no progress (D20).

use std::time::Duration;

use engine::BlobGarbage;
use parking_lot::Mutex;
use types::Instant;

/// The newest garbage, and the time since which it is stuck.
#[derive(Default)]
pub(crate) struct GarbageWatch(Mutex<Option<(BlobGarbage, Instant)>>);

impl GarbageWatch {
    /// Notes what the engine tells. Beside an obstacle a deleted file is no progress: a file of garbage alone needs no
    /// collection.
    pub(crate) fn note(&self, garbage: Option<BlobGarbage>, now: Instant) {
        let mut seen = self.0.lock();
        *seen = garbage.map(|garbage| match *seen {
            Some((before, since)) if garbage.obstacle.is_some() || garbage.disk_bytes >= before.disk_bytes => {
                (garbage, since)
            }
            _ => (garbage, now),
        });
    }

    /// Much garbage, and for how long it has been stuck.
    pub(crate) fn stuck(&self, now: Instant) -> Option<(BlobGarbage, Duration)> {
        self.0.lock().map(|(garbage, since)| (garbage, now.since(since)))
    }
}

#[cfg(test)]
mod tests {
    use engine::BlobObstacle;

    use super::*;

    #[test]
    fn garbage_is_stuck_until_the_collection_deletes_a_file() {
        let watch = GarbageWatch::default();
        let stuck_at = |second, garbage| {
            let now = Instant::ORIGIN + Duration::from_secs(second);
            watch.note(garbage, now);
            watch.stuck(now).map(|(_, time)| time.as_secs())
        };
        let much = |disk_bytes, obstacle| Some(BlobGarbage { bytes: 50, disk_bytes, obstacle });
        assert_eq!(stuck_at(1, much(100, None)), Some(0));
        assert_eq!(stuck_at(2, much(110, None)), Some(1));
        assert_eq!(stuck_at(3, much(105, None)), Some(0));
        assert_eq!(stuck_at(4, much(100, Some(BlobObstacle::NoSpace))), Some(1));
        assert_eq!(stuck_at(5, None), None);
        assert_eq!(stuck_at(6, much(100, Some(BlobObstacle::Pinned))), Some(0));
    }
}
