//! Validates etcd's requests, as far as that needs no stored data. The checks run in etcd's order, so that a request
//! with two faults gets the same error as from etcd.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};

use crate::error::Error;
use crate::records::MAX_KEY_BYTES;

/// Checks the start and the end of a range. Each may be one byte longer than a key, to name the successor of the
/// longest key.
pub fn bounds(key: &[u8], end: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::EmptyKey);
    }
    length(key.len().max(end.len()) - 1)
}

pub fn length(bytes: usize) -> Result<(), Error> {
    if bytes > MAX_KEY_BYTES {
        return Err(Error::Invalid(format!("a key has more than {MAX_KEY_BYTES} bytes: use shorter keys")));
    }
    Ok(())
}

pub fn range(request: &RangeRequest) -> Result<(), Error> {
    bounds(&request.key, &request.range_end)?;
    let is_known = SortOrder::try_from(request.sort_order).is_ok() && SortTarget::try_from(request.sort_target).is_ok();
    if is_known { Ok(()) } else { Err(Error::InvalidSort) }
}

/// Checks a RangeStream. Like etcd, it refuses a sort order other than that of the keys, and filters.
pub fn range_stream(request: &RangeRequest) -> Result<(), Error> {
    range(request)?;
    match (request.sort_order(), request.sort_target()) {
        (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key) if is_filtered(request) => Err(Error::StreamFilter),
        (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key) => Ok(()),
        _ => Err(Error::StreamSort),
    }
}

/// Returns whether a Range has a filter of revisions.
pub fn is_filtered(request: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, min_create_revision, max_create_revision, .. } = *request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] != [0; 4]
}

fn put(request: &PutRequest) -> Result<(), Error> {
    match request {
        _ if request.key.is_empty() => Err(Error::EmptyKey),
        _ if request.ignore_value && !request.value.is_empty() => Err(Error::ValueProvided),
        _ if request.ignore_lease && request.lease != 0 => Err(Error::LeaseProvided),
        _ => length(request.key.len()),
    }
}

pub fn txn(request: &TxnRequest, max_operations: usize) -> Result<(), Error> {
    operations(request, max_operations)?;
    Writes::of(&request.success)?;
    Writes::of(&request.failure).map(drop)
}

/// Checks the number of operations, and each operation. The limit of a nested Txn is its parent's limit, minus the
/// length of the parent's longest list of compares or operations.
fn operations(request: &TxnRequest, most: usize) -> Result<(), Error> {
    let count = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = most.checked_sub(count).ok_or(Error::TooManyOperations)?;
    request.compare.iter().try_for_each(|compare| bounds(&compare.key, &compare.range_end))?;
    request.success.iter().chain(&request.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => bounds(&request.key, &request.range_end),
        Some(Request::RequestTxn(nested)) => operations(nested, left),
        None => Err(Error::KeyNotFound),
    })
}

/// Returns whether a Txn has a put or a delete in any branch.
pub fn may_write(request: &TxnRequest) -> bool {
    any_operation(request, |operation| matches!(operation, Request::RequestPut(_) | Request::RequestDeleteRange(_)))
}

/// Returns whether any branch has a put.
pub fn may_put(request: &TxnRequest) -> bool {
    any_operation(request, |operation| matches!(operation, Request::RequestPut(_)))
}

/// Returns whether an operation in any branch is for more than one key.
pub fn has_range(request: &TxnRequest) -> bool {
    any_operation(request, |operation| match operation {
        Request::RequestRange(range) => !range.range_end.is_empty(),
        Request::RequestDeleteRange(delete) => !delete.range_end.is_empty(),
        Request::RequestPut(_) | Request::RequestTxn(_) => false,
    })
}

/// Returns whether `is_wanted` holds for a range, a put or a delete in any branch, also in a nested Txn.
fn any_operation(request: &TxnRequest, is_wanted: fn(&Request) -> bool) -> bool {
    request.success.iter().chain(&request.failure).any(|operation| match &operation.request {
        Some(Request::RequestTxn(nested)) => any_operation(nested, is_wanted),
        Some(operation) => is_wanted(operation),
        None => false,
    })
}

