//! etcd's Compact request, and the background job that lets GC follow it.
//!
//! Compact only stores its revision, and reads below that revision are then refused (E8). etcd's keys have a GC safe
//! point of their own, the *history point*. The job advances it to the compacted revision - 1, and GC then frees the
//! space (E15).

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use txn::{Answering, Footprint, Leases, Procedure, Transaction};

use crate::context::Context;
use crate::error::Error;
use crate::records::{self, COMPACTED};
use crate::revision;

/// The stored procedure for Compact: a function that the region's leader runs as a whole transaction. Its argument is
/// the revision in eight bytes. It runs even on a full disk, because Compact is the first step by which etcd's
/// operators free space.
pub const COMPACT: Procedure = Procedure { number: 6, adds_no_data: true, run: procedure };

pub async fn compact(context: &Context, revision: i64) -> Result<(), Error> {
    context.ready().await?;
    let footprint = Footprint { keys: vec![COMPACTED], ranges: Vec::new() };
    match context.leases.submit(COMPACT, revision.to_be_bytes().to_vec().into(), &footprint).await? {
        Some(_) => Ok(()),
        None => context.client().adding_no_data().transact_with(Context::options(), |txn| note(txn, revision)).await,
    }
}

/// After more failures in a row than this, the cluster's health report shows the last one.
const TOLERATED_FAILURES: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Advances the history point periodically, and never returns. That has no effect until the cluster version supports
/// the history point.
pub async fn keep_history(context: &Context, lasting_failure: &Mutex<Option<Error>>) {
    let mut failures = 0;
    loop {
        let failure = advance_history(context).await.err();
        failures = if failure.is_some() { failures + 1 } else { 0 };
        *lasting_failure.lock() = if failures > TOLERATED_FAILURES { failure } else { None };
        let period = context.config.history_period;
        context.host().sleep(if failures > 0 { period.min(RETRY_PAUSE) } else { period }).await;
    }
}

async fn advance_history(context: &Context) -> Result<(), Error> {
    let client = context.client();
    if client.is_standby() {
        // A standby cluster (a read-only copy of a primary cluster) serves no etcd watches, and gets no Compact from
        // its primary. So it needs no history, and the history point advances to the present.
        return match client.timestamp().await {
            Err(txn::Error::Standby) => Ok(client.advance_history(client.newest_timestamp()).await?),
            outcome => Ok(outcome.map(drop)?),
        };
    }
    let compacted = records::compacted(context.present().await?.get(COMPACTED).await?);
    // Stay one revision below: a watch from the compacted revision needs the deletes of that revision.
    Ok(client.advance_history(revision::timestamp(compacted.saturating_sub(1))).await?)
}

fn procedure<'a>(_: &'a Leases, txn: &'a Transaction, argument: Bytes) -> Answering<'a> {
    Box::pin(async move {
        let revision = argument[..].try_into().map_or(i64::MIN, i64::from_be_bytes);
        note(txn.clone(), revision).await.map_err(|error| txn::Error::Aborted { reason: error.to_string() })?;
        Ok(Bytes::new())
    })
}

async fn note(txn: Transaction, revision: i64) -> Result<(), Error> {
    if revision <= records::compacted(txn.get(COMPACTED).await?) {
        return Err(Error::Compacted);
    }
    if revision > revision::of(txn.start().await?) {
        return Err(Error::FutureRevision);
    }
    txn.put(COMPACTED, records::encode_numbers([revision]));
    Ok(())
}
