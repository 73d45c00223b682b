//! etcd's RangeStream request: the response of a Range in pieces, all of one revision (E21).
//!
//! The caller drives a stream step by step. Each step reads a few megabytes, and returns a [`Cursor`] for the next one.
//! A cursor has no keys, and protects no versions from GC. So a stream that waits for its client costs nothing here.

use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::range_request::SortTarget;
use proto::etcdserverpb::{KeyValue, RangeRequest, RangeResponse, RangeStreamResponse};
use txn::Snapshot;
use types::KeyRange;

use crate::error::{Error, Stop};
use crate::front::Front;
use crate::view::{Budget, Room, View};
use crate::{check, range, records, revision};

/// The most bytes of a piece, unless one pair is larger. The port hands a message of this size to its connection
/// without a copy.
const PIECE_BYTES: usize = 256 << 10;
/// After a step that has taken so long, a stream reads at the leaders. Its replica may lag, and would delay each step.
const SLOW_STEP: Duration = Duration::from_millis(500);
/// The number of regions that the first step asks at the same time.
const FIRST_REGIONS: usize = 2;
/// The most regions that a step asks at the same time. Each may answer with a whole page, so this bounds the memory.
const MAX_REGIONS: usize = 4;

/// The position of a RangeStream between two steps.
#[derive(Clone)]
pub struct Cursor {
    /// The request for the rest of the stream: its key has advanced, and its limit has shrunk.
    request: RangeRequest,
    /// The snapshot of all steps, and the revision for the header. The first step chooses both.
    chosen: Option<(Snapshot, i64)>,
    /// The number of pairs in the earlier steps.
    sent: i64,
    /// The number of regions that the next step asks at the same time.
    regions: usize,
    has_been_slow: bool,
}

impl Cursor {
    /// Returns the position before the first step.
    pub fn new(request: RangeRequest) -> Self {
        Self { request, chosen: None, sent: 0, regions: FIRST_REGIONS, has_been_slow: false }
    }

    /// Returns the request for the keys that are still to send.
    pub fn request(&self) -> &RangeRequest {
        &self.request
    }
}

/// The result of one step of a RangeStream.
pub struct Step {
    /// The next pieces. A step may find no key, and then has no piece unless it is the last one.
    pub pieces: Vec<RangeStreamResponse>,
    /// The position for the next step, or `None` at the end of the stream.
    pub next: Option<Cursor>,
}

impl Front {
    /// One step of `KV.RangeStream`. A step that has failed may be repeated with the same cursor.
    pub async fn range_stream(&self, cursor: Cursor, budget: Budget<'_>) -> Result<Step, Error> {
        let context = &self.context;
        let request = &cursor.request;
        let (snapshot, revision) = if let Some(chosen) = cursor.chosen.clone() {
            // The cluster may have become a standby since the last step.
            context.ready().await?;
            chosen
        } else {
            check::range_stream(request)?;
            // These responses do not come from a scan in the order of the keys, so one step reads all of them.
            if request.range_end.is_empty() || request.count_only || request.sort_target() != SortTarget::Key {
                return Ok(Step::last(self.range(cursor.request, budget).await?));
            }
            let present = range::present(context, request).await?;
            let revision = revision::of(present.timestamp());
            let is_old = request.revision > 0;
            (if is_old { range::past(context, &present, request.revision).await? } else { present }, revision)
        };
        let at = snapshot.timestamp();
        let step = self.read_step(cursor, snapshot, revision, &mut Room::new(budget)).await;
        Ok(range::unless_collected(context, at, step).await?)
    }

    async fn read_step(
        &self,
        Cursor { mut request, sent, regions, has_been_slow, .. }: Cursor,
        snapshot: Snapshot,
        revision: i64,
        room: &mut Room<'_>,
    ) -> Result<Step, Stop> {
        let keys = records::client_range(&request.key, &request.range_end);
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let host = self.context.host();
        let began = host.now();
        let page = snapshot.scan_regions(records::stored_range(&keys), limit, regions).await?;
        let mut kvs = Vec::from_iter(page.pairs.into_iter().map(records::decode));
        if request.keys_only {
            kvs.iter_mut().for_each(|pair| pair.value = Bytes::new());
        }
        room.take(kvs.iter().map(records::weight).sum())?;
        let sent = sent + kvs.len() as i64;
        // Copy the start of the rest: a slice could keep the whole page in memory.
        let rest = page.rest.map(|rest| Bytes::copy_from_slice(&records::clients_part(&rest).start));
        let remaining = match rest {
            None => 0,
            Some(start) if kvs.len() == limit => {
                let rest = KeyRange::new(start, keys.end);
                range::count_rest(&self.context, &View::new(snapshot, None), rest).await?
            }
            Some(start) => {
                request.key = start;
                request.limit = (request.limit - kvs.len() as i64).max(0);
                // Small regions end within their pages, so ask more of them at once. Behind a region that does not
                // end, the pages of further regions are read in vain.
                let regions = if page.is_at_border { (2 * regions).min(MAX_REGIONS) } else { 1 };
                // The list is long, so the way to this server's own replica is worth the cost of its first read.
                let has_been_slow = has_been_slow || host.now().since(began) >= SLOW_STEP;
                let chosen = Some((snapshot.at_replica(!has_been_slow), revision));
                let next = Cursor { request, chosen, sent, regions, has_been_slow };
                return Ok(Step { pieces: cut(kvs), next: Some(next) });
            }
        };
        let header = self.context.header(revision);
        Ok(Step::last(RangeResponse { header, kvs, more: remaining > 0, count: sent + remaining }))
    }
}

impl Step {
    /// Ends a stream. As in etcd, only the last piece has the header, `more` and `count`.
    fn last(mut response: RangeResponse) -> Self {
        let mut pieces = cut(std::mem::take(&mut response.kvs));
        let kvs = pieces.pop().and_then(|last| last.range_response).unwrap_or_default().kvs;
        pieces.push(RangeStreamResponse { range_response: Some(RangeResponse { kvs, ..response }) });
        Self { pieces, next: None }
    }
}

/// Divides pairs among pieces.
fn cut(pairs: Vec<KeyValue>) -> Vec<RangeStreamResponse> {
    let mut pieces = Vec::<RangeResponse>::new();
    let mut bytes = 0;
    for pair in pairs {
        let weight = records::weight(&pair);
        match pieces.last_mut() {
            Some(piece) if bytes + weight <= PIECE_BYTES => {
                piece.kvs.push(pair);
                bytes += weight;
            }
            _ => {
                pieces.push(RangeResponse { kvs: vec![pair], ..RangeResponse::default() });
                bytes = weight;
            }
        }
    }
    pieces.into_iter().map(|piece| RangeStreamResponse { range_response: Some(piece) }).collect()
}
