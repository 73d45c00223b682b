//! Evaluates etcd's Txn: first its compares, and then the operations of the chosen branch (E5).
//!
//! The same code runs in two places: at the etcd gateway (the *front*) in a transaction, or at a region's leader as a
//! *stored procedure*, which is a function that the leader runs as a whole transaction. The Txn's revision is not known
//! before the commit, so the response has the placeholder `OWN` for it until then.

use std::cmp::Ordering;

use bytes::Bytes;
use layer::BoxFuture;
use prost::Message;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};
use txn::{Answering, LeaseId, Leases, Procedure, Transaction};
use types::{RequestError, planted};

use crate::context::Context;
use crate::error::{Error, Stop};
use crate::records::{self, OWN};
use crate::view::{Room, View};
use crate::{check, range};

/// The stored procedure for a Txn. It takes a `TxnRequest`, and returns a `TxnResponse` with placeholders for its own
/// revision. Each server must have it, even one without an etcd port, because any server may lead the region.
pub const TXN: Procedure = Procedure { number: 4, adds_no_data: false, run: procedure::<true> };
/// A variant of [`TXN`] that neither reads nor writes the records of leases, so that these may lie in another region.
/// For each put with a lease, the caller has already added the key to the stored list of that lease's keys (X16).
pub const TXN_APART: Procedure = Procedure { number: 7, adds_no_data: false, run: procedure::<false> };

/// The placeholder for the revision of the operations before a Txn's first write. It becomes the Txn's revision - 1, or
/// the revision of the snapshot if the Txn writes nothing.
const BEFORE_OWN: i64 = OWN - 1;
/// The most memory of a Txn at the leader. A Txn that needs more runs at its gateway, which has a memory budget.
const MAX_PROCEDURE_BYTES: usize = 4 << 20;

fn procedure<'a, const KEEPS_LISTS: bool>(leases: &'a Leases, txn: &'a Transaction, argument: Bytes) -> Answering<'a> {
    let answer = async move {
        let request = TxnRequest::decode(argument).map_err(|error| Error::Invalid(error.to_string()))?;
        // The limit on the number of operations is a setting of the gateway, which has checked it.
        check::txn(&request, usize::MAX)?;
        let no_more = |_| Err(RequestError::ServerIsBusy { reason: "the Txn is too large for a group" });
        let room = &mut Room::with(MAX_PROCEDURE_BYTES, &no_more);
        let (response, _) = evaluate(None, leases, KEEPS_LISTS, txn, &request, room).await?;
        Ok::<_, Error>(response.encode_to_vec().into())
    };
    Box::pin(async { answer.await.map_err(|error| txn::Error::Aborted { reason: error.to_string() }) })
}

/// Evaluates a Txn. Returns the response, which still needs [`fill_in`], and whether the Txn has written. `front` is
/// `None` at a region's leader, which cannot read old revisions.
pub(crate) async fn evaluate(
    front: Option<&Context>,
    leases: &Leases,
    keeps_lists: bool,
    txn: &Transaction,
    request: &TxnRequest,
    room: &mut Room<'_>,
) -> Result<(TxnResponse, bool), Stop> {
    // The commit validates the reads through `checker`. `planted!` switches on a deliberate bug for mutation tests, and
    // is always false in production.
    let checker = Some(txn.clone()).filter(|_| !planted!("compare-unvalidated"));
    let view = View::new(leases.client().snapshot(txn.start().await?), checker);
    let mut run = Run { front, keeps_lists, txn, view, room };
    // All compares see the keys before the first write, also those of a nested Txn.
    let plan = run.plan(request).await?;
    Ok((run.execute(plan).await?, run.view.has_writes()))
}

/// The operations that a Txn's compares have chosen.
struct Plan<'a> {
    succeeded: bool,
    operations: &'a [RequestOp],
    /// One for each nested Txn among the operations.
    nested: Vec<Plan<'a>>,
}

/// One run of a Txn.
struct Run<'a, 'b> {
    front: Option<&'a Context>,
    /// Whether a write also updates the records that list its key under a lease.
    keeps_lists: bool,
    txn: &'a Transaction,
    view: View,
    room: &'a mut Room<'b>,
}

