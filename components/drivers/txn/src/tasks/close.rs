//! Has a leader close its region for a follower (V10).

use std::time::Duration;

use futures::future::join;
use layer::Target;
use mvcc::Answer;
use proto::kvrpcpb::ScanRequest;
use types::{RegionDescriptor, Timestamp, planted};

use crate::cluster::ClusterSession;

/// The reads that wait for the answer give up after this time too.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The timestamp at which the leader's data are closed; `None` after a failure, or if the region has another range by
/// now.
pub async fn close(cluster: &ClusterSession, region: &RegionDescriptor, wanted: Timestamp) -> Option<Timestamp> {
    let deadline = cluster.host().now() + TIMEOUT;
    // A stale read lies far below the oracle's last answer. So one question serves all stale reads of that stretch of
    // time.
    let last = cluster.oracle().last().unwrap_or_default();
    let at = wanted.max(last);
    let given = async { if at == last { Ok(last) } else { cluster.oracle().timestamp(deadline).await } };
    // A scan of the whole region without a pair. A leader of any release serves it.
    let build = |_: &RegionDescriptor| Some(ScanRequest { version: at.get(), limit: 0, ..Default::default() }.into());
    let target = Target::at(region.range.start.clone(), deadline).in_background(true);
    let (given, scanned) = join(given, cluster.host().call(target, &build)).await;
    let (led, Some(Answer::Scan(scan))) = scanned.ok()? else { return None };
    let is_closed = led.id == region.id && led.epoch.version == region.epoch.version && scan.error.is_none();
    // A two-phase commit may still take any timestamp that the oracle has not reached.
    let closed = at.min(given.ok()?);
    planted!("statement-ahead-of-oracle", closed = at);
    is_closed.then_some(closed)
}
