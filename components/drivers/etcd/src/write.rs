//! Chooses how the etcd gateway (the *front*) runs a Txn. Put and DeleteRange are Txns with one operation (E5).
//!
//! There are three ways:
//! - If all keys lie in one region, the Txn is a *command*: one request, for which the region's leader runs the whole
//!   Txn in a function (a *stored procedure*).
//! - If only the records of its leases lie in another region, the Txn runs *apart* from them, as two commands (X16).
//!   The first one writes *tickets*, which list the keys under their leases in advance. The second one runs the Txn.
//! - In all other cases, and if the Txn has no put or delete, it runs at the gateway as a serializable transaction.

use bytes::Bytes;
use observe::metrics::txn::CommitMode;
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, RequestOp, TxnRequest, TxnResponse};
use txn::{Footprint, LeaseId, LeaseRecords, Protocol, Transaction, TxnOptions};
use types::Timestamp;

use crate::context::{Context, TIMEOUT};
use crate::error::{Error, Stop};
use crate::evaluate::{TXN, TXN_APART, evaluate, fill_in};
use crate::records::{self, KEYS};
use crate::view::Room;
use crate::{check, revision};

/// Builds a Txn that does nothing if its compare fails.
pub fn request<const N: usize>(compare: Option<Compare>, success: [Request; N]) -> TxnRequest {
    let success = success.map(|request| RequestOp { request: Some(request) }).into();
    TxnRequest { compare: Vec::from_iter(compare), success, failure: Vec::new() }
}

/// A range is deleted in one revision, so the gateway cannot divide a delete that is too large for a full disk.
const DELETE_TOO_LARGE: &str = "the disks are full, and have no room for the deletes of this range in one revision: \
    delete it in smaller ranges; if even one key is refused, follow `raftyard ctl health`";

pub async fn txn(context: &Context, request: &TxnRequest, room: &mut Room<'_>) -> Result<TxnResponse, Error> {
    let deletes_range = || check::may_write(request) && check::has_range(request) && !check::may_put(request);
    match run_by_best_way(context, request, room).await {
        Err(Error::NoSpace) if deletes_range() => Err(Error::Exhausted(DELETE_TOO_LARGE.to_owned())),
        Err(Error::Timeout) if deletes_range() && context.host().may_wait_for_space() => Err(Error::SlowDelete),
        outcome => outcome,
    }
}

async fn run_by_best_way(context: &Context, request: &TxnRequest, room: &mut Room<'_>) -> Result<TxnResponse, Error> {
    check::txn(request, context.config.max_txn_operations)?;
    let may_write = check::may_write(request);
    if may_write && request.encoded_len() > context.config.max_request_bytes {
        return Err(Error::TooLarge);
    }
    context.ready().await?;
    let mut needs = Needs::default();
    if may_write {
        needs.add(request);
        let leases = &context.leases;
        let argument = request.encode_to_vec().into();
        let done = if needs.go_apart(context).await? {
            leases.submit_apart(TXN_APART, argument, &needs.footprint, &needs.attached).await?
        } else {
            needs.add_records(leases.records());
            leases.submit(TXN, argument, &needs.footprint).await?
        };
        if let Some(done) = done {
            let response = TxnResponse::decode(done.answer).map_err(|_| Error::Timeout)?;
            return Ok(finish(context, response, done.at, done.has_written.then_some(CommitMode::OnePhase)));
        }
        needs.add_records(leases.records());
    }
    Box::pin(transact(context, request, &needs.footprint, room)).await
}

/// The keys and leases that either branch of a Txn may touch.
#[derive(Default)]
struct Needs {
    footprint: Footprint,
    /// The lease and the stored key of each put with a lease.
    attached: Vec<(LeaseId, Bytes)>,
    has_delete: bool,
    /// Whether a put keeps the lease that its key already has. That lease is unknown here, so no ticket can be written.
    keeps_lease: bool,
}

