//! Reads at one timestamp.

use std::collections::BTreeMap;

use bytes::Bytes;
use layer::BoxFuture;
use proto::kvrpcpb::{BatchGetRequest, Context, GetRequest, KvPair, LockInfo, ScanRequest};
use types::{KeyRange, RequestError, Timestamp, planted, successor};

use crate::cluster::{Cluster, Direction};
use crate::error::Error;
use crate::patience::Patience;
use crate::resolver::resolve;

/// A store fills each page of a scan, so the client must bound its bytes: each page gets its length from the sizes in the last one.
const FIRST_PAGE_PAIRS: usize = 128;
const MAX_PAGE_PAIRS: usize = 4096;
const PAGE_BYTES: usize = 4 << 20;
/// A few short pairs say little about the next ones, so a page is at most so many times as long as the last one.
const GROWTH: usize = 32;

pub(crate) type Pairs = Vec<(Bytes, Bytes)>;

/// The cluster's data at one timestamp. A read that meets a lock passes it, resolves it, or waits for it until the timeout.
///
/// Old versions stay while a snapshot is read at least once in each life time, for at most a day (T19). After that, reads fail with
/// [`Error::Aborted`].
#[derive(Clone)]
pub struct Snapshot {
    cluster: Cluster,
    timestamp: Timestamp,
}

/// A scan ends with the page that reaches `pairs` or `bytes`.
struct Limits {
    first_page: usize,
    pairs: usize,
    bytes: usize,
}

/// The locks that one read has met. A store uses this for a client that may not resolve locks itself.
pub struct Obstacles<'a> {
    snapshot: &'a Snapshot,
    patience: Patience<'a>,
    /// Transactions that can commit only above the snapshot.
    pushed: Vec<u64>,
    has_resolved: bool,
}

impl Snapshot {
    pub(crate) fn new(cluster: Cluster, timestamp: Timestamp) -> Self {
        Self { cluster, timestamp }
    }

    /// The snapshot has the transactions that are committed at or before this timestamp.
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// The value of a key.
    ///
    /// # Errors
    /// `Locked` or `Request` after the timeout; `Aborted` if the snapshot is older than the safe point. The same holds for all reads.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        self.read(key.into()).await
    }

    /// The values of keys, in the order of the keys.
    pub async fn batch_get(
        &self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<Bytes> = keys.into_iter().map(Into::into).collect();
        let found = self.read_all(keys.clone()).await?;
        Ok(keys.iter().map(|key| found.get(key).cloned()).collect())
    }

    /// The first `limit` pairs of a range, in the order of their keys. Fewer pairs mean that the range has no more.
    pub async fn scan(&self, range: KeyRange, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.read_range(range, limit, Direction::Forward).await
    }

    /// The last `limit` pairs of a range, from the largest key down.
    pub async fn scan_back(&self, range: KeyRange, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.read_range(range, limit, Direction::Backward).await
    }

    /// The first pairs of a range, as a rule a few megabytes of them, and the rest of the range.
    pub async fn scan_page(&self, range: KeyRange) -> Result<(Vec<(Bytes, Bytes)>, Option<KeyRange>), Error> {
        // The first request only learns the sizes, because the values may be large.
        let limits = Limits { first_page: 2, pairs: 4 * MAX_PAGE_PAIRS, bytes: PAGE_BYTES / 4 };
        self.read_pages(range, limits, Direction::Forward).await
    }

    pub(crate) fn read(&self, key: Bytes) -> BoxFuture<'_, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            let (mut obstacles, version) = (Obstacles::new(self), self.timestamp.get());
            loop {
                let request =
                    GetRequest { context: obstacles.context(), key: key.clone(), version, ..Default::default() };
                let response = self.cluster.call(&key, request).await?;
                match response.error {
                    None => return Ok((!response.not_found).then_some(response.value)),
                    Some(error) => obstacles.clear(vec![Error::lock_in(*error)?]).await?,
                }
            }
        })
    }

    /// The keys that have a value.
    pub(crate) fn read_all(&self, mut keys: Vec<Bytes>) -> BoxFuture<'_, Result<BTreeMap<Bytes, Bytes>, Error>> {
        Box::pin(async move {
            let (mut obstacles, version) = (Obstacles::new(self), self.timestamp.get());
            let (mut found, mut most) = (BTreeMap::new(), usize::MAX);
            while !keys.is_empty() {
                keys.sort();
                keys.dedup();
                let (context, mut locks) = (obstacles.context(), Vec::new());
                let request = |keys: Vec<Bytes>| BatchGetRequest {
                    context: context.clone(),
                    keys,
                    version,
                    ..Default::default()
                };
                let asked = most.min(keys.len());
                let responses = match self.cluster.call_all::<BatchGetRequest>(&keys[..asked], &request).await {
                    // A store refuses an answer that is too large.
                    Err(Error::Request(RequestError::Invalid { .. })) if asked > 1 => {
                        most = asked.div_ceil(16);
                        continue;
                    }
                    result => result?,
                };
                for response in responses {
                    Error::check(response.error)?;
                    for pair in response.pairs {
                        match pair.error {
                            None => drop(found.insert(pair.key, pair.value)),
                            Some(error) => locks.push(Error::lock_in(*error)?),
                        }
                    }
                }
                keys.splice(..asked, locks.iter().map(|lock| lock.key.clone()));
                obstacles.clear(locks).await?;
            }
            Ok(found)
        })
    }

    pub(crate) fn read_range(
        &self,
        range: KeyRange,
        limit: usize,
        direction: Direction,
    ) -> BoxFuture<'_, Result<Pairs, Error>> {
        let limits = Limits { first_page: FIRST_PAGE_PAIRS, pairs: limit, bytes: usize::MAX };
        Box::pin(async move { Ok(self.read_pages(range, limits, direction).await?.0) })
    }

    /// Gives the rest of the range too.
    fn read_pages(
        &self,
        range: KeyRange,
        Limits { first_page, pairs: limit, bytes: max_bytes }: Limits,
        direction: Direction,
    ) -> BoxFuture<'_, Result<(Pairs, Option<KeyRange>), Error>> {
        Box::pin(async move {
            let (mut obstacles, mut rest) = (Obstacles::new(self), Some(range));
            let (mut pairs, mut bytes, mut next_page) = (Pairs::new(), 0, first_page);
            while let Some(range) =
                rest.clone().filter(|range| !range.is_empty() && pairs.len() < limit && bytes < max_bytes)
            {
                let (page, context) = (next_page.min(limit - pairs.len()), obstacles.context());
                let request = |part: KeyRange| self.page(part, page, direction, context.clone());
                let (response, beyond) = match self.cluster.call_range::<ScanRequest>(&range, direction, &request).await
                {
                    // A store refuses an answer that is too large.
                    Err(Error::Request(RequestError::Invalid { .. })) if page > 1 => {
                        next_page = page.div_ceil(16);
                        continue;
                    }
                    result => result?,
                };
                Error::check(response.error)?;
                let is_full = response.pairs.len() >= page;
                let (read, locks) = until_lock(response.pairs)?;
                rest = match read.last() {
                    _ if !is_full && locks.is_empty() => beyond,
                    Some((last, _)) => behind(range, last, direction),
                    None => Some(range),
                };
                if let Some(largest) = read.iter().map(|(key, value)| 1 + key.len() + value.len()).max() {
                    next_page = (PAGE_BYTES / largest).clamp(1, MAX_PAGE_PAIRS.min(GROWTH * next_page));
                }
                if !read.is_empty() || locks.is_empty() {
                    obstacles.renew();
                }
                bytes += read.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
                pairs.extend(read);
                obstacles.clear(locks).await?;
            }
            Ok((pairs, rest.filter(|rest| !rest.is_empty())))
        })
    }

    fn page(&self, part: KeyRange, limit: usize, direction: Direction, context: Option<Context>) -> ScanRequest {
        let reverse = direction == Direction::Backward;
        let (start_key, end_key) = if reverse { (part.end, part.start) } else { (part.start, part.end) };
        let (limit, version) = (limit as u32, self.timestamp.get());
        ScanRequest { context, start_key, end_key, limit, version, reverse, ..Default::default() }
    }
}

