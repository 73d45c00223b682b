//! How a region leader shares out the work of the *reapers*. Each store runs one such task, which revokes expired
//! leases. These are the leases of clients, as in etcd, and each has a *TTL record*: a key that stores its time to
//! live. Only the three reapers with a *reaper slot* (`seat` in messages) watch the TTL records and track expiry (X20).
//! And only one reaper at a time has the *turn* to revoke a certain lease (X21). Each key prefix with leases has its
//! own slots.
//!
//! Slots and turns only save work, and are kept only in memory. When the leader changes or a bound is reached, more
//! reapers work. That is safe, because a revoke is a transaction that checks the TTL record again (X10).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use proto::txn::{SeatRequest, SeatResponse};
use types::{Instant, planted};

use crate::renewals::{Name, name};

/// A reaper loses its slot or its turn when it has sent no request for this time.
pub const REAPER_SILENCE: Duration = Duration::from_secs(3);
/// The slots of one prefix. With three, two reapers may die, and the third one still knows how long each lease has
/// left.
const SLOTS: usize = 3;
/// The most prefixes whose slots are remembered. A reaper of a further prefix always gets a slot.
const MAX_PREFIXES: usize = 1024;
/// The most turns that are remembered. A reaper that asks for a further turn always gets it.
const MAX_TURNS: usize = 64 << 10;

#[derive(Default)]
pub(crate) struct Reapers(Mutex<Notes>);

#[derive(Default)]
struct Notes {
    /// The holders of each prefix's slots, in the order of the slots. The key is the start of the prefix's TTL records.
    slots: BTreeMap<Name, Vec<Holder>>,
    /// For each lease's TTL record: the reaper that has the turn, and the end of that turn.
    turns: BTreeMap<Name, (u64, Instant)>,
    next_sweep: Instant,
}

struct Holder {
    reaper: u64,
    /// Whether the reaper runs at the leader's own store.
    is_at_leader: bool,
    /// How many leases the reaper tracks.
    leases: u64,
    heard_at: Instant,
    /// For how long the reaper had held a slot at `heard_at`, its last request.
    counted_for: Duration,
}

impl Holder {
    fn is_silent(&self, now: Instant) -> bool {
        now.since(self.heard_at) >= REAPER_SILENCE
    }

    fn seniority(&self, now: Instant) -> Duration {
        self.counted_for + now.since(self.heard_at)
    }
}

impl Notes {
    fn sweep(&mut self, now: Instant) {
        if now >= self.next_sweep {
            self.next_sweep = now + REAPER_SILENCE;
            self.slots.retain(|_, holders| !holders.iter().all(|holder| holder.is_silent(now)));
            self.turns.retain(|_, (_, end)| now < *end);
        }
    }
}

impl Reapers {
    /// Answers a request for a slot. The reaper at the leader's own store gets the first slot, because its revokes need
    /// the fewest messages. The other slots go to the reapers that have held one longest. A new holder counts the
    /// stored time of each lease from the beginning, so each change of a holder can delay an expiry (X11).
    pub(crate) fn assign_slot(&self, request: &SeatRequest, now: Instant) -> SeatResponse {
        let SeatRequest { reaper, is_at_leader, leases, counted_ms, .. } = *request;
        let mut notes = self.0.lock();
        notes.sweep(now);
        let prefix = name(&request.key);
        let mut holders = notes.slots.remove(&prefix).unwrap_or_default();
        holders.retain(|holder| !holder.is_silent(now));
        // For a known holder, keep the seniority from its first request, and ignore the one that it reports now.
        // Otherwise the delays of messages would swap two holders of about the same age.
        let noted = holders.extract_if(.., |holder| holder.reaper == reaper).next().map(|holder| holder.seniority(now));
        if !(planted!("election-unseats-all") && noted.is_none() && counted_ms > 0) {
            let counted_for = noted.unwrap_or(Duration::from_millis(counted_ms));
            holders.push(Holder { reaper, is_at_leader, leases, heard_at: now, counted_for });
        }
        holders.sort_by_key(|holder| Reverse((holder.is_at_leader, holder.seniority(now), holder.reaper)));
        holders.truncate(SLOTS);
        let response = SeatResponse {
            epoch: 0,
            seat: holders.iter().position(|holder| holder.reaper == reaper).map_or(0, |at| at as u32 + 1),
            leases: holders.iter().map(|holder| holder.leases).max().unwrap_or(0),
        };
        if notes.slots.len() < MAX_PREFIXES {
            notes.slots.insert(prefix, holders);
        }
        response
    }

