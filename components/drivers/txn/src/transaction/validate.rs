//! Validates the reads of a serializable transaction: checks that no other transaction has changed them up to a later
//! timestamp. That is the commit timestamp, or the timestamp to which a pessimistic lock moves the snapshot (T24).

use bytes::Bytes;
use futures::StreamExt;
use layer::in_parallel;
use proto::txn::ValidateRequest;
use types::{KeyRange, Timestamp};

use crate::cluster::{ClusterSession, Direction, MAX_PARALLEL};
use crate::error::Error;
use crate::ranges::{message, span, within};
use crate::resolver::LockResolver;

/// Fails with a conflict if another transaction has changed one of the sorted ranges after `from`, or may still commit
/// a change at or before `to`.
///
/// A transaction that has prewritten must pass its start timestamp as `from`, because the store recognises its own
/// locks by that. Only such a transaction may set `may_wait`, which lets it wait for the locks of older transactions.
pub async fn validate(
    cluster: &ClusterSession,
    ranges: &[KeyRange],
    from: Timestamp,
    to: Timestamp,
    may_wait: bool,
) -> Result<(), Error> {
    let starts: Vec<Bytes> = ranges.iter().map(|range| range.start.clone()).collect();
    let batches = cluster.batches(&starts, &|at| ranges[at].start.len() + ranges[at].end.len()).await?;
    let checks = batches.into_iter().map(|batch| validate_batch(cluster, &ranges[batch], from, to, may_wait));
    in_parallel(MAX_PARALLEL, checks).collect::<Vec<_>>().await.into_iter().collect()
}

/// Validates ranges that all begin in one region. They may reach into further regions.
async fn validate_batch(
    cluster: &ClusterSession,
    ranges: &[KeyRange],
    from: Timestamp,
    to: Timestamp,
    may_wait: bool,
) -> Result<(), Error> {
    let request = |part: KeyRange| {
        let ranges = within(ranges, &part).map(message).collect();
        ValidateRequest { ranges, start_ts: from.get(), commit_ts: to.get() }
    };
    let mut resolver = LockResolver::new(cluster, Timestamp::ZERO);
    let mut rest = Some(span(ranges)).filter(|range| !range.is_empty());
    while let Some(range) = &rest {
        let (response, beyond) = cluster.call_range::<ValidateRequest>(range, Direction::Forward, &request).await?;
        match response.error.map(Error::lock_in).transpose()? {
            None => rest = beyond,
            // Two committing transactions may each have locked a key that the other has read. The younger one waits,
            // and the older one fails, so that exactly one of them gives up.
            Some(lock) if may_wait && lock.lock_version < from.get() => Box::pin(resolver.resolve(vec![lock])).await?,
            Some(lock) => return Err(Error::Conflict { key: lock.key }),
        }
    }
    Ok(())
}
