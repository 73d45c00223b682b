//! Snapshot reads: gets, batch gets, scans and counts at one timestamp, across regions.
//!
//! A read resolves the locks that it meets, and then tries again. A scan reads in *pages*: one page is the answer to
//! one request, and its length adapts to the size of the values.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::stream::FuturesOrdered;
use layer::{BoxFuture, in_parallel};
use proto::kvrpcpb::{BatchGetRequest, Context, GetRequest, KvPair, LockInfo, ScanRequest};
use types::{KeyRange, Timestamp, successor};

use crate::cluster::{ClusterSession, Direction, MAX_PARALLEL};
use crate::command::OLD_STORE_PAUSE;
use crate::error::Error;
use crate::page::{GROWTH, MAX_PAGE_LENGTH, PAGE_BYTES, PageSize, pair_bytes};
use crate::resolver::LockResolver;

/// The length of the first page of a scan.
const FIRST_PAGE_PAIRS: usize = 128;
/// The length of the first page of a scan with commit timestamps, at a store of an earlier release. Such a store does
/// not limit the bytes of a page, and the values may be large.
const UNBOUNDED_PAGE_PAIRS: usize = 16;
/// The most keys that one request of a count reads. With this bound a request ends within its timeout, even if
/// [`MAX_PARALLEL`] such requests share one worker of a store.
const MAX_COUNTED: u32 = if cfg!(test) { 512 } else { 32 << 10 };
/// The bytes that [`Snapshot::scan_regions`] asks of each region.
const REGION_PAGE_BYTES: usize = 2 << 20;

pub(crate) type Pairs = Vec<(Bytes, Bytes)>;
/// The pairs that a scan has read, and the part of its range that it has not read yet.
type Page<P> = (Vec<P>, Option<KeyRange>);

/// The cluster's data at one timestamp. A read that meets a lock reads past it if the lock's transaction can only
/// commit later. Otherwise the read resolves the lock, or waits for it until the timeout.
///
/// The snapshot's versions are protected from GC for as long as it is read at least once in each `gc.life-time`, and
/// for at most a day (T19). After that, reads fail with [`Error::Aborted`].
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) cluster: ClusterSession,
    timestamp: Timestamp,
    pub(crate) is_at_replica: bool,
}

/// A pair with the commit timestamp of its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The commit timestamp of the transaction that has written the value.
    pub commit: Timestamp,
}

/// The options of [`Snapshot::scan_versioned`].
#[derive(Clone, Copy, Debug)]
pub struct VersionScan {
    /// The most pairs that the scan returns.
    pub limit: usize,
    /// Whether the scan goes from the largest key down.
    pub is_backward: bool,
    /// Whether the values are left out, and come empty.
    pub keys_only: bool,
}

/// The result of [`Snapshot::scan_regions`].
pub struct RegionsPage {
    /// The first pairs of the range, in the order of their keys.
    pub pairs: Vec<Versioned>,
    /// The part of the range that is not read yet.
    pub rest: Option<KeyRange>,
    /// Whether each region that was asked is read to its end.
    pub is_at_border: bool,
}

/// A scan ends with the page that reaches `pairs` or `bytes`.
struct Limits {
    first_page: usize,
    pairs: usize,
    bytes: usize,
    /// A store ends a page with the pair that reaches this size.
    page_bytes: usize,
    keys_only: bool,
}

/// A pair in the form that the caller of a scan wants.
trait Scanned: Send + 'static {
    const NEEDS_COMMIT: bool;
    fn of(pair: KvPair) -> Result<Self, Error>
    where
        Self: Sized;
    fn parts(&self) -> (&Bytes, &Bytes);
}

impl Scanned for (Bytes, Bytes) {
    const NEEDS_COMMIT: bool = false;

    fn of(pair: KvPair) -> Result<Self, Error> {
        Ok((pair.key, pair.value))
    }

    fn parts(&self) -> (&Bytes, &Bytes) {
        (&self.0, &self.1)
    }
}

impl Scanned for Versioned {
    const NEEDS_COMMIT: bool = true;

    fn of(pair: KvPair) -> Result<Self, Error> {
        if pair.commit_ts == 0 {
            return Err(Error::aborted("a store of an earlier release names no commit timestamps: upgrade all stores"));
        }
        Ok(Self { key: pair.key, value: pair.value, commit: Timestamp(pair.commit_ts) })
    }

