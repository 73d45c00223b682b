//! The advisory range locks in a leader's memory (A1, A2).
//!
//! A transaction that keeps losing conflicts locks its key ranges, and the leader then refuses the new writes of others
//! there. The locks only prevent starvation. Each commit is still validated, so a lock may be lost at any time.
//!
//! In this file, a *lock* is always such a range lock. An *owner* is the number under which a client holds a lock. A
//! lock waits behind the earlier locks that it overlaps, and then it *stands*: it is granted. To *lift* a lock is to
//! release it. A *shared* lock refuses no write, and only makes later exclusive locks wait.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use layer::Waker;
use parking_lot::Mutex;
use proto::txn::RangeLockRequest;
use types::{Instant, KeyRange, planted};

/// The most ranges of one lock in one region.
pub const MAX_LOCKED_RANGES: usize = 1024;
/// A lock expires when its owner has not renewed it for this time.
const SILENCE: Duration = Duration::from_secs(1);
/// A lock expires when it has stood for this time, even if its owner renews it.
const LONGEST_STAND: Duration = Duration::from_secs(60);
/// The most locks of one region, and their most bytes. At either limit, a further owner goes on without a lock.
const MAX_LOCKS: usize = 4096;
const MAX_BYTES: usize = 16 << 20;
/// How long the leader remembers an owner that has lifted its lock, and how many such owners it remembers. A late
/// request of the owner seldom lives longer.
const LIFT_MEMORY: Duration = Duration::from_secs(10);
const MAX_LIFTED: usize = 4096;

#[derive(Default)]
pub(crate) struct RangeLocks {
    /// The standing and the waiting locks, in the order of their arrival.
    locks: Mutex<Vec<RangeLock>>,
    /// This mutex is only taken while that of `locks` is held.
    lifted: Mutex<Lifted>,
}

/// The owners that have lifted their locks. A request of theirs may still wait in the store, or be on its way, and must
/// not take the lock again.
#[derive(Default)]
struct Lifted {
    owners: BTreeSet<u64>,
    by_age: VecDeque<(Instant, u64)>,
}

impl Lifted {
    fn add(&mut self, owner: u64, now: Instant) {
        while let Some(&(at, oldest)) = self.by_age.front()
            && (self.by_age.len() >= MAX_LIFTED || now >= at + LIFT_MEMORY)
        {
            self.by_age.pop_front();
            self.owners.remove(&oldest);
        }
        if self.owners.insert(owner) {
            self.by_age.push_back((now, owner));
        }
    }
}

struct RangeLock {
    owner: u64,
    /// The locked ranges, sorted. Their keys are plain, and not encoded.
    ranges: Vec<KeyRange>,
    bytes: usize,
    is_shared: bool,
    heard_at: Instant,
    stands_since: Option<Instant>,
    waker: Option<Waker>,
}

impl RangeLock {
    fn new(request: &RangeLockRequest, now: Instant) -> Self {
        // Copy the keys: the request's bytes may be a part of a large buffer, which they would keep alive.
        let ranges = request.ranges.iter().map(|range| KeyRange::new(range.start_key.to_vec(), range.end_key.to_vec()));
        Self {
            owner: request.owner,
            ranges: ranges.collect(),
            bytes: prost::Message::encoded_len(request) + size_of_val(&request.ranges[..]),
            is_shared: request.is_shared,
            heard_at: now,
            stands_since: None,
            waker: None,
        }
    }

    fn lives(&self, now: Instant) -> bool {
        now < self.heard_at + SILENCE && self.stands_since.is_none_or(|since| now < since + LONGEST_STAND)
    }

    /// Returns the first range that ends above a key.
    fn range_from(&self, key: &[u8]) -> Option<&KeyRange> {
        self.ranges.get(self.ranges.partition_point(|range| !range.is_below_end(key)))
    }

    fn excludes(&self, other: &Self) -> bool {
        let overlaps = |range: &KeyRange| self.range_from(&range.start).is_some_and(|own| own.overlaps(range));
        !(self.is_shared && other.is_shared) && other.ranges.iter().any(overlaps)
    }
}

impl RangeLocks {
    /// Adds a lock, or renews it. Returns zero if the lock stands, or if the owner gets no lock. Otherwise returns the
    /// number of earlier locks in the region, and calls the waker when the lock stands or is lifted.
    pub(crate) fn take(&self, request: &RangeLockRequest, now: Instant, waker: Waker) -> usize {
        self.renew(request.owner, now);
        let mut locks = self.locks.lock();
        let is_own = |lock: &RangeLock| lock.owner == request.owner;
        let has_room = locks.len() < MAX_LOCKS && locks.iter().map(|lock| lock.bytes).sum::<usize>() < MAX_BYTES;
        // A late request of an owner that has lifted its lock gets none: nobody would lift that lock again.
        let is_lifted = self.lifted.lock().owners.contains(&request.owner) && !planted!("lift-forgotten");
        if has_room && !is_lifted && !locks.iter().any(is_own) {
            locks.push(RangeLock::new(request, now));
        }
        let woken = advance(&mut locks, now);
        let waiting = locks.iter().position(|lock| is_own(lock) && lock.stands_since.is_none());
        if let Some(at) = waiting {
            locks[at].waker = Some(waker);
        }
        drop(locks);
        woken.iter().for_each(Waker::wake);
        waiting.unwrap_or(0)
    }

    pub(crate) fn renew(&self, owner: u64, now: Instant) {
        self.locks.lock().iter_mut().filter(|lock| lock.owner == owner).for_each(|lock| lock.heard_at = now);
    }

    pub(crate) fn lift(&self, owner: u64, now: Instant) {
        let mut locks = self.locks.lock();
        self.lifted.lock().add(owner, now);
        let own = locks.iter().position(|lock| lock.owner == owner).and_then(|at| locks.remove(at).waker);
        let woken = advance(&mut locks, now);
        drop(locks);
        woken.iter().chain(&own).for_each(Waker::wake);
    }

    /// Returns whether the lock of another owner forbids a new write of a key, which is not encoded. Call this under
    /// the key's latch: a new owner waits for the holders of latches, so each write is either refused here or waited
    /// for.
    pub(crate) fn refuses(&self, key: &[u8], owner: u64, now: Instant) -> bool {
        let mut locks = self.locks.lock();
        locks.retain(|lock| lock.lives(now));
        let mut others =
            locks.iter().filter(|lock| lock.stands_since.is_some() && !lock.is_shared && lock.owner != owner);
        others.any(|lock| lock.range_from(key).is_some_and(|range| range.contains(key)))
    }
}

/// Drops the expired locks, and grants each waiting lock that conflicts with no earlier one. Returns the wakers of the
/// granted locks.
fn advance(locks: &mut Vec<RangeLock>, now: Instant) -> Vec<Waker> {
    locks.retain(|lock| lock.lives(now));
    let mut woken = Vec::new();
    for at in 0..locks.len() {
        if locks[at].stands_since.is_none() && !locks[..at].iter().any(|earlier| earlier.excludes(&locks[at])) {
            locks[at].stands_since = Some(now);
            woken.extend(locks[at].waker.take());
        }
    }
    woken
}
