//! Decides when the consumer of a job queue scans its key range (T36).
//!
//! A *look* is a new transaction that scans the range, skips the locked keys, and locks the first free one. After a
//! look that finds nothing, the consumer watches the range. It looks again only when a key is *due*: the watch has
//! shown its put, or the key was locked a second ago, and may be free now.
//!
//! Invariant: while there is a watch, each key of the range is in `due`, or the watch will still deliver its put. So no
//! key is forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use layer::BoxFuture;
use parking_lot::Mutex;
use types::{ClusterId, Instant, KeyRange, Timestamp};

use super::failures::Failures;
use crate::client::Client;
use crate::error::Error;
use crate::transaction::{Cursor, MAX_SKIPPED, Plan, Transaction, TxnOptions};
use crate::watch::{ByteWatch, Start, WatchError, WatchOptions};

/// The time after which a key that was locked gets another look, unless it has been deleted. A timer is needed because
/// no watch shows a rollback or the expiry of a lock.
const LOCKED_PAUSE: Duration = Duration::from_secs(1);
/// A consumer that has lost a new key to another consumer waits for this time before it looks for the next new keys. So
/// of several idle processes, usually only one looks.
const HEAD_START: Duration = Duration::from_millis(100);
/// The pause after an error that a retry may mend.
const ERROR_PAUSE: Duration = Duration::from_millis(200);
/// The most keys that are tracked in `due`. With more keys in the range, the consumer drops its watch, and looks until
/// it finds nothing.
const MAX_DUE: usize = MAX_SKIPPED;

/// A transaction, and the pair that it has locked.
pub type Found = (Transaction, (Bytes, Bytes));

/// The result of a look that has found no free key.
pub struct Empty {
    /// The start timestamp of the look.
    at: Timestamp,
    /// The keys that the look has skipped, because they were locked or their jobs have failed lately.
    skipped: Vec<Bytes>,
}

/// The key range of a consumer, and what all of its workers share to run looks.
pub struct Source {
    pub client: Client,
    cluster: ClusterId,
    range: KeyRange,
    looks: AtomicU64,
    pub failures: Mutex<Failures>,
}

/// Waits for a reason to look.
#[derive(Default)]
pub struct Lookout {
    /// `None` until a look has found nothing.
    watched: Option<Watched>,
    /// Whether another consumer was quicker at a new key, and this one has found no key since.
    has_lost_a_race: bool,
}

struct Watched {
    watch: ByteWatch,
    due: BTreeMap<Bytes, Due>,
}

/// When a key needs a look.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    at: Instant,
    /// True if the reason is a put. False if the key was skipped or locked by an earlier look.
    is_new: bool,
}

impl Source {
    pub fn new(client: Client, cluster: ClusterId, range: KeyRange) -> Self {
        Self { client, cluster, range, looks: AtomicU64::new(0), failures: Mutex::default() }
    }

    pub fn looks(&self) -> u64 {
        self.looks.load(Ordering::Relaxed)
    }

    /// Locks the first free key in a new transaction. After a failed job, the keys that have never failed go first.
    pub fn look(&self) -> BoxFuture<'_, Result<ControlFlow<Found, Empty>, Error>> {
        Box::pin(async move {
            let failed = self.failures.lock().all_if_fresh();
            let paused = self.failures.lock().paused(self.client.host().now());
            if let Some(failed) = failed.filter(|failed| failed.len() > paused.len())
                && let ControlFlow::Break(found) = self.look_past(failed).await?
            {
                return Ok(ControlFlow::Break(found));
            }
            self.look_past(paused).await
        })
    }

    /// Runs one look that skips the keys of `avoided`.
    async fn look_past(&self, avoided: BTreeSet<Bytes>) -> Result<ControlFlow<Found, Empty>, Error> {
        self.looks.fetch_add(1, Ordering::Relaxed);
        let txn = Transaction::new(self.client.cluster().clone(), TxnOptions::default(), None);
        let mut cursor = Cursor::new(txn.clone(), Plan { skips_locked: true, ..Plan::new(self.range.clone()) });
        cursor.avoided = avoided;
        Ok(match cursor.next().await? {
            Some(pair) => ControlFlow::Break((txn, pair)),
            // The scan has read at the start timestamp. So each commit that it has missed lies above that timestamp
            // (T9), and a watch from there shows it.
            None => ControlFlow::Continue(Empty { at: txn.start().await?, skipped: cursor.skipped }),
        })
    }

    /// Returns the time of the next look for a key that is locked now.
    fn locked_now(&self) -> Due {
        Due { at: self.client.host().now() + LOCKED_PAUSE, is_new: false }
    }
}

