//! Compact notes its revision (E8), and the history point follows that record (E15).

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use txn::{Answering, Footprint, Leases, Procedure, Transaction};

use crate::context::Context;
use crate::error::Error;
use crate::records::{self, COMPACTED};
use crate::revision;

/// Takes the revision in eight bytes. A full disk takes it, because Compact is the first step of etcd's cure.
pub const COMPACT: Procedure = Procedure { number: 6, passes_full_disk: true, run: procedure };

pub async fn compact(context: &Context, revision: i64) -> Result<(), Error> {
    context.ready().await?;
    let footprint = Footprint { keys: vec![COMPACTED], ranges: Vec::new() };
    match context.leases.submit(COMPACT, revision.to_be_bytes().to_vec().into(), &footprint).await? {
        Some(_) => Ok(()),
        None => context.client().transact_with(Context::options(), |txn| note(txn, revision)).await,
    }
}

/// After so many failures in a row the cluster's health names the last one.
const TOLERATED_FAILURES: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Runs for ever. Before the end of an upgrade, a step has no effect.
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
        // No watch of a client resumes here, and no Compact is copied.
        return match client.timestamp().await {
            Err(txn::Error::Standby) => Ok(client.advance_history(client.newest_timestamp()).await?),
            outcome => Ok(outcome.map(drop)?),
        };
    }
    let compacted = records::compacted(context.present().await?.get(COMPACTED).await?);
    // A watch from the compacted revision needs the deletes of that revision.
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
