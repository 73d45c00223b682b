//! Linearizable reads of an embedded store.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use routes::{RangeWalk, Seek};
use types::limits::{MAX_ENTRY_BYTES, MAX_SCAN_PAIRS};
use types::{ColumnFamily, Instant, KeyRange, RegionDescriptor, Ttl};

use super::feed::Feed;
use super::operation::Operation;
use super::page::ScanPage;
use super::routing::{OnUnknown, Routing, invalid, unexpected};
use super::snapshot::Snapshot;
use crate::error::Error;
use crate::serve::request::{Pair, RegionRequest, RegionResponse};

/// Most pairs that one piece of a scan brings back.
const SCAN_PIECE: usize = 1024;

/// A stream begins with a small piece, because its reader may want only the first pairs.
const FIRST_PIECE: usize = 16;

/// Most keys of one read.
const MAX_GET_KEYS: usize = MAX_SCAN_PAIRS as usize;

/// How an embedded store's scan goes.
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions {
    /// Where to look; `default` unless said otherwise.
    pub family: ColumnFamily,
    /// The most pairs to return.
    pub limit: usize,
    /// From the last key to the first.
    pub reverse: bool,
    /// Leave the values out.
    pub key_only: bool,
}

impl Default for ScanOptions {
    /// The first 1,024 pairs, forwards.
    fn default() -> Self {
        Self { family: ColumnFamily::Default, limit: 1024, reverse: false, key_only: false }
    }
}

/// The reads of an embedded store. `Store::replica` gives those that the member's own
/// replicas serve.
pub struct Reader {
    routing: Arc<Routing>,
}

impl Reader {
    pub(crate) fn new(routing: &Routing, replica_read: bool) -> Self {
        Self { routing: Arc::new(Routing { replica_read, ..routing.clone() }) }
    }

    /// The value of a key of column family `default`.
    pub fn get(&self, key: impl Into<Bytes>) -> Operation<Option<Bytes>> {
        self.get_from(ColumnFamily::Default, key)
    }

    /// The value of a key.
    pub fn get_from(&self, family: ColumnFamily, key: impl Into<Bytes>) -> Operation<Option<Bytes>> {
        let routing = self.routing.clone();
        let key = key.into();
        Operation::new(async move {
            if let Some(value) = routing.store.get_leased(family, &key) {
                share_thread().await;
                return Ok(value);
            }
            let build = |_: &RegionDescriptor| Ok(RegionRequest::Get { family, key: key.clone() });
            // In a box of its own, so that a read under a lease does not pay for this large future.
            match Box::pin(routing.request(Seek::At(&key), routing.deadline(), OnUnknown::RetryRead, build)).await? {
                (_, RegionResponse::Value(value)) => Ok(value),
                (_, other) => Err(unexpected(&other)),
            }
        })
    }

