//! The implementation of a transaction's reads, writes and commit. A read takes the transaction's own writes from the
//! buffer, and all other keys from the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use layer::BoxFuture;
use mvcc::key;
use parking_lot::Mutex;
use types::{KeyRange, Timestamp};

use super::buffer::{Buffer, Write};
use super::commit::Commit;
use super::options::{Isolation, TxnOptions};
use super::owner::Owner;
use super::state::{Locks, Open, Phase, State};
use crate::cluster::{ClusterSession, Direction, MAX_PARALLEL};
use crate::error::Error;
use crate::snapshot::{Pairs, Snapshot, through};

/// The state that all clones of a `Transaction` share.
pub struct TxnCore {
    pub cluster: ClusterSession,
    pub options: TxnOptions,
    pub state: Mutex<State>,
    /// Held during each request for a pessimistic lock. Locks are taken one at a time, so that the primary key is
    /// locked before another lock refers to it.
    pub locking: futures::lock::Mutex<()>,
    /// Whether the caller of the commit has dropped its future.
    pub is_abandoned: AtomicBool,
}

impl TxnCore {
    pub fn new(cluster: ClusterSession, options: TxnOptions, start_ts: Option<Timestamp>) -> Self {
        let phase = Phase::Open(Open::default());
        let state = Mutex::new(State {
            start_ts,
            moved_to: None,
            phase,
            footprint: Vec::new(),
            lost_at: None,
            has_queued: false,
        });
        Self { cluster, options, state, locking: futures::lock::Mutex::new(()), is_abandoned: AtomicBool::new(false) }
    }

    pub fn with_open<T>(&self, work: impl FnOnce(&mut Open) -> T) -> Result<T, Error> {
        self.state.lock().open().map(work)
    }

    /// Adds a read from `snapshot` to the read set, if the transaction is serializable. Returns false if a pessimistic
    /// lock has moved the transaction's snapshot to a later timestamp during the read. The read must then be repeated,
    /// so that all reads show one moment.
    fn note(&self, snapshot: &Snapshot, note: impl FnOnce(&mut Buffer)) -> Result<bool, Error> {
        let mut state = self.state.lock();
        let is_current = state.read_ts() == Some(snapshot.timestamp());
        let open = state.open()?;
        if is_current && self.options.isolation == Isolation::Serializable {
            note(&mut open.buffer);
        }
        Ok(is_current)
    }