    fn parts(&self) -> (&Bytes, &Bytes) {
        (&self.key, &self.value)
    }
}

impl Snapshot {
    pub(crate) fn new(cluster: ClusterSession, timestamp: Timestamp) -> Self {
        Self { cluster, timestamp, is_at_replica: false }
    }

    /// Sets whether reads try the nearest replica before the leader. The results are the same either way (V9).
    #[must_use]
    pub fn at_replica(self, is_at_replica: bool) -> Self {
        Self { is_at_replica, ..self }
    }

    /// Returns the snapshot's timestamp. The snapshot includes the transactions that committed at or before it.
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// Returns a resolver for the locks that one read at this timestamp meets. A store also uses this on behalf of a
    /// client that may not resolve locks itself.
    pub fn lock_resolver(&self) -> LockResolver<'_> {
        LockResolver::new(&self.cluster, self.timestamp)
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// `Locked` or `Request` after the timeout; `Aborted` if the snapshot is older than the GC safe point. All reads
    /// have these errors.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        self.read(key.into()).await
    }

    /// Returns the values of several keys, in the order in which the keys are given.
    pub async fn batch_get(
        &self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<Bytes> = keys.into_iter().map(Into::into).collect();
        let found = self.read_all(keys.clone()).await?;
        Ok(keys.iter().map(|key| found.get(key).cloned()).collect())
    }

    /// Returns the first `limit` pairs of a range, in the order of their keys. Fewer pairs mean that the range has no
    /// more.
    pub async fn scan(&self, range: KeyRange, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.read_range(range, limit, Direction::Forward).await
    }

    /// Returns the last `limit` pairs of a range, from the largest key down.
    pub async fn scan_back(&self, range: KeyRange, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.read_range(range, limit, Direction::Backward).await
    }

    /// Returns the first pairs of a range, normally a few megabytes of them, and the rest of the range.
    pub async fn scan_page(&self, range: KeyRange) -> Result<(Vec<(Bytes, Bytes)>, Option<KeyRange>), Error> {
        // The values may be large, so the first request asks for only two pairs, to learn their size.
        let limits = Limits {
            first_page: 2,
            pairs: 4 * MAX_PAGE_LENGTH,
            bytes: PAGE_BYTES / 4,
            page_bytes: PAGE_BYTES,
            keys_only: false,
        };
        self.read_pages(range, limits, Direction::Forward).await
    }

    /// Returns the first `most` keys of a range with empty values, and the rest of the range.
    pub(crate) async fn scan_keys(&self, range: KeyRange, most: usize) -> Result<(Pairs, Option<KeyRange>), Error> {
        let limits =
            Limits { first_page: most, pairs: most, bytes: usize::MAX, page_bytes: PAGE_BYTES, keys_only: true };
        self.read_pages(range, limits, Direction::Forward).await
    }

    /// Returns the next page for a streaming scan, and the rest of the range.
    pub(crate) async fn read_page(
        &self,
        range: KeyRange,
        pairs: usize,
        direction: Direction,
        keys_only: bool,
    ) -> Result<(Pairs, Option<KeyRange>), Error> {
        self.read_pages(
            range,
            Limits { first_page: pairs, pairs, bytes: PAGE_BYTES, page_bytes: PAGE_BYTES, keys_only },
            direction,
        )
        .await
    }

    /// Returns one page of the keys that have a value or a lock, with empty values, and the rest of the range. A scan
    /// with `skip_locked` then tries to lock these keys. This call waits for no lock (T34).
    pub(crate) async fn read_candidates(
        &self,
        range: KeyRange,
        most: usize,
        direction: Direction,
    ) -> Result<(Pairs, Option<KeyRange>), Error> {
        let mut page = PageSize::new(most);
        loop {
            let asked = page.at_most(most);
            let request = |part| ScanRequest { key_only: true, ..self.scan_request(part, asked, direction, None) };
            let result = self.cluster.call_range::<ScanRequest>(&range, direction, &request).await;
            let Some((response, beyond)) = page.accept(asked, result)? else { continue };
            Error::check(response.error)?;
            check_page(&response.pairs, &range, direction, self.timestamp)?;
            let candidate = |pair: KvPair| match pair.error {
                None => Ok((pair.key, Bytes::new())),
                Some(error) => Error::lock_in(*error).map(|lock| (lock.key, Bytes::new())),
            };
            let keys = response.pairs.into_iter().map(candidate).collect::<Result<Pairs, _>>()?;
            let rest = match keys.last() {
                Some((last, _)) if keys.len() >= asked => behind(range, last, direction),
                _ => beyond,
            };
            return Ok((keys, rest));
        }
    }

    /// Returns the value of a key, with its commit timestamp.
    pub async fn get_versioned(&self, key: Bytes) -> Result<Option<Versioned>, Error> {
        let found = self.read_key(key.clone(), true).await?;
        found
            .map(|(value, commit_ts)| Versioned::of(KvPair { key, value, commit_ts, ..Default::default() }))
            .transpose()
    }

    /// Returns the values of several keys, with their commit timestamps. The keys are batched by region. Absent keys
    /// are left out.
    pub async fn batch_get_versioned(&self, keys: Vec<Bytes>) -> Result<BTreeMap<Bytes, Versioned>, Error> {
        self.read_batches(keys, BatchGetRequest { need_commit_ts: true, ..Default::default() }, Versioned::of).await
    }

    /// Returns the first pairs of a range with their commit timestamps, normally at most a few megabytes of them, and
    /// the rest of the range.
    pub async fn scan_versioned(
        &self,
        range: KeyRange,
        VersionScan { limit, is_backward, keys_only }: VersionScan,
    ) -> Result<(Vec<Versioned>, Option<KeyRange>), Error> {
        let first_page = if keys_only { MAX_PAGE_LENGTH } else { self.first_versioned_page() };
        let limits = Limits { first_page, pairs: limit, bytes: PAGE_BYTES, page_bytes: PAGE_BYTES, keys_only };
        self.read_pages(range, limits, if is_backward { Direction::Backward } else { Direction::Forward }).await
    }

    /// Returns at most the first `limit` pairs of a range with their commit timestamps. It asks the first `regions`
    /// regions at the same time, each for a few megabytes. The result ends in the first region that has more.
    pub async fn scan_regions(&self, range: KeyRange, limit: usize, regions: usize) -> Result<RegionsPage, Error> {
        let read = |part: KeyRange| async move {
            let pairs = limit.min(4 * MAX_PAGE_LENGTH);
            let limits = Limits {
                first_page: self.first_versioned_page(),
                pairs,
                bytes: REGION_PAGE_BYTES,
                page_bytes: REGION_PAGE_BYTES,
                keys_only: false,
            };
            let end = part.end.clone();
            Ok::<_, Error>((self.read_pages::<Versioned>(part, limits, Direction::Forward).await?, end))
        };
        let parts = self.cluster.first_parts(range.clone(), regions).await?;
        let mut pages = FuturesOrdered::from_iter(parts.into_iter().map(read));
        let mut page = RegionsPage { pairs: Vec::new(), rest: None, is_at_border: true };
        while let Some(((pairs, unread), end)) = pages.try_next().await? {
            page.pairs.extend(pairs);
            let start = if page.pairs.len() >= limit {
                page.pairs.truncate(limit);
                page.pairs.last().map(|last| successor(&last.key))
            } else {
                unread.map(|unread| unread.start)
            };
            page.is_at_border = start.is_none();
            // An empty end means that the range has no end, so nothing follows it.
            let start = start.or((!end.is_empty()).then_some(end));
            page.rest = start.map(|start| KeyRange::new(start, range.end.clone())).filter(|rest| !rest.is_empty());
            if !page.is_at_border {
                break;
            }
        }
        Ok(page)
    }

    /// Returns the length of the first page of a scan with values and commit timestamps.
    fn first_versioned_page(&self) -> usize {
        let is_unbounded = self.cluster.host().now().0 < self.cluster.short_pages_until.load(Ordering::Relaxed);
        if is_unbounded { UNBOUNDED_PAGE_PAIRS } else { MAX_PAGE_LENGTH }
    }

    /// Returns how many keys of a range have a value. The stores count them, in 16 regions at a time. A leader caches
    /// its counts, so a later count reads little more than the keys that were written since (G5).
    pub async fn count(&self, range: KeyRange) -> Result<u64, Error> {
        let walks = self.cluster.parts(range).await?.into_iter().map(|part| {
            let limits = Limits {
                first_page: FIRST_PAGE_PAIRS,
                pairs: usize::MAX,
                bytes: usize::MAX,
                page_bytes: PAGE_BYTES,
                keys_only: true,
            };
            self.walk::<(Bytes, Bytes)>(part, limits, Direction::Forward, None)
        });
        let mut counts = in_parallel(MAX_PARALLEL, walks.collect::<Vec<_>>().into_iter());
        let mut sum = 0;
        while let Some((count, _)) = counts.try_next().await? {
            sum += count;
        }
        Ok(sum)
    }

    pub(crate) fn read(&self, key: Bytes) -> BoxFuture<'_, Result<Option<Bytes>, Error>> {
        Box::pin(async move { Ok(self.read_key(key, false).await?.map(|(value, _)| value)) })
    }

    /// Returns the value of a key, and its commit timestamp if `need_commit_ts` is set.
    async fn read_key(&self, key: Bytes, need_commit_ts: bool) -> Result<Option<(Bytes, u64)>, Error> {
        let mut resolver = self.lock_resolver();
        let version = self.timestamp.get();
        loop {
            let request = GetRequest { context: self.context(&resolver), key: key.clone(), version, need_commit_ts };
            let response = self.cluster.call(&key, request).await?;
            check_visible(response.commit_ts, self.timestamp)?;
            match response.error {
                None => return Ok((!response.not_found).then_some((response.value, response.commit_ts))),
                Some(error) => resolver.resolve(vec![Error::lock_in(*error)?]).await?,
            }
        }
    }

    /// Returns the values of those keys that have one.
    pub(crate) fn read_all(&self, keys: Vec<Bytes>) -> BoxFuture<'_, Result<BTreeMap<Bytes, Bytes>, Error>> {
        self.read_batches(keys, BatchGetRequest::default(), |pair| Ok(pair.value))
    }

    /// Like `read_all`. If `need_start_ts` is set, each value comes with the start timestamp of the transaction that
    /// wrote it. A store of release 0.3 returns zero for that.
    pub(crate) async fn read_keys(
        &self,
        keys: Vec<Bytes>,
        need_start_ts: bool,
    ) -> Result<BTreeMap<Bytes, (Bytes, Timestamp)>, Error> {
        let template = BatchGetRequest { need_start_ts, ..Default::default() };
        self.read_batches(keys, template, |pair| Ok((pair.value, Timestamp(pair.start_ts)))).await
    }

    /// Reads keys with batch gets, and converts each found pair with `make`. The `BatchGetRequest` is a template for
    /// the requests, and says which timestamps the pairs must have.
    fn read_batches<T: Send + 'static>(
        &self,
        mut keys: Vec<Bytes>,
        template: BatchGetRequest,
        make: fn(KvPair) -> Result<T, Error>,
    ) -> BoxFuture<'_, Result<BTreeMap<Bytes, T>, Error>> {
        Box::pin(async move {
            let mut resolver = self.lock_resolver();
            let version = self.timestamp.get();
            let mut found = BTreeMap::new();
            let mut page = PageSize::new(usize::MAX);
            while !keys.is_empty() {
                keys.sort();
                keys.dedup();
                let request = |keys: Vec<Bytes>| BatchGetRequest {
                    context: self.context(&resolver),
                    keys,
                    version,
                    ..template.clone()
                };
                let asked = page.at_most(keys.len());
                let result = self.cluster.call_all::<BatchGetRequest>(&keys[..asked], &request).await;
                let Some(responses) = page.accept(asked, result)? else { continue };
                let mut locks = Vec::new();
                for response in responses {
                    Error::check(response.error)?;
                    for pair in response.pairs {
                        check_visible(pair.commit_ts, self.timestamp)?;
                        match pair.error {
                            None => drop(found.insert(pair.key.clone(), make(pair)?)),
                            Some(error) => locks.push(Error::lock_in(*error)?),
                        }
                    }
                }
                keys.splice(..asked, locks.iter().map(|lock| lock.key.clone()));
                resolver.resolve(locks).await?;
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
        let limits = Limits {
            first_page: FIRST_PAGE_PAIRS,
            pairs: limit,
            bytes: usize::MAX,
            page_bytes: PAGE_BYTES,
            keys_only: false,
        };
        Box::pin(async move { Ok(self.read_pages(range, limits, direction).await?.0) })
    }

    /// Scans until the range ends or a limit is reached. Returns the pairs, and the rest of the range.
    async fn read_pages<P: Scanned>(
        &self,
        range: KeyRange,
        limits: Limits,
        direction: Direction,
    ) -> Result<Page<P>, Error> {
        let mut pairs = Vec::new();
        let (_, rest) = self.walk(range, limits, direction, Some(&mut pairs)).await?;
        Ok((pairs, rest))
    }

    /// Scans page by page, and appends the pairs to `pairs`. If that is `None`, the stores only count the pairs.
    /// Returns the number of pairs, and the rest of the range.
    fn walk<'a, P: Scanned>(
        &'a self,
        range: KeyRange,
        Limits { first_page, pairs: limit, bytes: max_bytes, page_bytes, keys_only }: Limits,
        direction: Direction,
        mut pairs: Option<&'a mut Vec<P>>,
    ) -> BoxFuture<'a, Result<(u64, Option<KeyRange>), Error>> {
        Box::pin(async move {
            let mut resolver = self.lock_resolver();
            let mut rest = Some(range);
            let skip = if pairs.is_none() { MAX_COUNTED } else { 0 };
            let mut count = 0;
            let mut bytes = 0;
            let mut page = PageSize::new(first_page);
            // A lock takes the place of a pair in a page. So once the scan has met locks, it asks for `spare` more
            // entries than it needs, and finds many locks with one request.
            let mut spare = 0;
            while let Some(range) = rest.clone().filter(|range| !range.is_empty() && count < limit && bytes < max_bytes)
            {
                let wanted = limit - count;
                let asked = page.at_most(wanted.saturating_add(spare));
                let request = |part: KeyRange| ScanRequest {
                    key_only: keys_only,
                    need_commit_ts: P::NEEDS_COMMIT,
                    skip,
                    max_bytes: page_bytes as u32,
                    ..self.scan_request(part, asked, direction, self.context(&resolver))
                };
                let result = self.cluster.call_range::<ScanRequest>(&range, direction, &request).await;
                let Some((response, beyond)) = page.accept(asked, result)? else { continue };
                Error::check(response.error)?;
                check_page(&response.pairs, &range, direction, self.timestamp)?;
                if P::NEEDS_COMMIT && response.is_full.is_none() {
                    let until = self.cluster.host().now() + OLD_STORE_PAUSE;
                    self.cluster.short_pages_until.store(until.0, Ordering::Relaxed);
                }
                let sizes: Vec<usize> = response.pairs.iter().map(pair_bytes).collect();
                let (read, locks) = until_lock::<P>(response.pairs, wanted)?;
                rest = match (locks.first(), read.last().map(P::parts)) {
                    (Some(lock), _) => Some(from(range, &lock.key, direction)),
                    (None, Some((last, _))) if response.is_full == Some(true) || sizes.len() >= asked.min(wanted) => {
                        behind(range, last, direction)
                    }
                    (None, _) => beyond,
                };
                page.fit(sizes.into_iter(), read.len() + locks.len());
                spare = spare.max(GROWTH * locks.len());
                let found = response.skipped as usize + read.len();
                count += found;
                if found > 0 || locks.is_empty() {
                    resolver.renew();
                }
                bytes += read.iter().map(P::parts).map(|(key, value)| key.len() + value.len()).sum::<usize>();
                if let Some(pairs) = &mut pairs {
                    pairs.extend(read);
                }
                resolver.resolve(locks).await?;
            }
            Ok((count as u64, rest.filter(|rest| !rest.is_empty())))
        })
    }

    /// Builds the context that tells a store which locks the read may ignore, and whether a follower may serve it.
    fn context(&self, resolver: &LockResolver<'_>) -> Option<Context> {
        let mut context = self.is_at_replica.then(|| Context { replica_read: true, ..Default::default() });
        resolver.name_pushed(&mut context);
        context
    }

    fn scan_request(
        &self,
        part: KeyRange,
        limit: usize,
        direction: Direction,
        context: Option<Context>,
    ) -> ScanRequest {
        let reverse = direction == Direction::Backward;
        let (start_key, end_key) = if reverse { (part.end, part.start) } else { (part.start, part.end) };
        let limit = limit as u32;
        let version = self.timestamp.get();
        ScanRequest { context, start_key, end_key, limit, version, reverse, ..Default::default() }
    }
}

