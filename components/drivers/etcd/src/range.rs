//! etcd's Range request: limits, filters, sorting and the count (E4), and reads at old revisions (E8).
//!
//! This code runs at the etcd gateway (the *front*), or inside a Txn at a region's leader. A `Room` accounts for the
//! memory of the request.

use std::cmp::Ordering;

use bytes::Bytes;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::{KeyValue, RangeRequest, RangeResponse};
use txn::Snapshot;
use types::{KeyRange, Timestamp, successor};

use crate::context::Context;
use crate::error::{Error, Stop};
use crate::view::{Room, View};
use crate::{check, records, revision};

/// The most cached key counts of a gateway. Each page of a paginated list must report the number of keys in the rest of
/// the range. So the gateway caches that number, and need not count the keys again for the next page.
const MAX_COUNTS: usize = 256;

/// Executes a Range, and returns the response without its header. `present` is the view at the request's own timestamp.
/// `front` is `None` at a region's leader, which cannot read old revisions.
pub async fn range(
    front: Option<&Context>,
    present: &mut View,
    request: &RangeRequest,
    room: &mut Room<'_>,
) -> Result<RangeResponse, Stop> {
    if request.revision <= 0 {
        return read(front, present, request, room).await;
    }
    let context = front.ok_or_else(|| Error::Unserved("only a front reads old revisions".to_owned()))?;
    let snapshot = past(context, present.snapshot(), request.revision).await?;
    let at = snapshot.timestamp();
    let result = read(front, &mut View::new(snapshot, None), request, room).await;
    unless_collected(context, at, result).await
}

/// Returns whether a Range may read a slightly stale snapshot at the nearest replica. A request that names a revision
/// needs a new timestamp instead, because only that can tell whether the revision lies in the future.
pub fn is_local(context: &Context, request: &RangeRequest) -> bool {
    context.config.has_local_reads && request.serializable && request.revision <= 0
}

/// Returns the snapshot whose revision stands in the header of a Range.
pub async fn present(context: &Context, request: &RangeRequest) -> Result<Snapshot, Error> {
    if is_local(context, request) { context.recent().await } else { context.present().await }
}

/// Returns the snapshot of an old revision, unless that is compacted or lies in the future.
pub async fn past(context: &Context, present: &Snapshot, revision: i64) -> Result<Snapshot, Stop> {
    if context.is_foreign(revision) {
        return Err(Error::Compacted.into());
    }
    if revision > revision::of(present.timestamp()) {
        return Err(Error::FutureRevision.into());
    }
    if revision < context.compacted(present, revision).await? {
        return Err(Error::Compacted.into());
    }
    let at = context.timestamp_of(revision).await?;
    Ok(context.client().snapshot(at).at_replica(context.config.has_local_reads))
}

/// Returns the result of a read at the timestamp `at`, or "compacted" if it has failed because GC has passed `at`.
pub async fn unless_collected<T>(context: &Context, at: Timestamp, result: Result<T, Stop>) -> Result<T, Stop> {
    if matches!(result, Err(Stop::Failed(txn::Error::Aborted { .. })))
        && at < context.client().safe_points().await?.oldest_kept()
    {
        return Err(Error::Compacted.into());
    }
    result
}

async fn read(
    front: Option<&Context>,
    view: &mut View,
    request: &RangeRequest,
    room: &mut Room<'_>,
) -> Result<RangeResponse, Stop> {
    if request.range_end.is_empty() {
        let pair = view.get(&request.key, room).await?;
        return Ok(of_key(request, pair, room)?);
    }
    let mut answer = Answer::new(request, room);
    let keys = records::client_range(&request.key, &request.range_end);
    let is_backward = request.sort_target() == SortTarget::Key && request.sort_order() == SortOrder::Descend;
    let mut pages = view.pages(&keys, is_backward);
    while answer.missing() > 0 {
        let Some(pairs) = view.next(&mut pages, answer.missing(), false).await? else { break };
        answer.add(pairs)?;
    }
    let plain = front.zip(view.plain_timestamp());
    let remembered = match plain {
        Some((context, _)) if !pages.has_ended() => cached_count(context, view, &keys).await?,
        _ => None,
    };
    answer.count = match remembered {
        Some(count) => count,
        None => answer.count + view.count(pages).await?,
    };
    let is_prefix = !is_backward && !answer.is_filtered && request.sort_target() == SortTarget::Key;
    let response = answer.finish();
    if let (Some((context, at)), Some(last), true) = (plain, response.kvs.last(), is_prefix && response.more) {
        let rest = KeyRange::new(successor(&last.key), keys.end);
        cache_count(context, at, &rest, response.count - response.kvs.len() as i64);
    }
    Ok(response)
}

/// Returns the response for a single key, whose pair was read already.
pub fn of_key(request: &RangeRequest, pair: Option<KeyValue>, room: &mut Room<'_>) -> Result<RangeResponse, Error> {
    let mut answer = Answer::new(request, room);
    answer.add(pair.into_iter().collect())?;
    Ok(answer.finish())
}

/// Returns the number of keys that follow a page of a list, and caches it for the next page.
pub async fn count_rest(context: &Context, view: &View, rest: KeyRange) -> Result<i64, txn::Error> {
    let count = match cached_count(context, view, &rest).await? {
        Some(count) => count,
        None => view.count(view.pages(&rest, false)).await?,
    };
    cache_count(context, view.snapshot().timestamp(), &rest, count);
    Ok(count)
}