/// The pairs of a page before its first lock, and all its locks. The pairs behind a lock are read again after it.
fn until_lock(page: Vec<KvPair>) -> Result<(Pairs, Vec<LockInfo>), Error> {
    let (mut pairs, mut locks) = (Vec::new(), Vec::new());
    for pair in page {
        match pair.error {
            Some(_) if planted!("lock-skipped") => {}
            Some(error) => locks.push(Error::lock_in(*error)?),
            None if locks.is_empty() => pairs.push((pair.key, pair.value)),
            None => {}
        }
    }
    Ok((pairs, locks))
}

/// The part of a range that a scan reads after a key.
fn behind(range: KeyRange, key: &Bytes, direction: Direction) -> Option<KeyRange> {
    match direction {
        Direction::Forward => Some(KeyRange::new(successor(key), range.end)),
        // An empty end would mean "no end".
        Direction::Backward => (!key.is_empty()).then(|| KeyRange::new(range.start, key.clone())),
    }
}

impl<'a> Obstacles<'a> {
    /// For a read of this snapshot.
    pub fn new(snapshot: &'a Snapshot) -> Self {
        Self { snapshot, patience: snapshot.cluster.patience(), pushed: Vec::new(), has_resolved: false }
    }

    /// The read has made progress, so its next lock gets a whole timeout.
    fn renew(&mut self) {
        (self.patience, self.has_resolved) = (self.snapshot.cluster.patience(), false);
    }

    /// The transactions whose locks the read may pass.
    pub fn pushed(&self) -> &[u64] {
        &self.pushed
    }

    fn context(&self) -> Option<Context> {
        (!self.pushed.is_empty()).then(|| Context { resolved_locks: self.pushed.clone(), ..Default::default() })
    }

    /// Returns when another try of the read has a chance.
    ///
    /// # Errors
    /// `Locked` or `Request` after the timeout.
    pub async fn clear(&mut self, locks: Vec<LockInfo>) -> Result<(), Error> {
        let Some(mut error) = locks.first().map(Error::locked) else { return Ok(()) };
        let mut must_wait = false;
        for live in resolve(&self.snapshot.cluster, locks, self.snapshot.timestamp).await? {
            if live.is_pushed {
                self.pushed.push(live.lock.lock_version);
            } else {
                (must_wait, error) = (true, Error::locked(&live.lock));
            }
        }
        // One round without a running transaction is free: a dead client's locks must go even if that takes the whole timeout.
        let is_free = !must_wait && !std::mem::replace(&mut self.has_resolved, true);
        if is_free || self.patience.pause().await { Ok(()) } else { Err(error) }
    }
}