/// Checks that a returned version is not newer than the snapshot. `commit_ts` is zero if the store has not reported it.
fn check_visible(commit_ts: u64, at: Timestamp) -> Result<(), Error> {
    Error::require(commit_ts <= at.get(), "a snapshot shows no later commit")
}

/// Checks the order, the range and the timestamps of a page's pairs. The scan continues after the last key, so a wrong
/// key would make it skip or repeat other keys.
fn check_page(page: &[KvPair], range: &KeyRange, direction: Direction, at: Timestamp) -> Result<(), Error> {
    let pairs = || page.iter().filter(|pair| pair.error.is_none());
    let is_ordered = pairs().is_sorted_by(|one, next| match direction {
        Direction::Forward => one.key < next.key,
        Direction::Backward => one.key > next.key,
    });
    Error::require(is_ordered, "a scan gives its keys once and in order")?;
    Error::require(pairs().all(|pair| range.contains(&pair.key)), "a scan stays in its range")?;
    pairs().try_for_each(|pair| check_visible(pair.commit_ts, at))
}

/// Returns the pairs of a page before its first lock, and the page's locks. The pairs after a lock are dropped, and
/// read again once the lock is resolved. The page is ignored from the point where `wanted` pairs are found.
fn until_lock<P: Scanned>(page: Vec<KvPair>, wanted: usize) -> Result<(Vec<P>, Vec<LockInfo>), Error> {
    let mut pairs = Vec::new();
    let mut locks = Vec::new();
    for pair in page {
        match pair.error {
            _ if pairs.len() == wanted => break,
            Some(error) => locks.push(Error::lock_in(*error)?),
            None if locks.is_empty() => pairs.push(P::of(pair)?),
            None => {}
        }
    }
    Ok((pairs, locks))
}