impl Lookout {
    /// Waits until a look finds a key. The future may be dropped at each point.
    pub fn wait<'a>(&'a mut self, source: &'a Source) -> BoxFuture<'a, Result<Found, Error>> {
        Box::pin(async move {
            loop {
                let error = match self.round(source).await {
                    Ok(Some(found)) => return Ok(found),
                    Ok(None) => continue,
                    Err(error) => error,
                };
                self.watched = None;
                match error {
                    WatchError::Failed(error) if error.is_final() => return Err(error),
                    WatchError::Invalid { reason } => return Err(Error::invalid(reason)),
                    _ => source.client.host().sleep(ERROR_PAUSE).await,
                }
            }
        })
    }

    /// Waits until a key is due, and runs one look. Without a watch, looks at once.
    async fn round(&mut self, source: &Source) -> Result<Option<Found>, WatchError> {
        let delay = if self.has_lost_a_race { HEAD_START } else { Duration::ZERO };
        let is_race = match &mut self.watched {
            Some(watched) => watched.await_due(source, delay).await?,
            None => false,
        };
        match source.look().await? {
            ControlFlow::Break((txn, pair)) => {
                self.has_lost_a_race = false;
                self.watched.take_if(|watched| watched.due.len() >= MAX_DUE);
                if let Some(watched) = &mut self.watched {
                    watched.due.insert(pair.0.clone(), source.locked_now());
                }
                Ok(Some((txn, pair)))
            }
            ControlFlow::Continue(empty) => {
                self.has_lost_a_race |= is_race;
                // Start a new watch. The old one may lie far behind, because nobody read it while all workers were
                // busy.
                self.watched = None;
                self.watched = Watched::after(source, empty).await?;
                Ok(None)
            }
        }
    }
}

impl Watched {
    /// Starts a watch at the timestamp of an empty look. If that look has skipped too many keys to track, pauses and
    /// returns `None` instead.
    async fn after(source: &Source, Empty { at, skipped }: Empty) -> Result<Option<Self>, WatchError> {
        let Source { client, cluster, range, .. } = source;
        if skipped.len() >= MAX_DUE {
            client.host().sleep(LOCKED_PAUSE).await;
            return Ok(None);
        }
        let watch = client.watch(*cluster, range.clone(), Start::After(at), WatchOptions::default()).await?;
        let due = source.locked_now();
        Ok(Some(Self { watch, due: skipped.into_iter().map(|key| (key, due)).collect() }))
    }

    /// Reads the watch until a key is due. A newly put key is due after `delay`. Returns whether the due key is such a
    /// new one.
    async fn await_due(&mut self, source: &Source, delay: Duration) -> Result<bool, WatchError> {
        let host = source.client.host();
        loop {
            let batch = match self.due.values().min().copied() {
                Some(due) if due.at <= host.now() || self.due.len() >= MAX_DUE => return Ok(due.is_new),
                Some(due) => host.before(due.at, self.watch.next()).await.flatten(),
                None => self.watch.next().await,
            };
            let new = Due { at: host.now() + delay, is_new: true };
            for change in batch.transpose()?.into_iter().flat_map(|batch| batch.changes) {
                if change.value.is_some() {
                    self.due.entry(change.key).and_modify(|due| *due = new.min(*due)).or_insert(new);
                } else {
                    self.due.remove(&change.key);
                }
            }
        }
    }
}