/// The writes that one branch of a Txn may do.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a Bytes>,
    deleted_keys: BTreeSet<&'a Bytes>,
    /// Maps the start of each deleted range to its end. Overlapping ranges are merged, so that a put needs only one
    /// lookup. That matters because nested Txns can have 100,000 puts and as many deletes.
    deleted_ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Writes<'a> {
    /// Collects the writes of a branch, and refuses a key that is put twice, or both put and deleted.
    ///
    /// Like etcd, this check misses two cases. One is a delete of all keys from a start key on (its `range_end` is a
    /// zero byte). The other is a put in a nested Txn whose key a later nested Txn deletes. Such a put and delete
    /// simply run in their order.
    fn of(operations: &'a [RequestOp]) -> Result<Self, Error> {
        let requests = || operations.iter().filter_map(|operation| operation.request.as_ref());
        let mut writes = Self::default();
        for request in requests() {
            if let Request::RequestDeleteRange(delete) = request {
                if delete.range_end.is_empty() {
                    writes.deleted_keys.insert(&delete.key);
                } else {
                    writes.delete_range(&delete.key, &delete.range_end);
                }
            }
        }
        for request in requests() {
            if let Request::RequestTxn(nested) = request {
                let success = Self::of(&nested.success)?;
                let failure = Self::of(&nested.failure)?;
                success.puts.union(&failure.puts).try_for_each(|key| writes.add(key))?;
                for branch in [success, failure] {
                    writes.deleted_keys.extend(branch.deleted_keys);
                    for (start, end) in branch.deleted_ranges {
                        writes.delete_range(start, end);
                    }
                }
            }
        }
        for request in requests() {
            if let Request::RequestPut(put) = request {
                writes.add(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn delete_range(&mut self, mut start: &'a [u8], mut end: &'a [u8]) {
        if start >= end {
            return;
        }
        while let Some((old_start, old_end)) = self.last_range_up_to(end).filter(|(_, old_end)| *old_end >= start) {
            self.deleted_ranges.remove(&old_start);
            start = start.min(old_start);
            end = end.max(old_end);
        }
        self.deleted_ranges.insert(start, end);
    }

    /// Returns the last deleted range that begins at or before a key.
    fn last_range_up_to(&self, key: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        self.deleted_ranges.range::<&'a [u8], _>(..=key).next_back().map(|(start, end)| (*start, *end))
    }

    fn add(&mut self, key: &'a Bytes) -> Result<(), Error> {
        let plain: &'a [u8] = key;
        let is_deleted =
            self.deleted_keys.contains(&key) || self.last_range_up_to(plain).is_some_and(|(_, end)| plain < end);
        let is_new = self.puts.insert(key);
        if is_new && !is_deleted { Ok(()) } else { Err(Error::DuplicateKey) }
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::DeleteRangeRequest;
    use types::seed::Rng;

    use super::*;

    #[test]
    fn a_put_is_refused_exactly_if_a_delete_has_its_key() {
        let key = |number: u64| Bytes::from(vec![number as u8]);
        let operation = |request: Request| RequestOp { request: Some(request) };
        let mut rng = Rng::new(1);
        for _ in 0..2000 {
            let put = rng.below(16);
            let mut is_deleted = false;
            let mut deletes = Vec::new();
            for _ in 0..5 {
                let start = rng.below(16);
                let end = if rng.one_in(4) { None } else { Some(rng.below(16)) };
                is_deleted |= (start..end.unwrap_or(start + 1)).contains(&put);
                let range_end = end.map(key).unwrap_or_default();
                let delete = DeleteRangeRequest { key: key(start), range_end, prev_kv: false };
                deletes.push(operation(Request::RequestDeleteRange(delete)));
            }
            let nested = TxnRequest { failure: deletes.split_off(2), ..TxnRequest::default() };
            let mut success = deletes;
            success.push(operation(Request::RequestTxn(nested)));
            success.push(operation(Request::RequestPut(PutRequest { key: key(put), ..PutRequest::default() })));
            let request = TxnRequest { success, ..TxnRequest::default() };
            assert_eq!(txn(&request, 128).err(), is_deleted.then_some(Error::DuplicateKey), "{request:?}");
        }
    }
}
