//! Linearizable reads of an embedded store.

use std::cell::Cell;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use routes::{RangeWalk, Seek};
use types::{ColumnFamily, KeyRange, RegionDescriptor};

use super::operation::Operation;
use super::routing::{OnUnknown, Routing, unexpected};
use super::snapshot::Snapshot;
use crate::serve::request::{Pair, RegionRequest, RegionResponse};

/// Most pairs that one piece of a scan brings back.
const SCAN_PIECE: usize = 1024;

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
        let (routing, key) = (self.routing.clone(), key.into());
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

    /// The pairs of a range in order, region by region: each region's part is linearizable by itself.
    pub fn scan(&self, range: KeyRange, options: ScanOptions) -> Operation<Vec<Pair>> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let ScanOptions { family, limit, reverse, key_only } = options;
            let (deadline, mut pairs, mut walk) = (routing.deadline(), Vec::new(), RangeWalk::new(range, reverse));
            while let Some(seek) = walk.seek().filter(|_| pairs.len() < limit) {
                let limit = SCAN_PIECE.min(limit - pairs.len());
                let build = |region: &RegionDescriptor| {
                    Ok(RegionRequest::Scan { family, range: walk.piece(&region.range), limit, reverse, key_only })
                };
                let (region, response) = routing.request(seek, deadline, OnUnknown::RetryRead, build).await?;
                let RegionResponse::Pairs { pairs: piece, exhausted } = response else {
                    return Err(unexpected(&response));
                };
                walk.advance(&region.range, piece.last().filter(|_| !exhausted).map(|(key, _)| key));
                pairs.extend(piece);
            }
            Ok(pairs)
        })
    }

    /// A linearizable snapshot of the region that holds a key.
    pub fn snapshot(&self, key: impl Into<Bytes>) -> Operation<Snapshot> {
        let (routing, key) = (self.routing.clone(), key.into());
        Operation::new(async move { Ok(Snapshot(routing.snapshot(&key, routing.deadline()).await?)) })
    }
}

/// Lets the thread's other tasks run now and then. A read under a lease never waits, and a task that reads until another task
/// has written would keep that task from running.
async fn share_thread() {
    thread_local!(static READS: Cell<u8> = const { Cell::new(0) });
    let mut is_due = READS.replace(READS.get().wrapping_add(1)) == u8::MAX;
    std::future::poll_fn(|context| {
        if !std::mem::take(&mut is_due) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
