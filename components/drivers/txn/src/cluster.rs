//! Routes the requests of transactions to regions: splits keys and ranges by region, bounds the size of each request,
//! and retries.
//!
//! A *command* here is one of `mvcc`'s typed requests, such as a get or a prewrite. A *plain* key is the user's key. A
//! *stored* key, or *row*, is its memcomparable encoding, which the borders of regions use.
//!
//! The commands that go through this file are idempotent, so they are also retried after an unknown outcome. A caller
//! that must know whether this has happened passes an [`UndeterminedFlag`].

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use layer::slow::{Phase, during};
use layer::{BoxFuture, Host, Retry, Target, in_parallel};
use mvcc::{Answer, Command, Mvcc, Request, key};
use types::range::HexKey;
use types::{Instant, KeyRange, RegionDescriptor, RequestError, SafePoints, Timestamp};

use crate::closed::Closed;
use crate::error::Error;
use crate::key_queues::{KeyQueues, QueueSlot, Wait};
use crate::lease_records::Records;
use crate::oracle::{MissingMembers, Oracle, PAUSES, SharedOracle};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// One try gets a third of the timeout, so that a lost message leaves time for a retry. But a try gets at least this
/// time.
const MIN_TRY: Duration = Duration::from_secs(2);
/// No retry begins with less time left than this. It would probably time out, and so turn a certain refusal into an
/// unknown outcome.
const LAST_TRY: Duration = Duration::from_millis(500);
/// The most keys and bytes in one request. A single larger value is sent alone.
const MAX_BATCH_KEYS: usize = 512;
const MAX_BATCH_BYTES: usize = 256 << 10;
/// The most requests that one operation has in flight.
pub const MAX_PARALLEL: usize = 16;

/// Builds a command. It is called again for each try, because the region's borders may have changed.
type Build<'a, In, Out> = &'a (dyn Fn(In) -> Out + Send + Sync);
type BuildRequest<'a> = &'a (dyn Fn(&RegionDescriptor) -> Option<Request> + Send + Sync);
type Answered<T> = Result<(Arc<RegionDescriptor>, Option<T>), Error>;

/// Set when a try has ended without an answer. That copy of the request may have been served, or may still come.
#[derive(Default)]
pub struct UndeterminedFlag(AtomicBool);

impl UndeterminedFlag {
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Which end of a range comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

impl Direction {
    pub fn opposite(self) -> Self {
        if self == Self::Forward { Self::Backward } else { Self::Forward }
    }