    /// The time to live of a key of column family `default`.
    #[doc(hidden)]
    pub fn ttl(&self, key: Bytes) -> Operation<Ttl> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let build = |_: &RegionDescriptor| Ok(RegionRequest::Ttl { key: key.clone() });
            match routing.request(Seek::At(&key), routing.deadline(), OnUnknown::RetryRead, build).await? {
                (_, RegionResponse::Ttl(ttl)) => Ok(ttl),
                (_, other) => Err(unexpected(&other)),
            }
        })
    }

    /// The pairs of a range in order, region by region: each region's part is linearizable by itself.
    pub fn scan(&self, range: KeyRange, options: ScanOptions) -> Operation<Vec<Pair>> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let deadline = routing.deadline();
            let mut pairs = Vec::new();
            let mut walk = RangeWalk::new(range, options.reverse);
            while walk.rest().is_some() && pairs.len() < options.limit {
                let limit = SCAN_PIECE.min(options.limit - pairs.len());
                pairs.extend(next_piece(&routing, &mut walk, ScanOptions { limit, ..options }, deadline).await?);
            }
            Ok(pairs)
        })
    }

    /// [`scan`](Self::scan), with the rest of the range.
    #[doc(hidden)]
    pub fn page(&self, range: KeyRange, options: ScanOptions) -> Operation<ScanPage> {
        let walk = RangeWalk::new(range.clone(), options.reverse);
        let scan = ScanPage::to_read(options.limit).map(|limit| self.scan(range, ScanOptions { limit, ..options }));
        Operation::new(async move { Ok(ScanPage::new(walk, &KeyRange::all(), scan?.await?, options.limit)) })
    }

    /// All pairs of a range, without regard to the limit. Each piece has the whole timeout. An error is the last item.
    #[doc(hidden)]
    pub fn stream(&self, range: KeyRange, options: ScanOptions) -> Feed<Result<Pair, Error>> {
        let start = (self.routing.clone(), RangeWalk::new(range, options.reverse), FIRST_PIECE);
        let pieces = stream::try_unfold(start, move |(routing, mut walk, limit)| async move {
            if walk.rest().is_none() {
                return Ok::<_, Error>(None);
            }
            let piece = next_piece(&routing, &mut walk, ScanOptions { limit, ..options }, routing.deadline()).await?;
            Ok(Some((stream::iter(piece).map(Ok), (routing, walk, SCAN_PIECE.min(limit * 4)))))
        });
        Feed::new(pieces.try_flatten())
    }

    /// The values of keys, in the order of the keys. The keys of one region are read at one moment.
    #[doc(hidden)]
    pub fn get_many(&self, family: ColumnFamily, keys: impl Iterator<Item = Bytes>) -> Operation<Vec<Option<Bytes>>> {
        let routing = self.routing.clone();
        let keys = Vec::from_iter(keys.take(MAX_GET_KEYS + 1));
        Operation::new(async move {
            if keys.len() > MAX_GET_KEYS || keys.iter().map(Bytes::len).sum::<usize>() > MAX_ENTRY_BYTES {
                return Err(invalid(format!(
                    "get_many takes up to {MAX_GET_KEYS} keys, of {MAX_ENTRY_BYTES} bytes in all: ask for fewer"
                )));
            }
            let mut sorted = keys.clone();
            sorted.sort_unstable();
            sorted.dedup();
            let deadline = routing.deadline();
            let mut found = BTreeMap::new();
            let mut left = &sorted[..];
            while let Some(first) = left.first() {
                let inside = |region: &RegionDescriptor| left.partition_point(|key| region.range.is_below_end(key));
                let build = |region: &RegionDescriptor| {
                    Ok(RegionRequest::GetMany { family, keys: left[..inside(region)].to_vec() })
                };
                let (region, response) =
                    routing.request(Seek::At(first), deadline, OnUnknown::RetryRead, build).await?;
                let RegionResponse::Pairs { pairs, .. } = response else { return Err(unexpected(&response)) };
                share_thread().await;
                found.extend(pairs);
                left = &left[inside(&region)..];
            }
            Ok(keys.iter().map(|key| found.get(key).cloned()).collect())
        })
    }

    /// A linearizable snapshot of the region that holds a key.
    pub fn snapshot(&self, key: impl Into<Bytes>) -> Operation<Snapshot> {
        let routing = self.routing.clone();
        let key = key.into();
        Operation::new(async move { Ok(Snapshot(routing.snapshot(&key, routing.deadline()).await?)) })
    }
}

/// Reads the next pairs of a walk from one region, and goes past them.
async fn next_piece(
    routing: &Routing,
    walk: &mut RangeWalk,
    options: ScanOptions,
    deadline: Instant,
) -> Result<Vec<Pair>, Error> {
    let ScanOptions { family, limit, reverse, key_only } = options;
    let Some(seek) = walk.seek() else { return Ok(Vec::new()) };
    let build = |region: &RegionDescriptor| {
        Ok(RegionRequest::Scan { family, range: walk.piece(&region.range), limit, reverse, key_only })
    };
    let (region, response) = routing.request(seek, deadline, OnUnknown::RetryRead, build).await?;
    let RegionResponse::Pairs { pairs, exhausted } = response else { return Err(unexpected(&response)) };
    // This thread may have read the piece (V8), and a scan has any number of pieces.
    yield_thread().await;
    walk.advance(&region.range, pairs.last().filter(|_| !exhausted).map(|(key, _)| key));
    Ok(pairs)
}

/// Lets the thread's other tasks run now and then. A read under a lease never waits, and a task that reads until
/// another task has written would keep that task from running.
async fn share_thread() {
    thread_local!(static READS: Cell<u8> = const { Cell::new(0) });
    let reads = READS.replace(READS.get().wrapping_add(1));
    // The count outlasts a simulated run, and must not change the next one.
    if reads == u8::MAX || runtime::clock::is_simulated() {
        yield_thread().await;
    }
}

/// Lets the thread's other tasks run once.
async fn yield_thread() {
    let mut is_due = true;
    std::future::poll_fn(|context| {
        if !is_due {
            return Poll::Ready(());
        }
        is_due = false;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
