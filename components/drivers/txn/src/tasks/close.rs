//! Asks a region's leader to *close* a timestamp, so that a follower can serve reads at it (V10).
//!
//! The follower sends the leader a read of the whole region at that timestamp. Like any read, it raises the leader's
//! `max_ts` and waits for running writes. So no later one-phase or async commit gets a timestamp at or below it.

use std::time::Duration;

use futures::future::join;
use layer::Target;
use mvcc::Answer;
use proto::kvrpcpb::ScanRequest;
use types::{RegionDescriptor, Timestamp, planted};

use crate::cluster::ClusterSession;

/// The timeout of the request. The follower reads that wait for the answer give up after this time too.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Tries to close `wanted`, and returns the timestamp that is closed. Returns `None` after a failure, or if the region
/// has another range by now.
pub async fn close(cluster: &ClusterSession, region: &RegionDescriptor, wanted: Timestamp) -> Option<Timestamp> {
    let deadline = cluster.host().now() + TIMEOUT;
    // Close at least the last timestamp that this store has from the TSO. Stale reads lie far below it, so one request
    // to the leader serves all stale reads up to that timestamp.
    let last = cluster.oracle().last().unwrap_or_default();
    let at = wanted.max(last);
    let given = async { if at == last { Ok(last) } else { cluster.oracle().timestamp(deadline).await } };
    // A scan of the whole region with the limit 0 returns no pair, and a leader of any release serves it.
    let build = |_: &RegionDescriptor| Some(ScanRequest { version: at.get(), limit: 0, ..Default::default() }.into());
    let target = Target::at(region.range.start.clone(), deadline).in_background(true);
    let (given, scanned) = join(given, cluster.host().call(target, &build)).await;
    let (led, Some(Answer::Scan(scan))) = scanned.ok()? else { return None };
    let is_closed = led.id == region.id && led.epoch.version == region.epoch.version && scan.error.is_none();
    // Nothing above the TSO's answer is closed: a two-phase commit may still get such a commit timestamp from the TSO.
    // The `planted!` line breaks this rule for tests, and does nothing in production.
    let closed = at.min(given.ok()?);
    planted!("statement-ahead-of-oracle", closed = at);
    is_closed.then_some(closed)
}
