//! Range: limits, filters, sorts and the count (E4), and old revisions (E8).

use std::cmp::Ordering;

use bytes::Bytes;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::{KeyValue, RangeRequest, RangeResponse};
use types::{KeyRange, Timestamp, successor};

use crate::context::Context;
use crate::error::{Error, Stop};
use crate::view::{Room, View};
use crate::{records, revision};

/// The most lists in pages whose counts a front remembers.
const MAX_COUNTS: usize = 256;

/// Answers without a header. `present` is the view at the request's own timestamp.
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
    if request.revision > revision::of(present.snapshot().timestamp()) {
        return Err(Error::FutureRevision.into());
    }
    if request.revision < context.compacted(present.snapshot(), request.revision).await? {
        return Err(Error::Compacted.into());
    }
    let at = context.timestamp_of(request.revision).await?;
    let result = read(
        front,
        &mut View::new(context.client().snapshot(at).at_replica(context.config.has_local_reads), None),
        request,
        room,
    )
    .await;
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
        Some((context, at)) if !pages.has_ended() => nearest_count(context, at, &keys),
        _ => None,
    };
    answer.count = match remembered {
        // Go's client sends each page to the next front.
        Some((from, count)) => count - view.count(view.pages(&KeyRange::new(from, keys.start.clone()), false)).await?,
        None => answer.count + view.count(pages).await?,
    };
    let is_prefix = !is_backward && !answer.is_filtered && request.sort_target() == SortTarget::Key;
    let response = answer.finish();
    if let (Some((context, at)), Some(last), true) = (plain, response.kvs.last(), is_prefix && response.more) {
        let mut counts = context.counts.lock();
        // A copy: the request's bytes may be a part of a large buffer.
        let rest = KeyRange::new(successor(&last.key), Bytes::copy_from_slice(&keys.end));
        counts.push_front((at, rest, response.count - response.kvs.len() as i64));
        counts.truncate(MAX_COUNTS);
    }
    Ok(response)
}

/// The answer for a single key.
pub fn of_key(request: &RangeRequest, pair: Option<KeyValue>, room: &mut Room<'_>) -> Result<RangeResponse, Error> {
    let mut answer = Answer::new(request, room);
    answer.add(pair.into_iter().collect())?;
    Ok(answer.finish())
}

/// The remembered count of the smallest range that ends like `keys` and encloses them, with that range's start.
fn nearest_count(context: &Context, at: Timestamp, keys: &KeyRange) -> Option<(Bytes, i64)> {
    let counts = context.counts.lock();
    let fitting =
        counts.iter().filter(|(when, rest, _)| *when == at && rest.end == keys.end && rest.start <= keys.start);
    fitting.map(|(_, rest, count)| (rest.start.clone(), *count)).max()
}

/// An answer that grows by pages.
struct Answer<'a, 'b> {
    request: &'a RangeRequest,
    room: &'a mut Room<'b>,
    /// What the room held before this answer.
    used_before: usize,
    is_filtered: bool,
    /// One more pair than the limit, which shows whether more follow.
    kept: usize,
    pairs: Vec<KeyValue>,
    count: i64,
}

impl<'a, 'b> Answer<'a, 'b> {
    fn new(request: &'a RangeRequest, room: &'a mut Room<'b>) -> Self {
        let filters = [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ];
        let kept = match request.limit {
            _ if request.count_only => 0,
            ..=0 => usize::MAX,
            limit => (limit as usize).saturating_add(1),
        };
        Self {
            request,
            used_before: room.used,
            room,
            is_filtered: filters != [0; 4],
            kept,
            pairs: Vec::new(),
            count: 0,
        }
    }

    /// Whether the first pairs of the walk are the answer. With a target and without an order, etcd sorts only those.
    fn takes_first(&self) -> bool {
        self.request.sort_target() == SortTarget::Key
            || self.request.sort_order() == SortOrder::None && !self.is_filtered
    }

    /// How many more pairs to read.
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
        // A pair shares the memory of its whole page, unless it is copied.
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

    /// Equal pairs stay in the order of their keys.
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

/// A key that the Txn itself creates is the youngest. Otherwise each caller of etcd's mutex would own it (E3).
fn created(pair: &KeyValue) -> i64 {
    if pair.create_revision == records::OWN && types::planted!("own-write-sorts-first") {
        0
    } else {
        pair.create_revision
    }
}
