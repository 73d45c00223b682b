//! Lease keep-alives that a region leader answers from memory (X13).
//!
//! These are the leases of etcd's clients. Each has a *TTL record*: a key that stores its time to live (TTL).
//!
//! A written keep-alive stores the TTL plus 60 s of *TTL slack* in that record. For the next 50 s the slack is *open*:
//! the leader answers further keep-alives without a write, and only keeps a *note* of the last one. If the leader dies
//! with its notes, the stored time still covers these keep-alives, so no lease ends early.
//!
//! A *reaper*, a task that revokes expired leases, asks the leader about these notes before a revoke. The notes belong
//! to one *tenure*: the leadership of one range in one term.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use types::range::copied;
use types::{Instant, Timestamp, planted};

/// The TTL slack: the time that a written keep-alive stores in addition to its lease's time to live.
pub const TTL_SLACK: Duration = Duration::from_secs(60);
/// For how long after the write the leader answers keep-alives from memory. The rest of the slack is a margin for
/// unequal clocks.
const OPEN_FOR: Duration = Duration::from_secs(50);
/// A note is dropped when its last keep-alive is one TTL old, or at this age if that comes first. The bound is needed
/// because a revoke removes no note.
const MEMORY: Duration = Duration::from_secs(3600);
/// The most notes of a tenure. A keep-alive without a note is written.
const MAX_NOTES: usize = 256 << 10;
/// The longest key of a TTL record that gets a note.
const MAX_NOTE_BYTES: usize = 64;

#[derive(Default)]
pub(crate) struct TtlSlacks {
    /// When the tenure's first request arrived. No earlier tenure has answered a keep-alive that was sent after this
    /// moment.
    began: OnceLock<Instant>,
    notes: Mutex<Notes>,
}

#[derive(Default)]
struct Notes {
    /// The notes by the key of the lease's TTL record, without the MVCC encoding.
    by_key: BTreeMap<Bytes, Note>,
    next_sweep: Instant,
}

struct Note {
    /// The commit timestamp of the TTL record that stores the slack.
    version: Timestamp,
    ttl_ms: u64,
    /// Keep-alives are answered from memory until this moment.
    open_until: Instant,
    /// When the last keep-alive arrived.
    renewed_at: Instant,
}

impl TtlSlacks {
    pub(crate) fn note_request(&self, now: Instant) {
        self.began.get_or_init(|| now);
    }

    /// Opens the slack of a keep-alive that will be written at `version`. `answer` is that keep-alive's answer: the TTL
    /// in milliseconds. Call this before the write. A reaper counts the stored time from the moment at which it sees
    /// the new version. The leader's 50 s must begin no later, or the slack might not cover the last keep-alives.
    pub(crate) fn open(&self, key: &Bytes, version: Timestamp, answer: &Bytes, now: Instant) {
        let Ok(ttl_ms) = answer[..].try_into().map(u64::from_be_bytes) else { return };
        let Notes { by_key, next_sweep } = &mut *self.notes.lock();
        if now >= *next_sweep {
            *next_sweep = now + TTL_SLACK;
            by_key.retain(|_, note| now.since(note.renewed_at) < MEMORY.min(Duration::from_millis(note.ttl_ms)));
        }
        if (by_key.len() < MAX_NOTES || by_key.contains_key(key)) && key.len() <= MAX_NOTE_BYTES {
            let note = Note { version, ttl_ms, open_until: now + OPEN_FOR, renewed_at: now };
            by_key.insert(copied(key), note);
        }
    }

    /// Notes a keep-alive and returns its answer, if `version`, the newest version of the TTL record, has open slack.
    /// After `None` the keep-alive must be written.
    pub(crate) fn renew(&self, key: &[u8], version: Timestamp, now: Instant) -> Option<Bytes> {
        let mut notes = self.notes.lock();
        let note = notes.by_key.get_mut(key).filter(|note| now < note.open_until)?;
        if note.version != version && !planted!("credit-ignores-record") {
            return None;
        }
        note.renewed_at = note.renewed_at.max(now);
        Some(copied(note.ttl_ms.to_be_bytes()))
    }

    /// Returns how long a lease still lives, counted from its last noted keep-alive. An answer of zero closes the
    /// slack, because a revoke may follow, and only a written keep-alive conflicts with that revoke.
    pub(crate) fn left(&self, key: &[u8], ttl: Duration, now: Instant) -> Duration {
        let mut notes = self.notes.lock();
        let Some(note) = notes.by_key.get_mut(key) else { return Duration::ZERO };
        let left = ttl.saturating_sub(now.since(note.renewed_at));
        if left.is_zero() && !planted!("credit-stays-open") {
            // Keep the note itself. This may be a delayed request about an earlier lease with the same id and a shorter
            // TTL, and the present lease still needs its last keep-alive.
            note.open_until = Instant::ORIGIN;
        }
        left
    }

    /// Returns how far back this leader's record of keep-alives is complete.
    pub(crate) fn known(&self, now: Instant) -> Duration {
        self.began.get().map_or(Duration::ZERO, |began| now.since(*began).min(MEMORY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_question_closes_a_ttl_slack_and_keeps_its_renewals() {
        let seconds = Duration::from_secs;
        let at = |second| Instant::ORIGIN + seconds(second);
        let ttl_slacks = TtlSlacks::default();
        let answer = copied(10_000u64.to_be_bytes());
        ttl_slacks.open(&"key".into(), Timestamp(7), &answer, at(0));
        assert_eq!(ttl_slacks.renew(b"key", Timestamp(7), at(3)), Some(answer.clone()));
        assert_eq!(ttl_slacks.left(b"key", seconds(2), at(5)), Duration::ZERO);
        assert_eq!(ttl_slacks.renew(b"key", Timestamp(7), at(6)), None);
        assert_eq!(ttl_slacks.left(b"key", seconds(10), at(10)), seconds(3));
        ttl_slacks.open(&"other".into(), Timestamp(8), &answer, at(60));
        assert_eq!(ttl_slacks.notes.lock().by_key.len(), 1);
    }
}
