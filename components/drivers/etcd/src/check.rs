//! The checks of a request that need no data. They come in etcd's order, so that a request with two faults gets etcd's error.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

use crate::error::Error;
use crate::records::MAX_KEY_BYTES;

/// A bound of a range may be the successor of the longest key.
pub fn bounds(key: &[u8], end: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::EmptyKey);
    }
    length(key.len().max(end.len()) - 1)
}

fn length(bytes: usize) -> Result<(), Error> {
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

/// A nested Txn may have as many operations as its parent has left.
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

/// The first key that a Txn may write; `None` if the Txn only reads.
pub fn first_write(request: &TxnRequest) -> Option<&Bytes> {
    request.success.iter().chain(&request.failure).find_map(|operation| match operation.request.as_ref()? {
        Request::RequestRange(_) => None,
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) => Some(&delete.key),
        Request::RequestTxn(nested) => first_write(nested),
    })
}

/// The writes that one branch of a Txn may do.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletes: Vec<&'a DeleteRangeRequest>,
}

impl<'a> Writes<'a> {
    /// Refuses a key that is put twice, or put and deleted. Like etcd it overlooks a delete without an end, and a delete in a
    /// later nested Txn. Those operations run in their order.
    fn of(operations: &'a [RequestOp]) -> Result<Self, Error> {
        let requests = || operations.iter().filter_map(|operation| operation.request.as_ref());
        let mut writes = Self::default();
        for request in requests() {
            if let Request::RequestDeleteRange(delete) = request {
                writes.deletes.push(delete);
            }
        }
        for request in requests() {
            if let Request::RequestTxn(nested) = request {
                let success = Self::of(&nested.success)?;
                let failure = Self::of(&nested.failure)?;
                success.puts.union(&failure.puts).try_for_each(|key| writes.add(key))?;
                writes.deletes.extend(success.deletes.into_iter().chain(failure.deletes));
            }
        }
        for request in requests() {
            if let Request::RequestPut(put) = request {
                writes.add(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn add(&mut self, key: &'a Bytes) -> Result<(), Error> {
        let is_deleted = self.deletes.iter().any(|delete| match &delete.range_end {
            end if end.is_empty() => delete.key == key,
            end => (&delete.key..end).contains(&key),
        });
        let is_new = self.puts.insert(key);
        if is_new && !is_deleted { Ok(()) } else { Err(Error::DuplicateKey) }
    }
}
