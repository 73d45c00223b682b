//! Checks that the reads of a serializable transaction still hold at a later timestamp: that of a lock, or of its
//! commit (T24).

use bytes::Bytes;
use futures::StreamExt;
use layer::in_parallel;
use proto::txn::{ValidateRequest, ValidateResponse};
use types::{KeyRange, Timestamp};

use crate::cluster::{ClusterSession, MAX_PARALLEL};
use crate::error::Error;
use crate::ranges::{message, span, within};

/// Fails with a conflict if another transaction has changed one of the sorted ranges after `from`, or may still change
/// it by `to`. A transaction that has prewritten must give its start timestamp as `from`, which then names its own
/// locks.
pub async fn validate(
    cluster: &ClusterSession,
    ranges: &[KeyRange],
    from: Timestamp,
    to: Timestamp,
) -> Result<(), Error> {
    let starts: Vec<Bytes> = ranges.iter().map(|range| range.start.clone()).collect();
    let batches = cluster.batches(&starts, &|at| ranges[at].start.len() + ranges[at].end.len()).await?;
    let checks = batches.into_iter().map(|batch| validate_batch(cluster, &ranges[batch], from, to));
    in_parallel(MAX_PARALLEL, checks).collect::<Vec<_>>().await.into_iter().collect()
}

/// The ranges begin in one region, but may reach into others.
async fn validate_batch(
    cluster: &ClusterSession,
    ranges: &[KeyRange],
    from: Timestamp,
    to: Timestamp,
) -> Result<(), Error> {
    let request = |part: KeyRange| {
        let ranges = within(ranges, &part).map(message).collect();
        ValidateRequest { ranges, start_ts: from.get(), commit_ts: to.get() }
    };

    let check = |response: ValidateResponse| Error::check(response.error.map(Box::new));
    cluster.call_each_region::<ValidateRequest>(span(ranges), &request, check).await
}