impl Run<'_, '_> {
    fn plan<'a: 'b, 'b>(&'b mut self, request: &'a TxnRequest) -> BoxFuture<'b, Result<Plan<'a>, Stop>> {
        Box::pin(async move {
            let single = request.compare.iter().filter(|compare| compare.range_end.is_empty());
            // At a gateway each read is a round trip, so fetch the keys of the success branch together with those of
            // the compares. Usually the compares hold, or the other branch reads only the compared keys.
            let likely: &[RequestOp] = if self.front.is_some() { &request.success } else { &[] };
            let likely = likely.iter().filter_map(single_key);
            self.prefetch(single.map(|compare| &compare.key).chain(likely).cloned().collect()).await?;
            let mut succeeded = true;
            for compare in &request.compare {
                succeeded = succeeded && self.compare(compare).await?;
            }
            let operations = if succeeded { &request.success } else { &request.failure };
            self.prefetch(operations.iter().filter_map(single_key).cloned().collect()).await?;
            let mut nested = Vec::new();
            for operation in operations {
                if let Some(Request::RequestTxn(request)) = &operation.request {
                    nested.push(self.plan(request).await?);
                }
            }
            Ok(Plan { succeeded, operations, nested })
        })
    }

    async fn prefetch(&mut self, keys: Vec<Bytes>) -> Result<(), Stop> {
        self.view.prefetch(keys, self.room).await
    }

    /// Returns whether a compare holds. A compare of a range must hold for each of its keys.
    async fn compare(&mut self, compare: &Compare) -> Result<bool, Stop> {
        if compare.range_end.is_empty() {
            return Ok(holds(compare, self.view.get(&compare.key, self.room).await?.as_ref()));
        }
        let mut pages = self.view.pages(&records::client_range(&compare.key, &compare.range_end), false);
        let mut is_empty = true;
        while let Some(pairs) = self.view.next(&mut pages, usize::MAX, false).await? {
            if !pairs.iter().all(|pair| holds(compare, Some(pair))) {
                return Ok(false);
            }
            is_empty &= pairs.is_empty();
        }
        Ok(!is_empty || holds(compare, None))
    }

    fn execute<'a>(&'a mut self, plan: Plan<'a>) -> BoxFuture<'a, Result<TxnResponse, Stop>> {
        Box::pin(async move {
            let mut nested = plan.nested.into_iter();
            let mut responses = Vec::new();
            for request in plan.operations.iter().filter_map(|operation| operation.request.as_ref()) {
                let response = match request {
                    Request::RequestRange(request) => {
                        let mut response = range::range(self.front, &mut self.view, request, self.room).await?;
                        response.header = self.header();
                        Response::ResponseRange(response)
                    }
                    Request::RequestPut(request) => Response::ResponsePut(self.put(request).await?),
                    Request::RequestDeleteRange(request) => Response::ResponseDeleteRange(self.delete(request).await?),
                    Request::RequestTxn(_) => {
                        Response::ResponseTxn(self.execute(nested.next().expect("each nested Txn has a plan")).await?)
                    }
                };
                responses.push(ResponseOp { response: Some(response) });
            }
            Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded: plan.succeeded, responses })
        })
    }

    /// Returns the header of one operation. As in etcd, it has only the revision.
    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: if self.view.has_writes() { OWN } else { BEFORE_OWN }, ..Default::default() })
    }

    async fn put(&mut self, request: &PutRequest) -> Result<PutResponse, Stop> {
        let old = self.view.get(&request.key, self.room).await?;
        let new = KeyValue { key: request.key.clone(), create_revision: OWN, ..KeyValue::default() };
        let mut pair = match &old {
            None if request.ignore_value || request.ignore_lease => return Err(Error::KeyNotFound.into()),
            old => old.clone().unwrap_or(new),
        };
        pair.mod_revision = OWN;
        pair.version = pair.version.saturating_add(1);
        if !request.ignore_value {
            pair.value = request.value.clone();
        }
        if !request.ignore_lease {
            pair.lease = request.lease;
        }
        let stored = records::stored_key(&pair.key);
        if pair.lease == 0 || !self.keeps_lists {
            self.unlease(old.as_slice()).await?;
            self.txn.put(stored, records::encode(&pair));
        } else {
            self.txn.put_listed(&stored, &records::encode(&pair), LeaseId(pair.lease as u64)).await?;
        }
        self.view.write(request.key.clone(), Some(pair));
        Ok(PutResponse { header: self.header(), prev_kv: if request.prev_kv { old } else { None } })
    }

    async fn delete(&mut self, request: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Stop> {
        let mut found = Vec::new();
        if request.range_end.is_empty() {
            found.extend(self.view.get(&request.key, self.room).await?);
        } else {
            let mut pages = self.view.pages(&records::client_range(&request.key, &request.range_end), false);
            while let Some(pairs) = self.view.next(&mut pages, usize::MAX, false).await? {
                // Charge the values even without `prev_kv`. Each server that watches these keys will hold them all in
                // memory, as the events of one revision.
                self.room.take(pairs.iter().map(records::weight).sum())?;
                found.extend(pairs);
            }
        }
        self.unlease(&found).await?;
        for pair in &found {
            self.txn.delete(records::stored_key(&pair.key));
            self.view.write(pair.key.clone(), None);
        }
        let deleted = found.len() as i64;
        Ok(DeleteRangeResponse {
            header: self.header(),
            deleted,
            prev_kvs: if request.prev_kv { found } else { Vec::new() },
        })
    }

    /// Detaches overwritten or deleted keys from their leases.
    async fn unlease(&self, old: &[KeyValue]) -> Result<(), txn::Error> {
        let leased = old.iter().filter(|old| old.lease != 0 && self.keeps_lists);
        let leased = Vec::from_iter(leased.map(|old| records::stored_key(&old.key)));
        if leased.is_empty() { Ok(()) } else { self.txn.unlease_all(leased).await }
    }
}