fn cache_count(context: &Context, at: Timestamp, keys: &KeyRange, count: i64) {
    // Copy the bounds: the request's bytes may be a slice that keeps a large buffer in memory.
    let keys = KeyRange::new(Bytes::copy_from_slice(&keys.start), Bytes::copy_from_slice(&keys.end));
    let mut counts = context.counts.lock();
    counts.push_front((at, keys, count));
    counts.truncate(MAX_COUNTS);
}

/// Returns the number of `keys`, if a range with a cached count encloses them, and has the same end.
async fn cached_count(context: &Context, view: &View, keys: &KeyRange) -> Result<Option<i64>, txn::Error> {
    let at = view.snapshot().timestamp();
    let nearest = {
        let counts = context.counts.lock();
        let fitting =
            counts.iter().filter(|(when, rest, _)| *when == at && rest.end == keys.end && rest.start <= keys.start);
        fitting.map(|(_, rest, count)| (rest.start.clone(), *count)).max()
    };
    let Some((from, count)) = nearest else { return Ok(None) };
    // Subtract the keys between the cached range's start and ours. The previous page may have come from another
    // gateway, because etcd's Go client sends each request to the next endpoint.
    Ok(Some(count - view.count(view.pages(&KeyRange::new(from, keys.start.clone()), false)).await?))
}

/// A response that is being built, page by page.
struct Answer<'a, 'b> {
    request: &'a RangeRequest,
    room: &'a mut Room<'b>,
    /// The memory that the request used before this response.
    used_before: usize,
    is_filtered: bool,
    /// The most pairs to keep. That is one more than the limit, and the extra pair shows whether more keys follow.
    kept: usize,
    pairs: Vec<KeyValue>,
    count: i64,
}

impl<'a, 'b> Answer<'a, 'b> {
    fn new(request: &'a RangeRequest, room: &'a mut Room<'b>) -> Self {
        let kept = match request.limit {
            _ if request.count_only => 0,
            ..=0 => usize::MAX,
            limit => (limit as usize).saturating_add(1),
        };
        Self {
            request,
            used_before: room.used,
            room,
            is_filtered: check::is_filtered(request),
            kept,
            pairs: Vec::new(),
            count: 0,
        }
    }

    /// Returns whether the response consists of the first pairs of the scan, so that the scan can stop at the limit.
    /// With a sort target but no sort order, etcd too sorts only those first pairs.
    fn takes_first(&self) -> bool {
        self.request.sort_target() == SortTarget::Key
            || self.request.sort_order() == SortOrder::None && !self.is_filtered
    }

    /// Returns how many more pairs must be read.
    fn missing(&self) -> usize {
        match self.kept.saturating_sub(self.pairs.len()) {
            0 if self.takes_first() || self.request.count_only => 0,
            missing if self.takes_first() && !self.is_filtered => missing,
            _ => usize::MAX,
        }
    }

    fn add(&mut self, mut pairs: Vec<KeyValue>) -> Result<(), Error> {
        let request = self.request;
        self.count += pairs.len() as i64;
        let is_between = |revision, min, max| revision >= min && (max == 0 || revision <= max);
        pairs.retain(|pair| {
            is_between(pair.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && is_between(pair.create_revision, request.min_create_revision, request.max_create_revision)
        });
        // A pair is a slice that keeps its whole page in memory. So copy it if most of the page will be dropped.
        let is_sparse = self.is_filtered || request.keys_only || !self.takes_first();
        if is_sparse {
            for pair in &mut pairs {
                let needs_value = !request.keys_only || request.sort_target() == SortTarget::Value;
                pair.key = Bytes::copy_from_slice(&pair.key);
                pair.value = if needs_value { Bytes::copy_from_slice(&pair.value) } else { Bytes::new() };
            }
        }
        self.room.take(pairs.iter().map(records::weight).sum())?;
        self.pairs.extend(pairs);
        if self.pairs.len() > self.kept {
            if !self.takes_first() {
                self.sort();
            }
            self.pairs.truncate(self.kept);
            self.room.used = self.used_before + self.pairs.iter().map(records::weight).sum::<usize>();
        }
        Ok(())
    }

    /// Sorts the pairs by the request's target. Equal pairs stay in the order of their keys.
    fn sort(&mut self) {
        let order: fn(&KeyValue, &KeyValue) -> Ordering = match self.request.sort_target() {
            SortTarget::Key => return,
            SortTarget::Version => |one, other| one.version.cmp(&other.version),
            SortTarget::Create => |one, other| created(one).cmp(&created(other)),
            SortTarget::Mod => |one, other| one.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => |one, other| one.value.cmp(&other.value),
        };
        let is_descending = self.request.sort_order() == SortOrder::Descend;
        self.pairs.sort_by(|one, other| if is_descending { order(other, one) } else { order(one, other) });
    }

    fn finish(mut self) -> RangeResponse {
        self.sort();
        let more = !self.pairs.is_empty() && self.pairs.len() == self.kept;
        self.pairs.truncate(self.kept.saturating_sub(1));
        if self.request.keys_only {
            self.pairs.iter_mut().for_each(|pair| pair.value = Bytes::new());
        }
        RangeResponse { header: None, kvs: self.pairs, more, count: self.count }
    }
}

/// Returns the create revision by which a pair sorts. A key that the Txn itself creates has the placeholder
/// `records::OWN`, which is `i64::MAX`, so it sorts as the youngest. etcd's mutex puts its key and reads the oldest one
/// in one Txn. If the new key sorted first, each caller would own the mutex (E3).
fn created(pair: &KeyValue) -> i64 {
    // `planted!` switches on that very bug for mutation tests. It is always false in production.
    if pair.create_revision == records::OWN && types::planted!("own-write-sorts-first") {
        0
    } else {
        pair.create_revision
    }
}