impl Needs {
    fn add(&mut self, request: &TxnRequest) {
        request.compare.iter().for_each(|compare| add_range(&mut self.footprint, &compare.key, &compare.range_end));
        for operation in request.success.iter().chain(&request.failure).filter_map(|it| it.request.as_ref()) {
            match operation {
                Request::RequestRange(range) if range.revision > 0 => {}
                Request::RequestRange(range) => add_range(&mut self.footprint, &range.key, &range.range_end),
                Request::RequestDeleteRange(delete) => {
                    self.has_delete = true;
                    add_range(&mut self.footprint, &delete.key, &delete.range_end);
                }
                Request::RequestTxn(nested) => self.add(nested),
                Request::RequestPut(put) => {
                    let key = records::stored_key(&put.key);
                    self.keeps_lease |= put.ignore_lease;
                    if put.lease != 0 {
                        self.attached.push((LeaseId(put.lease as u64), key.clone()));
                    }
                    self.footprint.keys.push(key);
                }
            }
        }
        self.footprint.keys.dedup();
    }

    /// Returns whether the Txn runs without touching the records of leases (X16).
    ///
    /// A Txn with only unleased puts always does, which saves a lookup of the region's borders. Such a put seldom
    /// overwrites a leased key. If it does, a background sweep later removes the key from the list of its lease.
    async fn go_apart(&self, context: &Context) -> Result<bool, txn::Error> {
        if !context.config.has_tickets() || self.keeps_lease {
            return Ok(false);
        }
        Ok(self.attached.is_empty() && !self.has_delete || context.leases.lie_apart(&self.footprint).await?)
    }

    /// Adds the lease records of the leased puts to the footprint, for a Txn that writes these records itself.
    fn add_records(&mut self, leases: &LeaseRecords) {
        let records = |(id, key): (_, Bytes)| [leases.living(id), leases.listed(id, &key), leases.ownership(&key)];
        self.footprint.keys.splice(..0, self.attached.drain(..).flat_map(records));
    }
}

fn add_range(footprint: &mut Footprint, key: &Bytes, end: &Bytes) {
    if end.is_empty() {
        return footprint.keys.push(records::stored_key(key));
    }
    let range = rights::etcd_range(key, end);
    footprint.ranges.extend(Some(range).filter(|range| !range.is_empty()));
}

/// Runs a Txn at this gateway as a transaction, and repeats it after each conflict. A repeated run first takes *range
/// locks* on the Txn's keys and ranges. They make other writers wait, so that the run does not lose again (A4).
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
    // A Txn with a key range takes its range locks in the first run already. Each caller of etcd's mutex puts its key
    // into the range that all of them read, so their first runs would all conflict.
    if !footprint.ranges.is_empty() {
        runs.lock(footprint.to_ranges());
    }
    loop {
        // A leader of release 0.3 has no range locks, so the writers of one mutex or key wait for each other here.
        if let Some(name) = name
            && turn.is_none()
            && context.client().has_met_old_store()
        {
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
    let (response, has_written) = evaluate(Some(context), &context.leases, true, txn, request, room).await?;
    if !has_written {
        return Ok(finish(context, response, txn.start().await?, None));
    }
    let commit_ts = txn.clone().commit().await?;
    let mode = if txn.protocol() == Some(Protocol::OnePhase) { CommitMode::OnePhase } else { CommitMode::TwoPhase };
    Ok(finish(context, response, commit_ts, Some(mode)))
}

/// Completes the response of a Txn that has taken effect at `at`. `mode` is `None` if the Txn has written nothing.
fn finish(context: &Context, mut response: TxnResponse, at: Timestamp, mode: Option<CommitMode>) -> TxnResponse {
    let own = revision::of(at);
    mode.into_iter().for_each(|mode| context.metrics.commits[mode].inc());
    fill_in(&mut response, own - i64::from(mode.is_some()), own);
    TxnResponse { header: context.header(own), ..response }
}