    /// Returns that one of two keys which a scan in this direction meets first.
    pub fn nearer<'a>(self, one: Option<&'a Bytes>, other: Option<&'a Bytes>) -> Option<&'a Bytes> {
        let keys = one.into_iter().chain(other);
        if self == Self::Forward { keys.min() } else { keys.max() }
    }
}

/// The state through which the clones of a client see each other's transactions.
#[derive(Default)]
struct Work {
    /// Counts the running commits and clean-ups of locks: each of them holds a clone.
    unfinished: Arc<()>,
    /// The queues in which these transactions wait for hot keys (T37).
    key_queues: KeyQueues,
}

/// The coordinator's last answer to whether this cluster is the primary or a standby, which is a read-only copy (M10).
/// The answer is cached for a limited time, like a lease.
#[derive(Default)]
pub struct RoleLease {
    /// Timestamps up to this one may be used without asking for the role again.
    pub until: AtomicU64,
    pub is_standby: AtomicBool,
    /// The cluster's fencing token, which is new after each change of its role.
    pub epoch: AtomicU64,
    /// The number of the band in which the cluster's timestamps lie, or zero without a band (M19).
    pub band: AtomicU64,
}

/// Access to the regions and the TSO, with the settings of one caller, such as its timeout.
#[derive(Clone)]
pub struct ClusterSession {
    host: Host<Mvcc>,
    oracle: Arc<SharedOracle>,
    timeout: Duration,
    is_background: bool,
    /// The most bytes in one request.
    pub batch_bytes: usize,
    /// Whether each commit must get a timestamp of its own from the TSO, as etcd's revisions need (E1).
    pub has_unique_commits: bool,
    /// The owner id of the session's advisory range lock, or zero if it has none. Such a lock makes other writers of a
    /// key range wait. The session's writes carry the id, so that its own lock lets them pass (A2).
    pub range_lock: u64,
    /// The fencing token with which the replicator writes to a standby cluster, or zero for all other clients (M8).
    pub epoch: u64,
    /// Whether the session's commits carry the promise that the live data do not grow (T8).
    pub adds_no_data: bool,
    /// Whether a hold (a named service GC safe point) keeps the history of the session's watches, so that the stores
    /// need not keep it (W14).
    pub is_held: bool,
    /// If this is set and commits are unique, the session refuses to take timestamps while the cluster is a standby
    /// (M10).
    pub role_lease: Option<Arc<RoleLease>>,
    /// Until this moment the client calls no stored procedures (functions that a region's leader runs as whole
    /// transactions), because a store of an earlier release has refused one.
    pub old_store_until: Arc<AtomicU64>,
    /// Until this moment scans begin with short pages, because a store of an earlier release has ignored the byte limit
    /// of a page.
    pub short_pages_until: Arc<AtomicU64>,
    /// The newest timestamp that a client with unique commits has seen, from the TSO or in the answer of a stored
    /// procedure.
    pub newest: Arc<AtomicU64>,
    /// The prefixes of the servers' own records, which the caller must not write (T39).
    pub closed: Option<Closed>,
    lease_records: Option<Arc<Records>>,
    work: Arc<Work>,
}

impl ClusterSession {
    pub fn new(host: Host<Mvcc>, oracle: Arc<dyn Oracle>, missing_members: MissingMembers) -> Self {
        Self {
            oracle: SharedOracle::new(host.clone(), oracle, missing_members),
            host,
            timeout: DEFAULT_TIMEOUT,
            is_background: false,
            batch_bytes: MAX_BATCH_BYTES,
            has_unique_commits: false,
            range_lock: 0,
            epoch: 0,
            adds_no_data: false,
            is_held: false,
            role_lease: None,
            old_store_until: Arc::default(),
            short_pages_until: Arc::default(),
            newest: Arc::default(),
            closed: None,
            lease_records: None,
            work: Arc::default(),
        }
    }

    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a session for maintenance work. Its requests do not count as load on a region (T6), and their timestamps
    /// do not hold back the GC safe point (T19).
    pub fn in_background(&self) -> Self {
        Self { is_background: true, ..self.clone() }
    }

    pub fn in_foreground(&self) -> Self {
        Self { is_background: false, ..self.clone() }
    }

    pub fn with_lease_records(&self, records: Arc<Records>) -> Self {
        Self { lease_records: Some(records), ..self.clone() }
    }

    pub fn lease_records(&self) -> Result<&Arc<Records>, Error> {
        let missing = || Error::invalid("the store has no leases: open it with Config::leases");
        self.lease_records.as_ref().ok_or_else(missing)
    }

    /// Returns a guard. While it lives, [`has_unfinished_work`](Self::has_unfinished_work) returns true.
    pub fn unfinished(&self) -> Arc<()> {
        Arc::clone(&self.work.unfinished)
    }

    pub fn has_unfinished_work(&self) -> bool {
        Arc::strong_count(&self.work.unfinished) > 1
    }

    /// Spawns a task that removes locks, and counts it as unfinished work. A program should wait for such work before
    /// it exits, or other clients must wait until the locks expire.
    pub fn clean_up(&self, task: impl Future<Output = ()> + Send + 'static) {
        let unfinished = self.unfinished();
        self.host.spawn(task.map(move |()| drop(unfinished)));
    }

    pub fn host(&self) -> &Host<Mvcc> {
        &self.host
    }

