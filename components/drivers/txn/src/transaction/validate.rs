//! Checks that the reads of a serializable transaction still hold at its commit timestamp (T24).

use bytes::Bytes;
use futures::FutureExt;
use proto::kvrpcpb;
use proto::txn::ValidateRequest;
use types::{KeyRange, Timestamp};

use super::owner::Owner;
use crate::cluster::{Direction, in_parallel};
use crate::error::Error;

/// Fails with a conflict if another transaction has changed one of the sorted ranges, or may still change it below `commit_ts`.
pub async fn validate(owner: &Owner, ranges: &[KeyRange], commit_ts: Timestamp) -> Result<(), Error> {
    let starts: Vec<Bytes> = ranges.iter().map(|range| range.start.clone()).collect();
    let mut checks = Vec::new();
    for batch in owner.cluster.batches(&starts, &|at| ranges[at].start.len() + ranges[at].end.len()).await? {
        checks.push(validate_batch(owner, &ranges[batch], commit_ts).boxed());
    }
    in_parallel(checks).await.into_iter().collect()
}

/// The ranges begin in one region, but may reach into others.
async fn validate_batch(owner: &Owner, ranges: &[KeyRange], commit_ts: Timestamp) -> Result<(), Error> {
    let request = |part: KeyRange| {
        let inside = ranges.iter().map(|range| range.intersect(&part)).filter(|range| !range.is_empty());
        let ranges = inside.map(|range| kvrpcpb::KeyRange { start_key: range.start, end_key: range.end }).collect();
        ValidateRequest { ranges, start_ts: owner.start_ts.get(), commit_ts: commit_ts.get() }
    };
    let mut rest = Some(KeyRange::new(ranges[0].start.clone(), ranges[ranges.len() - 1].end.clone()));
    while let Some(span) = rest {
        let (response, beyond) =
            owner.cluster.call_range::<ValidateRequest>(&span, Direction::Forward, &request).await?;
        if let Some(error) = response.error {
            return Err(Error::of_key(error));
        }
        rest = beyond;
    }
    Ok(())
}
