//! The iterator behind a transaction's scans. It reads the snapshot page by page, merges the transaction's buffered
//! writes into it, and returns one pair at a time (T32).
//!
//! A *locking scan* is SQL's `FOR UPDATE SKIP LOCKED`. Its pages have *candidates*: keys that it then tries to lock one
//! by one, and skips if another transaction holds them (T34).

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use types::{KeyRange, Timestamp};

use super::Transaction;
use super::locking::Holder;
use super::options::Isolation;
use crate::cluster::Direction;
use crate::error::Error;
use crate::page::PageSize;
use crate::snapshot::{Snapshot, behind, through};

/// The length of the first page. It is short, because most callers of a scan want only its first pairs.
const FIRST_PAGE_PAIRS: usize = 16;
/// The most keys in [`Cursor::skipped`].
pub const MAX_SKIPPED: usize = 1024;

/// The parameters of a scan.
#[derive(Clone)]
pub struct Plan {
    pub range: KeyRange,
    pub direction: Direction,
    pub limit: usize,
    /// Whether the caller needs no values, so that they may come empty.
    pub keys_only: bool,
    pub skips_locked: bool,
}

pub struct Cursor {
    txn: Transaction,
    /// The remaining scan: its range and its limit shrink with each pair that the caller gets.
    plan: Plan,
    /// The first stored pairs of the remaining range. In a locking scan these are only candidates, without values.
    page: VecDeque<(Bytes, Bytes)>,
    /// The part of the range after the page, if there is any.
    unread: Option<KeyRange>,
    /// The timestamp at which the page was read; `None` before the first page.
    read_at: Option<Timestamp>,
    size: PageSize,
    /// How many keys the scan has passed that the transaction itself has deleted. More of them may follow, so a page
    /// asks for this many pairs more than the limit.
    deletes: usize,
    /// The first keys that a locking scan has skipped because other transactions held them.
    pub skipped: Vec<Bytes>,
    /// The keys that a locking scan skips without trying to lock them, as if another transaction held them.
    pub avoided: BTreeSet<Bytes>,
}

/// What the cursor has found at the front of the remaining range.
enum Step {
    Pair(Bytes, Bytes),
    /// A key with a pending atomic add. It must be locked before its value is known.
    Added(Bytes),
    /// A key that a locking scan tries to lock.
    Candidate(Bytes),
    /// The cursor has changed its state without finding a pair, and needs another step.
    Again,
}

impl Plan {
    pub fn new(range: KeyRange) -> Self {
        Self { range, direction: Direction::Forward, limit: usize::MAX, keys_only: false, skips_locked: false }
    }
}

impl Cursor {
    pub fn new(txn: Transaction, plan: Plan) -> Self {
        let unread = Some(plan.range.clone());
        let size = PageSize::new(FIRST_PAGE_PAIRS);
        Self {
            txn,
            plan,
            page: VecDeque::new(),
            unread,
            read_at: None,
            size,
            deletes: 0,
            skipped: Vec::new(),
            avoided: BTreeSet::new(),
        }
    }