    pub fn oracle(&self) -> &Arc<SharedOracle> {
        &self.oracle
    }

    pub fn key_queues(&self) -> &KeyQueues {
        &self.work.key_queues
    }

    /// See [`QueueSlot::take`].
    pub async fn take_queue_slot(
        &self,
        wait: Wait,
        key: Bytes,
        deadline: Instant,
        is_awaited: &(dyn Fn() -> bool + Sync),
    ) -> QueueSlot<'_> {
        QueueSlot::take(self.key_queues(), &self.host, (wait, key), self.timeout, deadline, is_awaited).await
    }

    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the deadline of an operation that begins now.
    pub fn deadline(&self) -> Instant {
        self.host.now() + self.timeout
    }

    /// Returns the backoff for the tries of an operation that begins now.
    pub fn retry(&self) -> Retry<'_> {
        self.retry_for(self.timeout)
    }

    pub fn retry_for(&self, time: Duration) -> Retry<'_> {
        Retry::until(&**self.host.executor(), PAUSES, self.host.now() + time)
    }

    /// Returns the deadline of a single try that begins now.
    pub fn end_of_try(&self, retry: &Retry<'_>) -> Instant {
        self.host.now() + retry.left().min(MIN_TRY.max(self.timeout / 3))
    }

    pub fn timestamp(&self) -> BoxFuture<'_, Result<Timestamp, Error>> {
        Box::pin(async move {
            if !self.has_unique_commits {
                return Ok(self.oracle.timestamp(self.deadline()).await?);
            }
            let timestamp = self.oracle.fitting(1, Timestamp::ZERO, self.deadline()).await?;
            self.newest.fetch_max(timestamp.0, Ordering::Relaxed);
            if let Some(lease) = &self.role_lease {
                self.check_role(lease, timestamp).await?;
            }
            Ok(timestamp)
        })
    }

    pub fn safe_points(&self) -> BoxFuture<'_, Result<SafePoints, Error>> {
        Box::pin(async move { Ok(self.oracle.safe_points(self.deadline()).await?) })
    }

    /// Returns the region of a plain key according to the region cache, and that region's range in plain keys.
    pub async fn locate(&self, key: &[u8]) -> Result<(Arc<RegionDescriptor>, KeyRange), Error> {
        let region = self.host.locate(&Target::at(key::encode(key), self.deadline())).await?;
        let own = plain(&region)?;
        Ok((region, own))
    }

    /// Splits a plain range at the borders of regions, according to the region cache. No part is empty.
    pub async fn parts(&self, range: KeyRange) -> Result<Vec<KeyRange>, Error> {
        self.first_parts(range, usize::MAX).await
    }

    /// Returns at most the first `most` of these [`parts`](Self::parts).
    pub async fn first_parts(&self, mut rest: KeyRange, most: usize) -> Result<Vec<KeyRange>, Error> {
        let mut parts = Vec::new();
        while !rest.is_empty() && parts.len() < most {
            let region = self.host.locate(&Target::at(key::encode(&rest.start), self.deadline())).await?;
            // A border that does not decode means a RawKV cluster. Leave the rest undivided, so that a store refuses
            // the request with an error that explains this.
            let Some(end) = key::decode(&region.range.end).filter(|end| rest.is_below_end(end)) else {
                parts.push(rest);
                break;
            };
            parts.push(KeyRange::new(std::mem::replace(&mut rest.start, end.clone()), end));
        }
        Ok(parts)
    }

    /// Sends a command to the region of a plain key.
    pub async fn call<C: Command>(&self, key: &[u8], command: C) -> Result<C::Response, Error> {
        Ok(self.call_stored(key::encode(key), &UndeterminedFlag::default(), command).await?.1)
    }

    /// Sends a command to the region of a stored key.
    pub async fn call_stored<C: Command>(
        &self,
        stored_key: Bytes,
        undetermined: &UndeterminedFlag,
        command: C,
    ) -> Result<(Arc<RegionDescriptor>, C::Response), Error> {
        let (region, answer) =
            self.send(stored_key, Direction::Forward, undetermined, &|_| Some(command.clone().into())).await?;
        Ok((region, response::<C>(answer)?))
    }

    /// Sends one command for those of the sorted `keys` that share a region with the first key. `build` gets the number
    /// of these keys, and may return `None` to send nothing. Returns that number, and the response if a command was
    /// sent.
    pub async fn call_first<C: Command>(
        &self,
        keys: &[Bytes],
        undetermined: &UndeterminedFlag,
        build: Build<'_, usize, Option<C>>,
    ) -> Result<(usize, Option<C::Response>), Error> {
        let request = |region: &RegionDescriptor| -> Option<Request> { build(count_in(region, keys)).map(Into::into) };
        let (region, answer) = self.send(key::encode(&keys[0]), Direction::Forward, undetermined, &request).await?;
        let response = if answer.is_some() { Some(response::<C>(answer)?) } else { None };
        Ok((count_in(&region, keys), response))
    }

    /// Sends commands for all sorted keys. A batch that fails does not stop the other batches.
    pub async fn call_all<C: Command>(
        &self,
        keys: &[Bytes],
        build: Build<'_, Vec<Bytes>, C>,
    ) -> Result<Vec<C::Response>, Error> {
        let batches = self.batches(keys, &|at| keys[at].len()).await?;
        let calls = in_parallel(MAX_PARALLEL, batches.into_iter().map(|batch| self.call_batch(&keys[batch], build)));
        let responses: Result<Vec<_>, Error> = calls.collect::<Vec<_>>().await.into_iter().collect();
        Ok(responses?.into_iter().flatten().collect())
    }

    /// Sends a batch of keys as one command, or as several if the region has split meanwhile.
    async fn call_batch<C: Command>(
        &self,
        mut keys: &[Bytes],
        build: Build<'_, Vec<Bytes>, C>,
    ) -> Result<Vec<C::Response>, Error> {
        let mut responses = Vec::new();
        while !keys.is_empty() {
            let command = move |count: usize| Some(build(keys[..count].to_vec()));
            let (count, response) = self.call_first::<C>(keys, &UndeterminedFlag::default(), &command).await?;
            responses.extend(response);
            keys = &keys[count..];
        }
        Ok(responses)
    }

    /// Sends a command for the first region's part of a plain range, which must not be empty. "First" follows
    /// `direction`. Returns the response, and the rest of the range if there is any.
    pub async fn call_range<C: Command>(
        &self,
        range: &KeyRange,
        direction: Direction,
        build: Build<'_, KeyRange, C>,
    ) -> Result<(C::Response, Option<KeyRange>), Error> {
        let stored_key = match direction {
            Direction::Forward => key::encode(&range.start),
            Direction::Backward => key::encode_range(&range.start, &range.end).end,
        };
        // A border that does not decode means a RawKV cluster. Send the request anyway, so that the store refuses it
        // with an error that explains this.
        let part = |region: &RegionDescriptor| plain(region).map_or_else(|_| range.clone(), |own| own.intersect(range));
        let request = |region: &RegionDescriptor| -> Option<Request> { Some(build(part(region)).into()) };
        let (region, answer) = self.send(stored_key, direction, &UndeterminedFlag::default(), &request).await?;
        let own = plain(&region)?;
        let rest = match direction {
            Direction::Forward => (!own.end.is_empty()).then(|| KeyRange::new(own.end, range.end.clone())),
            Direction::Backward => (!own.start.is_empty()).then(|| KeyRange::new(range.start.clone(), own.start)),
        };
        Ok((response::<C>(answer)?, rest.filter(|rest| !rest.is_empty())))
    }

    /// Sends a command for each region's part of a plain range, to several regions at a time. Stops when `check`
    /// refuses a response.
    pub async fn call_each_region<C: Command>(
        &self,
        range: KeyRange,
        build: Build<'_, KeyRange, C>,
        check: fn(C::Response) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let calls = self.parts(range).await?.into_iter().map(|part| async move {
            // A part needs several commands if its region has split since the range was divided.
            let mut rest = Some(part);
            while let Some(range) = rest {
                let (response, beyond) = self.call_range::<C>(&range, Direction::Forward, build).await?;
                check(response)?;
                rest = beyond;
            }
            Ok::<_, Error>(())
        });
        in_parallel(MAX_PARALLEL, calls.collect::<Vec<_>>().into_iter()).try_collect().await
    }

    /// Splits sorted keys into batches that fit one request each, according to the region cache. Returns ranges of
    /// indices. `bytes` returns the size that the key at an index adds to a request.
    pub async fn batches(&self, keys: &[Bytes], bytes: Build<'_, usize, usize>) -> Result<Vec<Range<usize>>, Error> {
        let mut batches = Vec::new();
        let mut start = 0;
        while start < keys.len() {
            let mut end = start + 1;
            if end < keys.len() {
                let region = self.host.locate(&Target::at(key::encode(&keys[start]), self.deadline())).await?;
                let limit = start + count_in(&region, &keys[start..]).min(MAX_BATCH_KEYS);
                let mut size = bytes(start);
                while end < limit && size + bytes(end) <= self.batch_bytes {
                    size += bytes(end);
                    end += 1;
                }
            }
            batches.push(start..end);
            start = end;
        }
        Ok(batches)
    }

    fn send<'a>(
        &'a self,
        stored_key: Bytes,
        direction: Direction,
        undetermined: &'a UndeterminedFlag,
        build: BuildRequest<'a>,
    ) -> BoxFuture<'a, Answered<Answer>> {
        Box::pin(async move {
            let mut retry = self.retry();
            loop {
                let deadline = self.end_of_try(&retry);
                let target = match direction {
                    Direction::Forward => Target::at(stored_key.clone(), deadline),
                    Direction::Backward => Target::before(stored_key.clone(), deadline),
                };
                let error = match self.host.call(target.in_background(self.is_background), build).await {
                    Ok(answered) => return Ok(answered),
                    Err(error) => error,
                };
                let is_unknown = matches!(error, RequestError::Undetermined { .. });
                undetermined.0.fetch_or(is_unknown, Ordering::Relaxed);
                pause_after(error, &mut retry).await?;
            }
        })
    }
}