    pub async fn start(&self) -> Result<Timestamp, Error> {
        let known = self.state.lock().start_ts;
        if let Some(start_ts) = known {
            return Ok(start_ts);
        }
        let fresh = self.cluster.timestamp().await?;
        Ok(*self.state.lock().start_ts.get_or_insert(fresh))
    }

    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        let start_ts = self.start().await?;
        let read_ts = self.state.lock().moved_to.unwrap_or(start_ts);
        Ok(Snapshot::new(self.cluster.clone(), read_ts).at_replica(self.options.replica_reads))
    }

    pub fn get(&self, key: Bytes) -> BoxFuture<'_, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            loop {
                match self.with_open(|open| (open.buffer.get(&key), open.buffer.has_adds(&key)))? {
                    (Some(own), _) => return Ok(own),
                    (None, true) => return self.get_for_update(key).await,
                    (None, false) => {}
                }
                let snapshot = self.snapshot().await?;
                let value = snapshot.read(key.clone()).await?;
                let is_noted = self.note(&snapshot, |buffer| buffer.note_key(key.clone()))?;
                if is_noted {
                    return Ok(value);
                }
            }
        })
    }

    pub fn batch_get(&self, keys: Vec<Bytes>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, Error>> {
        Box::pin(async move {
            let added = |open: &mut Open| keys.iter().filter(|key| open.buffer.has_adds(key)).cloned().collect();
            for key in self.with_open::<BTreeSet<Bytes>>(added)? {
                self.get_for_update(key).await?;
            }
            loop {
                let own: Vec<_> = self.with_open(|open| keys.iter().map(|key| open.buffer.get(key)).collect())?;
                let others: Vec<_> =
                    keys.iter().zip(&own).filter(|(_, own)| own.is_none()).map(|(key, _)| key.clone()).collect();
                let snapshot = self.snapshot().await?;
                let found = snapshot.read_all(others.clone()).await?;
                let is_noted =
                    self.note(&snapshot, |buffer| others.into_iter().for_each(|key| buffer.note_key(key)))?;
                if is_noted {
                    let values = keys.iter().zip(own).map(|(key, own)| own.unwrap_or_else(|| found.get(key).cloned()));
                    return Ok(values.collect());
                }
            }
        })
    }

    pub fn scan(&self, range: KeyRange, limit: usize, direction: Direction) -> BoxFuture<'_, Result<Pairs, Error>> {
        Box::pin(async move {
            while let Some(key) = self.with_open(|open| open.buffer.first_added(&range))? {
                self.get_for_update(key).await?;
            }
            loop {
                let own = self.with_open(|open| open.buffer.scan(&range, limit, direction))?;
                // Each key that the transaction has deleted may hide one pair of the snapshot, so read that many pairs
                // more.
                let wanted = limit.saturating_add(own.iter().filter(|(_, value)| value.is_none()).count());
                let snapshot = self.snapshot().await?;
                let stored = snapshot.read_range(range.clone(), wanted, direction).await?;
                let pairs = merge(stored, own, limit, direction);
                // If the scan has reached its limit, the keys after its last pair do not count as read.
                let seen = match pairs.last() {
                    _ if pairs.len() < limit => range.clone(),
                    Some((last, _)) => through(range.clone(), last, direction),
                    None => return Ok(pairs),
                };
                let is_noted = self.note(&snapshot, |buffer| buffer.note_range(seen))?;
                if is_noted {
                    return Ok(pairs);
                }
            }
        })
    }

    pub fn write(&self, key: Bytes, write: Write) {
        self.change(|buffer| buffer.write(key, write));
    }

    /// Changes the buffer of an open transaction. If the change fails, the transaction ends with that error.
    pub fn change(&self, change: impl FnOnce(&mut Buffer) -> Result<(), Error>) {
        if let Ok(Err(error)) = self.with_open(|open| change(&mut open.buffer)) {
            self.fail(error);
        }
    }

    pub fn owner(&self, primary: Bytes, start_ts: Timestamp) -> Owner {
        Owner { cluster: self.cluster.clone(), primary, start_ts, ttl: self.options.ttl(), has_met_dead_lock: false }
    }

    /// Ends an open transaction with an error. Its locks are released at once, because after a deadlock other
    /// transactions are waiting for them.
    pub fn fail(&self, error: Error) {
        let open = self.state.lock().leave(Phase::Failed(error));
        if let Some(open) = open {
            self.note_footprint(&open);
            self.release(open);
        }
    }

    fn note_footprint(&self, open: &Open) {
        if self.options.range_locks {
            self.state.lock().footprint = open.buffer.footprint();
        }
    }

    fn release(&self, open: Open) {
        if let Some(release) = open.release() {
            self.cluster.clean_up(release);
        }
    }

    pub fn commit(self: Arc<Self>) -> BoxFuture<'static, Result<Timestamp, Error>> {
        Box::pin(async move {
            let _unfinished = self.cluster.unfinished();
            let open = loop {
                {
                    let mut state = self.state.lock();
                    let has_work = |open: &mut Open| {
                        open.buffer.first_added(&KeyRange::all()).is_some() || !open.buffer.attachments.is_empty()
                    };
                    if !state.open().is_ok_and(has_work) {
                        break state.leave(Phase::Committing);
                    }
                }
                Box::pin(self.prepare_commit()).await.unwrap_or_else(|error| self.fail(error));
            };
            if let Some(open) = open {
                self.note_footprint(&open);
                let ended = self.end(open).await;
                self.state.lock().phase = ended.unwrap_or_else(Phase::Failed);
            }
            match &self.state.lock().phase {
                Phase::Committed(commit_ts, _) => Ok(*commit_ts),
                Phase::Failed(error) => Err(error.clone()),
                _ => {
                    Err(Error::Undetermined { reason: "a clone of the transaction is still in its commit".to_owned() })
                }
            }
        })
    }

    async fn end(&self, open: Open) -> Result<Phase, Error> {
        assert!(open.buffer.first_added(&KeyRange::all()).is_none(), "T33: all adds are applied before the prewrites");
        assert!(open.buffer.attachments.is_empty(), "X14: the lease records are updated before the prewrites");
        let duplicate = open.buffer.duplicate().map(|key| Error::AlreadyExists { key: key.clone() });
        if let Some(error) = open.check_all_locks().err().or(duplicate) {
            self.release(open);
            return Err(error);
        }
        let Open { buffer, locks, shared_leases, .. } = open;
        let known = self.state.lock().start_ts;
        if buffer.is_empty() {
            return Ok(Phase::Committed(known.unwrap_or_default(), None));
        }
        let start_ts = match known {
            Some(start_ts) => start_ts,
            None => self.cluster.timestamp().await?,
        };
        self.state.lock().start_ts = Some(start_ts);
        let (reads, mutations) = (buffer.unchecked_reads(), buffer.into_mutations());
        let keys: Vec<Bytes> = mutations.iter().map(|(mutation, _)| mutation.key.clone()).collect();
        let (mut owner, for_update_ts) = match locks {
            Some(Locks { owner, for_update_ts, heartbeats, .. }) => {
                // Stop the heartbeat task. The commit's future sends its own heartbeats, so the locks expire if nobody
                // polls it (T38).
                drop(heartbeats);
                (owner, for_update_ts)
            }
            None => (self.owner(self.primary(&keys).clone(), start_ts), Timestamp::ZERO),
        };
        owner.fit_ttl(keys.len());
        let is_start_fresh = known.is_none();
        let protocol = self.options.commit;
        let commit = Commit { owner, keys, mutations, for_update_ts, reads, is_start_fresh, protocol };
        let mut lost_at = None;
        let result = commit.run(&mut lost_at).await;
        if result.is_err() {
            self.state.lock().lost_at = lost_at;
        }
        let (commit_ts, protocol) = result?;
        if !shared_leases.is_empty() {
            self.cluster.lease_records()?.share(shared_leases, commit_ts);
        }
        Ok(Phase::Committed(commit_ts, Some(protocol)))
    }

    /// Chooses the primary key of an optimistic transaction. The caller waits for the commit of that key, so a key
    /// whose leader is in this process saves a network round trip (N7).
    ///
    /// Only the first `MAX_PARALLEL` keys are considered. Their prewrites are sent at once, and heartbeats work only
    /// after the primary lock exists.
    fn primary<'a>(&self, keys: &'a [Bytes]) -> &'a Bytes {
        let is_near = |plain: &&Bytes| keys.len() == 1 || self.cluster.host().is_led_nearby(&key::encode(plain));
        keys.iter().take(MAX_PARALLEL).find(is_near).unwrap_or(&keys[0])
    }
}

impl Drop for TxnCore {
    fn drop(&mut self) {
        self.fail(Error::aborted(String::new()));
    }
}

/// Lays the transaction's own keys over the stored pairs, and returns the first `limit` pairs in scan order.
fn merge(stored: Pairs, own: Vec<(Bytes, Option<Bytes>)>, limit: usize, direction: Direction) -> Pairs {
    if own.is_empty() {
        return stored;
    }
    let mut all: BTreeMap<_, _> = stored.into_iter().map(|(key, value)| (key, Some(value))).collect();
    all.extend(own);
    let pairs = all.into_iter().filter_map(|(key, value)| Some((key, value?)));
    match direction {
        Direction::Forward => pairs.take(limit).collect(),
        Direction::Backward => pairs.rev().take(limit).collect(),
    }
}