/// Returns the part of a range that a scan reads from `key` on, including that key.
fn from(range: KeyRange, key: &Bytes, direction: Direction) -> KeyRange {
    match direction {
        Direction::Forward => KeyRange::new(key.clone(), range.end),
        Direction::Backward => KeyRange::new(range.start, successor(key)),
    }
}

/// Returns the part of a range that a scan reads after `key`, if there is any.
pub(crate) fn behind(range: KeyRange, key: &Bytes, direction: Direction) -> Option<KeyRange> {
    let rest = match direction {
        Direction::Forward => Some(KeyRange::new(successor(key), range.end)),
        // An empty end would mean "no end".
        Direction::Backward => (!key.is_empty()).then(|| KeyRange::new(range.start, key.clone())),
    };
    rest.filter(|rest| !rest.is_empty())
}

/// Returns the part of a range that a scan reads up to `key`, including that key.
pub(crate) fn through(range: KeyRange, key: &Bytes, direction: Direction) -> KeyRange {
    match direction {
        Direction::Forward => KeyRange::new(range.start, successor(key)),
        Direction::Backward => KeyRange::new(key.clone(), range.end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_breaks_a_rule_is_refused() {
        let range = KeyRange::new(Bytes::from("a"), Bytes::from("m"));
        let passes = |keys: [&'static str; 2], commit_ts: u64, direction: Direction| {
            let page = keys.map(|key| KvPair { key: key.into(), commit_ts, ..KvPair::default() });
            check_page(&page, &range, direction, Timestamp(10)).is_ok()
        };
        assert!(passes(["a", "b"], 10, Direction::Forward) && passes(["b", "a"], 0, Direction::Backward));
        assert!(!passes(["a", "b"], 11, Direction::Forward) && !passes(["a", "b"], 0, Direction::Backward));
        assert!(!passes(["a", "a"], 0, Direction::Forward) && !passes(["a", "m"], 0, Direction::Forward));
    }
}