    /// Gives a reaper the turn for a lease, or renews its turn, and returns zero. If another reaper has the turn,
    /// returns the time that this turn still lasts.
    pub(crate) fn take_turn(&self, countdown: &[u8], reaper: u64, now: Instant) -> Duration {
        let mut notes = self.0.lock();
        notes.sweep(now);
        let lease = name(countdown);
        match notes.turns.get(&lease) {
            Some((holder, end)) if *holder != reaper && now < *end => return end.since(now),
            None if notes.turns.len() >= MAX_TURNS => {}
            _ => {
                let length = REAPER_SILENCE;
                planted!("turn-never-ends", length = 1000 * length);
                notes.turns.insert(lease, (reaper, now + length));
            }
        }
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(millis)
    }

    fn request(reaper: u64, counted_ms: u64) -> SeatRequest {
        SeatRequest { key: "r/".into(), reaper, counted_ms, ..Default::default() }
    }

    #[test]
    fn the_leaders_reaper_and_the_oldest_holders_have_the_slots() {
        let reapers = Reapers::default();
        let slot = |request, millis| reapers.assign_slot(&request, at(millis)).seat;
        // After a change of leader, reapers without a slot ask before the former holders do.
        assert_eq!([1, 2, 3, 4].map(|reaper| slot(request(reaper, 0), reaper)), [1, 2, 3, 0]);
        assert_eq!([slot(request(5, 7000), 10), slot(request(6, 9000), 10), slot(request(7, 8000), 10)], [1, 1, 2]);
        assert_eq!(slot(request(1, 1000), 1000), 0);
        assert_eq!(slot(SeatRequest { is_at_leader: true, ..request(8, 0) }, 1000), 1);
        assert_eq!([slot(request(5, 8000), 1010), slot(request(7, 99_000), 1010)], [0, 3]);
        assert_eq!(slot(SeatRequest { key: "other/r/".into(), ..request(5, 0) }, 1010), 1);
        // Reaper 6 has stopped asking, and loses its slot after three seconds.
        assert_eq!([slot(request(5, 0), 3009), slot(request(5, 0), 3010)], [0, 3]);
    }

    #[test]
    fn the_answer_has_the_largest_count_of_a_holder() {
        let reapers = Reapers::default();
        let told =
            |reaper, leases| reapers.assign_slot(&SeatRequest { leases, ..request(reaper, 0) }, at(reaper)).leases;
        assert_eq!([told(1, 7), told(2, 9), told(3, 0), told(4, 99), told(2, 5)], [7, 9, 9, 9, 7]);
    }

    #[test]
    fn a_turn_lasts_while_its_reaper_asks() {
        let reapers = Reapers::default();
        let wait = |lease: &[u8], reaper, millis| reapers.take_turn(lease, reaper, at(millis)).as_millis();
        assert_eq!([wait(b"a", 1, 0), wait(b"a", 2, 1000), wait(b"b", 2, 1000)], [0, 2000, 0]);
        assert_eq!([wait(b"a", 1, 2000), wait(b"a", 2, 4999), wait(b"a", 2, 5000)], [0, 1, 0]);
        assert_eq!(wait(b"a", 1, 5000), 3000);
    }

    #[test]
    fn beyond_the_bounds_nobody_waits_and_old_notes_go() {
        let reapers = Reapers::default();
        for number in 0..=MAX_TURNS {
            reapers.take_turn(&number.to_be_bytes(), 1, at(0));
        }
        for number in 0..=MAX_PREFIXES {
            reapers.assign_slot(&SeatRequest { key: number.to_string().into(), ..request(1, 0) }, at(0));
        }
        assert_eq!(reapers.take_turn(&MAX_TURNS.to_be_bytes(), 2, at(0)), Duration::ZERO);
        assert_eq!([1, 2].map(|reaper| reapers.assign_slot(&request(reaper, 0), at(reaper)).seat), [1, 1]);
        reapers.take_turn(b"a", 1, at(3000));
        let notes = reapers.0.lock();
        assert_eq!((notes.turns.len(), notes.slots.len()), (1, 0));
    }
}
