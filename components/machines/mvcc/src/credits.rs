//! Lease keep-alives that the leader answers from memory (X13). One write stores the TTL plus a *credit* of 60 s, so a
//! new leader ends no lease early.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use types::range::copied;
use types::{Instant, Timestamp, planted};

/// A renewal with a credit stores so much more than its lease's time to live.
pub const CREDIT: Duration = Duration::from_secs(60);
/// The leader uses this part of a credit. The rest is for unequal clocks.
const OPEN_FOR: Duration = Duration::from_secs(50);
/// A note goes when its last renewal is a time to live old, or so old. Its lease may have been revoked.
const MEMORY: Duration = Duration::from_secs(3600);
/// The most notes, and the longest key of a note. Further renewals are written.
const MAX_NOTES: usize = 256 << 10;
const MAX_NOTE_BYTES: usize = 64;

#[derive(Default)]
pub(crate) struct Credits {
    /// The tenure's first request. No earlier tenure has answered a renewal that was called after this moment.
    began: OnceLock<Instant>,
    notes: Mutex<Notes>,
}

#[derive(Default)]
struct Notes {
    /// By the plain key of the lease's record.
    by_key: BTreeMap<Bytes, Note>,
    next_sweep: Instant,
}

struct Note {
    /// The version of the record that has the credit.
    version: Timestamp,
    ttl_ms: u64,
    open_until: Instant,
    renewed_at: Instant,
}

impl Credits {
    pub(crate) fn note_request(&self, now: Instant) {
        self.began.get_or_init(|| now);
    }

    /// Call it before the version is written: a reaper counts from the moment at which it sees that version.
    pub(crate) fn open(&self, key: &Bytes, version: Timestamp, answer: &Bytes, now: Instant) {
        let Ok(ttl_ms) = answer[..].try_into().map(u64::from_be_bytes) else { return };
        let Notes { by_key, next_sweep } = &mut *self.notes.lock();
        if now >= *next_sweep {
            *next_sweep = now + CREDIT;
            by_key.retain(|_, note| now.since(note.renewed_at) < MEMORY.min(Duration::from_millis(note.ttl_ms)));
        }
        if (by_key.len() < MAX_NOTES || by_key.contains_key(key)) && key.len() <= MAX_NOTE_BYTES {
            let note = Note { version, ttl_ms, open_until: now + OPEN_FOR, renewed_at: now };
            by_key.insert(copied(key), note);
        }
    }

    /// Counts a renewal and gives its answer, if the newest version of the record has an open credit.
    pub(crate) fn renew(&self, key: &[u8], version: Timestamp, now: Instant) -> Option<Bytes> {
        let mut notes = self.notes.lock();
        let note = notes.by_key.get_mut(key).filter(|note| now < note.open_until)?;
        if note.version != version && !planted!("credit-ignores-record") {
            return None;
        }
        note.renewed_at = note.renewed_at.max(now);
        Some(copied(note.ttl_ms.to_be_bytes()))
    }

    /// How long the last renewal still keeps its lease. Zero closes the credit, because a revoke may follow.
    pub(crate) fn left(&self, key: &[u8], ttl: Duration, now: Instant) -> Duration {
        let mut notes = self.notes.lock();
        let Some(note) = notes.by_key.get_mut(key) else { return Duration::ZERO };
        let left = ttl.saturating_sub(now.since(note.renewed_at));
        if left.is_zero() && !planted!("credit-stays-open") {
            // The note stays: a late question may be about an earlier lease with this id, and with a shorter time.
            note.open_until = Instant::ORIGIN;
        }
        left
    }

    /// The notes have all renewals of this last time that still keep a lease.
    pub(crate) fn known(&self, now: Instant) -> Duration {
        self.began.get().map_or(Duration::ZERO, |began| now.since(*began).min(MEMORY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_question_closes_a_credit_and_keeps_its_renewals() {
        let seconds = Duration::from_secs;
        let at = |second| Instant::ORIGIN + seconds(second);
        let credits = Credits::default();
        let answer = copied(10_000u64.to_be_bytes());
        credits.open(&"key".into(), Timestamp(7), &answer, at(0));
        assert_eq!(credits.renew(b"key", Timestamp(7), at(3)), Some(answer.clone()));
        assert_eq!(credits.left(b"key", seconds(2), at(5)), Duration::ZERO);
        assert_eq!(credits.renew(b"key", Timestamp(7), at(6)), None);
        assert_eq!(credits.left(b"key", seconds(10), at(10)), seconds(3));
        credits.open(&"other".into(), Timestamp(8), &answer, at(60));
        assert_eq!(credits.notes.lock().by_key.len(), 1);
    }
}