/// Returns the key of an operation, if the operation reads exactly one key at the present revision.
fn single_key(operation: &RequestOp) -> Option<&Bytes> {
    match operation.request.as_ref()? {
        Request::RequestRange(range) if range.range_end.is_empty() && range.revision <= 0 => Some(&range.key),
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) if delete.range_end.is_empty() => Some(&delete.key),
        _ => None,
    }
}

/// Returns whether a compare holds for one key. As in etcd, an absent key has zero in each number, and fails each
/// compare of its value. An operand that does not fit the compare's target counts as zero.
fn holds(compare: &Compare, pair: Option<&KeyValue>) -> bool {
    let absent = KeyValue::default();
    let found = pair.unwrap_or(&absent);
    let order = match (CompareTarget::try_from(compare.target), &compare.target_union) {
        (Ok(CompareTarget::Value), _) if pair.is_none() => return false,
        (Ok(CompareTarget::Value), Some(TargetUnion::Value(value))) => found.value.cmp(value),
        (Ok(CompareTarget::Value), _) => found.value.len().cmp(&0),
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(version))) => found.version.cmp(version),
        (Ok(CompareTarget::Version), _) => found.version.cmp(&0),
        (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(revision))) => found.create_revision.cmp(revision),
        (Ok(CompareTarget::Create), _) => found.create_revision.cmp(&0),
        (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(revision))) => found.mod_revision.cmp(revision),
        (Ok(CompareTarget::Mod), _) => found.mod_revision.cmp(&0),
        (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(lease))) => found.lease.cmp(lease),
        (Ok(CompareTarget::Lease), _) => found.lease.cmp(&0),
        (Err(_), _) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order.is_eq(),
        Ok(CompareResult::Greater) => order.is_gt(),
        Ok(CompareResult::Less) => order.is_lt(),
        Ok(CompareResult::NotEqual) => order.is_ne(),
        Err(_) => true,
    }
}

/// Replaces the placeholders in a response with the revisions, which were not known before the commit (E3). `own` is
/// the Txn's revision, and `before` that of the operations before its first write.
pub(crate) fn fill_in(response: &mut TxnResponse, before: i64, own: i64) {
    for response in response.responses.iter_mut().filter_map(|operation| operation.response.as_mut()) {
        let (header, pairs) = match response {
            Response::ResponseRange(range) => (&mut range.header, &mut range.kvs[..]),
            Response::ResponsePut(put) => (&mut put.header, put.prev_kv.as_mut_slice()),
            Response::ResponseDeleteRange(delete) => (&mut delete.header, &mut delete.prev_kvs[..]),
            Response::ResponseTxn(nested) => {
                fill_in(nested, before, own);
                continue;
            }
        };
        let of_pairs = pairs.iter_mut().flat_map(|pair| [&mut pair.create_revision, &mut pair.mod_revision]);
        for revision in of_pairs.chain(header.as_mut().map(|header| &mut header.revision)) {
            *revision = match *revision {
                OWN => own,
                BEFORE_OWN => before,
                known => known,
            };
        }
    }
}
