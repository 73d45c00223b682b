//! Txn, and with it Put and DeleteRange: a command, or else a serializable transaction (E5).

use bytes::Bytes;
use observe::metrics::txn::CommitMode;
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, RequestOp, TxnRequest, TxnResponse};
use txn::{Footprint, LeaseId, LeaseRecords, Protocol, Transaction, TxnOptions};
use types::Timestamp;

use crate::context::{Context, TIMEOUT};
use crate::error::{Error, Stop};
use crate::evaluate::{TXN, evaluate, fill_in};
use crate::records::{self, KEYS};
use crate::view::Room;
use crate::{check, revision};

/// A Txn that does nothing if its compare fails.
pub fn request<const N: usize>(compare: Option<Compare>, success: [Request; N]) -> TxnRequest {
    let success = success.map(|request| RequestOp { request: Some(request) }).into();
    TxnRequest { compare: Vec::from_iter(compare), success, failure: Vec::new() }
}

pub async fn txn(context: &Context, request: &TxnRequest, room: &mut Room<'_>) -> Result<TxnResponse, Error> {
    check::txn(request, context.config.max_txn_operations)?;
    let may_write = check::may_write(request);
    if may_write && request.encoded_len() > context.config.max_request_bytes {
        return Err(Error::TooLarge);
    }
    context.ready().await?;
    let mut footprint = Footprint::default();
    if may_write {
        add_keys(&mut footprint, request, context.leases.records());
        if let Some(done) = context.leases.submit(TXN, request.encode_to_vec().into(), &footprint).await? {
            let response = TxnResponse::decode(done.answer).map_err(|_| Error::Timeout)?;
            return Ok(finish(context, response, done.at, done.has_written.then_some(CommitMode::OnePhase)));
        }
    }
    Box::pin(transact(context, request, &footprint, room)).await
}

/// Adds the stored keys of both branches.
fn add_keys(footprint: &mut Footprint, request: &TxnRequest, leases: &LeaseRecords) {
    request.compare.iter().for_each(|compare| add_range(footprint, &compare.key, &compare.range_end));
    for operation in request.success.iter().chain(&request.failure).filter_map(|operation| operation.request.as_ref()) {
        match operation {
            Request::RequestRange(range) if range.revision > 0 => {}
            Request::RequestRange(range) => add_range(footprint, &range.key, &range.range_end),
            Request::RequestDeleteRange(delete) => add_range(footprint, &delete.key, &delete.range_end),
            Request::RequestTxn(nested) => add_keys(footprint, nested, leases),
            Request::RequestPut(put) => {
                let key = records::stored_key(&put.key);
                if put.lease != 0 {
                    let id = LeaseId(put.lease as u64);
                    footprint.keys.extend([leases.living(id), leases.listed(id, &key), leases.ownership(&key)]);
                }
                footprint.keys.push(key);
            }
        }
    }
    footprint.keys.dedup();
}

fn add_range(footprint: &mut Footprint, key: &Bytes, end: &Bytes) {
    if end.is_empty() {
        return footprint.keys.push(records::stored_key(key));
    }
    let range = rights::etcd_range(key, end);
    footprint.ranges.extend(Some(range).filter(|range| !range.is_empty()));
}

/// Runs a Txn from this front, until it has won (A4).
async fn transact(
    context: &Context,
    request: &TxnRequest,
    footprint: &Footprint,
    room: &mut Room<'_>,
) -> Result<TxnResponse, Error> {
    let host = context.host();
    let first_key = footprint.keys.iter().find(|key| key.starts_with(KEYS));
    let name = footprint.ranges.first().map(|range| &range.start).or(first_key);
    let mut turn = None;
    let mut runs = context.client().runs(TxnOptions { range_locks: true, ..Context::options() });
    // Each caller of etcd's mutex puts its key into the range that all of them read. Their first runs would all fail.
    if !footprint.ranges.is_empty() {
        runs.lock(footprint.to_ranges());
    }
    loop {
        // An old leader knows no range locks, so the writers of a mutex or a key wait for each other here.
        if let Some(name) = name.filter(|_| turn.is_none() && context.client().has_met_old_store()) {
            turn = Some(
                host.before(host.now() + TIMEOUT, context.writers.wait(name.clone())).await.ok_or(Error::Timeout)?,
            );
        }
        room.used = 0;
        let txn = runs.begin().await?;
        match run(context, &txn, request, room).await {
            Err(Stop::Failed(error)) if error.is_conflict() => {
                context.metrics.conflicts.inc();
                runs.lock(footprint.to_ranges());
                runs.lose(&txn, error).await?;
            }
            result => return Ok(result?),
        }
    }
}

async fn run(
    context: &Context,
    txn: &Transaction,
    request: &TxnRequest,
    room: &mut Room<'_>,
) -> Result<TxnResponse, Stop> {
    let (response, has_written) = evaluate(Some(context), &context.leases, txn, request, room).await?;
    if !has_written {
        return Ok(finish(context, response, txn.start().await?, None));
    }
    let commit_ts = txn.clone().commit().await?;
    let mode = if txn.protocol() == Some(Protocol::OnePhase) { CommitMode::OnePhase } else { CommitMode::TwoPhase };
    Ok(finish(context, response, commit_ts, Some(mode)))
}

/// The answer of a Txn that has taken effect at a timestamp. Without a mode it has written nothing.
fn finish(context: &Context, mut response: TxnResponse, at: Timestamp, mode: Option<CommitMode>) -> TxnResponse {
    let own = revision::of(at);
    mode.into_iter().for_each(|mode| context.metrics.commits[mode].inc());
    fill_in(&mut response, own - i64::from(mode.is_some()), own);
    TxnResponse { header: context.header(own), ..response }
}