    pub async fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        while self.plan.limit > 0 && !self.plan.range.is_empty() {
            self.fill().await?;
            match self.step()? {
                Step::Pair(key, value) => return Ok(Some((key, value))),
                Step::Added(key) => drop(self.txn.0.get_for_update(key).await?),
                Step::Candidate(key) => self.try_lock(key).await?,
                Step::Again => {}
            }
        }
        Ok(None)
    }

    /// Reads pages until one has a pair, or the range ends.
    async fn fill(&mut self) -> Result<(), Error> {
        while self.page.is_empty()
            && let Some(range) = self.unread.clone()
        {
            let Plan { direction, limit, keys_only, skips_locked, .. } = self.plan;
            let snapshot = self.snapshot().await?;
            let (pairs, unread) = if skips_locked {
                snapshot.read_candidates(range, self.size.at_most(usize::MAX), direction).await?
            } else {
                let wanted = self.size.at_most(limit.saturating_add(self.deletes));
                snapshot.read_page(range, wanted, direction, keys_only).await?
            };
            self.size.fit(pairs.iter().map(|(key, value)| key.len() + value.len()), pairs.len());
            self.page = pairs.into();
            self.unread = unread;
            self.read_at = Some(snapshot.timestamp());
        }
        Ok(())
    }

    /// Returns the snapshot for the next page. All pages have the same timestamp, with one exception. A pessimistic
    /// lock that reads a newer value moves the transaction's snapshot forward, and [`step`](Self::step) then reads the
    /// remaining range again.
    async fn snapshot(&self) -> Result<Snapshot, Error> {
        let core = &self.txn.0;
        let at = |timestamp| Snapshot::new(core.cluster.clone(), timestamp).at_replica(core.options.replica_reads);
        match self.read_at {
            Some(timestamp) => Ok(at(timestamp)),
            // A locking scan wants the keys that exist now, and not those of the transaction's older snapshot.
            None if self.plan.skips_locked && self.txn.start_ts().is_some() => core.cluster.timestamp().await.map(at),
            None => core.snapshot().await,
        }
    }

    /// Takes the next key, and adds the range up to it to the read set. Both happen under the transaction's mutex, so a
    /// concurrent `get_for_update` cannot move the snapshot in between.
    fn step(&mut self) -> Result<Step, Error> {
        let txn = self.txn.clone();
        let mut state = txn.0.state.lock();
        let has_moved = state.read_ts() != self.read_at;
        let buffer = &mut state.open()?.buffer;
        let Plan { range, direction, skips_locked, .. } = self.plan.clone();
        if has_moved && !skips_locked {
            self.page.clear();
            self.unread = Some(range);
            self.read_at = None;
            return Ok(Step::Again);
        }
        let stored = self.page.front().map(|(key, _)| key);
        let key = direction.nearer(stored, buffer.first_key(&range, direction)).cloned();
        let own = key.as_ref().and_then(|key| buffer.get(key));
        let seen = match &key {
            Some(key) if buffer.has_adds(key) => return Ok(Step::Added(key.clone())),
            Some(key) if skips_locked && own.is_none() => return Ok(Step::Candidate(key.clone())),
            // Leave a locked key out of the read set, because its lock keeps the read valid. A validation from the
            // start timestamp would fail on the commits that the lock has waited for (T24).
            Some(key) if buffer.is_locked(key) => behind(range, key, direction.opposite()),
            Some(key) => Some(through(range, key, direction)),
            None => Some(range),
        };
        let is_noted = !skips_locked && txn.0.options.isolation == Isolation::Serializable;
        if is_noted && let Some(seen) = seen {
            buffer.note_range(seen);
        }
        let Some(key) = key else {
            self.plan.limit = 0;
            return Ok(Step::Again);
        };
        let stored = self.pass(&key);
        let Some(value) = own.unwrap_or(stored) else {
            self.deletes += 1;
            return Ok(Step::Again);
        };
        self.plan.limit = self.plan.limit.saturating_sub(1);
        Ok(Step::Pair(key, value))
    }

    /// Tries to lock a candidate, and skips it if that fails. A locked key stays at the front of the range, and the
    /// next step finds it in the transaction's buffer.
    async fn try_lock(&mut self, key: Bytes) -> Result<(), Error> {
        let holder = if self.avoided.contains(&key) { Holder::Other } else { self.txn.0.lock_if_free(&key).await? };
        if holder != Holder::Own {
            self.pass(&key);
        }
        if holder == Holder::Other && self.skipped.len() < MAX_SKIPPED {
            self.skipped.push(key);
        }
        Ok(())
    }

    /// Moves the cursor past a key. Returns the key's value from the page, if the page has the key.
    fn pass(&mut self, key: &Bytes) -> Option<Bytes> {
        match behind(self.plan.range.clone(), key, self.plan.direction) {
            Some(rest) => self.plan.range = rest,
            None => self.plan.limit = 0,
        }
        self.page.front().filter(|(first, _)| first == key)?;
        self.page.pop_front().map(|(_, value)| value)
    }
}