/// Sleeps before the next try of a request. Returns the error instead if it is permanent, or too little time is left.
pub async fn pause_after(error: RequestError, retry: &mut Retry<'_>) -> Result<(), RequestError> {
    let is_unknown = matches!(error, RequestError::Undetermined { .. });
    let may_pass = is_unknown || error.is_retryable() && !matches!(error, RequestError::DiskFull { .. });
    if !may_pass || retry.left() < LAST_TRY {
        return Err(error);
    }
    during(Phase::Leader, pin!(retry.pause_or(error))).await
}

pub fn response<C: Command>(answer: Option<Answer>) -> Result<C::Response, Error> {
    answer.and_then(C::response).ok_or_else(|| Error::aborted("a store gave the answer to another kind of request"))
}

/// Returns how many of the sorted keys lie in `region`, which is the region of the first key.
fn count_in(region: &RegionDescriptor, keys: &[Bytes]) -> usize {
    1 + keys[1..].partition_point(|plain| region.range.is_below_end(&key::encode(plain)))
}

/// Returns a region's range in plain keys. In a transactional cluster, every border is an encoded key (T7).
fn plain(region: &RegionDescriptor) -> Result<KeyRange, Error> {
    let decode = |border: &Bytes| match key::decode(border) {
        Some(plain) => Ok(plain),
        None if border.is_empty() => Ok(Bytes::new()),
        None => Err(Error::aborted(format!("the border {} is no encoded key: is the cluster raw?", HexKey(border)))),
    };
    Ok(KeyRange::new(decode(&region.range.start)?, decode(&region.range.end)?))
}
