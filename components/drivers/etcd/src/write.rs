//! Txn, and with it Put and DeleteRange: one serializable transaction, which runs again after a conflict (E5). Also
//! Compact (E8).

use std::cmp::Ordering;

use bytes::Bytes;
use layer::BoxFuture;
use observe::metrics::txn::CommitMode;
use prost::Message;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};
use txn::{LeaseId, Protocol, Transaction};
use types::{Timestamp, planted};

use crate::context::{Context, TIMEOUT};
use crate::error::{Error, Stop};
use crate::records::{self, COMPACTED, OWN};
use crate::view::{Room, View};
use crate::{check, range, revision};

/// Until the commit, the revision of the operations before a Txn's first write.
const BEFORE_OWN: i64 = OWN - 1;

pub async fn txn(context: &Context, request: &TxnRequest, room: &mut Room<'_>) -> Result<TxnResponse, Error> {
    check::txn(request, context.config.max_txn_operations)?;
    let first_write = check::first_write(request);
    if first_write.is_some() && request.encoded_len() > context.config.max_request_bytes {
        return Err(Error::TooLarge);
    }
    context.ready().await?;
    let host = context.host();
    let _turn = match first_write {
        Some(key) => {
            let name = first_range(request).unwrap_or(key).clone();
            Some(host.before(host.now() + TIMEOUT, context.writers.wait(name)).await.ok_or(Error::Timeout)?)
        }
        None => None,
    };
    let mut retry = context.retry();
    loop {
        room.used = 0;
        match run(context, request, room).await {
            Err(Stop::Failed(error)) if error.is_conflict() => {
                context.metrics.conflicts.inc();
                retry.pause_or(error).await?;
            }
            result => return Ok(result?),
        }
    }
}

/// The start of the first range that a Txn reads if its compares hold. Each caller of etcd's mutex puts its own key
/// into one range, and reads that range. Side by side, all of them would fail at each other's locks (E5).
fn first_range(request: &TxnRequest) -> Option<&Bytes> {
    request.success.iter().find_map(|operation| match &operation.request {
        Some(Request::RequestRange(range)) if !range.range_end.is_empty() => Some(&range.key),
        _ => None,
    })
}

async fn run(context: &Context, request: &TxnRequest, room: &mut Room<'_>) -> Result<TxnResponse, Stop> {
    let txn = context.client().begin(Context::options()).await?;
    let start_ts = txn.start_ts().unwrap_or(Timestamp::ZERO);
    let checker = Some(txn.clone()).filter(|_| !planted!("compare-unvalidated"));
    let view = View::new(context.client().snapshot(start_ts), checker);
    let mut run = Run { context, txn: txn.clone(), view, room };
    // All compares see the keys before the first write, also those of a nested Txn.
    let plan = run.plan(request).await?;
    let mut response = run.execute(plan).await?;
    let (before, own) = if run.view.has_writes() {
        let own = revision::of(txn.clone().commit().await?);
        let mode = if txn.protocol() == Some(Protocol::OnePhase) { CommitMode::OnePhase } else { CommitMode::TwoPhase };
        context.metrics.commits[mode].inc();
        (own - 1, own)
    } else {
        (revision::of(start_ts), revision::of(start_ts))
    };
    fill_in(&mut response, before, own);
    Ok(TxnResponse { header: context.header(own), ..response })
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
    context: &'a Context,
    txn: Transaction,
    view: View,
    room: &'a mut Room<'b>,
}

impl Run<'_, '_> {
    fn plan<'a: 'b, 'b>(&'b mut self, request: &'a TxnRequest) -> BoxFuture<'b, Result<Plan<'a>, Stop>> {
        Box::pin(async move {
            let single = request.compare.iter().filter(|compare| compare.range_end.is_empty());
            self.prefetch(single.map(|compare| compare.key.clone()).collect()).await?;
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

    /// A compare of a range must hold for each of its keys.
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
                        let mut response = range::range(self.context, &mut self.view, request, self.room).await?;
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

    /// As in etcd, the header of an operation has only the revision.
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
        if pair.lease == 0 {
            self.unlease(old.as_ref()).await?;
            self.txn.put(stored, records::encode(&pair));
        } else {
            self.txn.put_leased(stored, records::encode(&pair), LeaseId(pair.lease as u64)).await?;
        }
        self.view.write(request.key.clone(), Some(pair));
        Ok(PutResponse { header: self.header(), prev_kv: old.filter(|_| request.prev_kv) })
    }

    async fn delete(&mut self, request: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Stop> {
        let mut found = Vec::new();
        if request.range_end.is_empty() {
            found.extend(self.view.get(&request.key, self.room).await?);
        } else {
            let mut pages = self.view.pages(&records::client_range(&request.key, &request.range_end), false);
            while let Some(pairs) = self.view.next(&mut pages, usize::MAX, false).await? {
                // Also without `prev_kv`: each server with watches will hold these values, as one revision.
                self.room.take(pairs.iter().map(records::weight).sum())?;
                found.extend(pairs);
            }
        }
        for pair in &found {
            self.unlease(Some(pair)).await?;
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

    async fn unlease(&self, old: Option<&KeyValue>) -> Result<(), txn::Error> {
        match old {
            Some(old) if old.lease != 0 => self.txn.unlease(records::stored_key(&old.key)).await,
            _ => Ok(()),
        }
    }
}

/// The key of an operation that reads one key at the present revision.
fn single_key(operation: &RequestOp) -> Option<&Bytes> {
    match operation.request.as_ref()? {
        Request::RequestRange(range) if range.range_end.is_empty() && range.revision <= 0 => Some(&range.key),
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) if delete.range_end.is_empty() => Some(&delete.key),
        _ => None,
    }
}

/// An absent key has zero in each number, and no value to compare. An operand of another target counts as zero, as in
/// etcd.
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

/// Writes the revisions into an answer, which were not known before the commit (E3).
fn fill_in(response: &mut TxnResponse, before: i64, own: i64) {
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

/// Notes the revision, and frees nothing: the stores collect old versions by their age.
pub async fn compact(context: &Context, revision: i64) -> Result<(), Error> {
    context.ready().await?;
    let body = |txn: Transaction| async move {
        let record = txn.get(COMPACTED).await?;
        if revision <= records::compacted(record) {
            return Err(Error::Compacted);
        }
        if revision > txn.start_ts().map_or(0, revision::of) {
            return Err(Error::FutureRevision);
        }
        txn.put(COMPACTED, records::encode_numbers([revision]));
        Ok(())
    };
    context.client().transact_with(Context::options(), body).await
}
