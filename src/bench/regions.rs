//! The regions of a run's keys: counts them, and for `--regions` makes them and merges them away.
//!
//! Invariant: a run changes only the borders from the start of its prefix to the end. It scatters no region with other
//! keys.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::admin::{AdminClient, AskError, Borders};
use client::bench::Bench;
use client::http::Method;
use client::{PdClient, RegionRoute};
use serde_json::{Value, json};
use types::KeyRange;

/// The most regions that `--regions` makes.
pub const MAX_REGIONS: u64 = 100;
/// The most regions that are counted. The largest run fills a quarter of them.
const MAX_LISTED: u32 = 10_000;
/// The longest wait for the moves, and for the next merge.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

/// The cluster that holds the keys.
pub struct Regions {
    pub admin: AdminClient,
    pub pd: PdClient,
    pub borders: Borders,
    /// Whether the keys go through an etcd port, which stores them below a prefix of its own.
    pub is_etcd: bool,
}

/// Where the keys of a run lie.
#[derive(Clone, Copy)]
pub struct Layout {
    pub regions: usize,
    /// The stores that lead these regions.
    pub leaders: usize,
}

impl Regions {
    /// Asks the coordinator.
    pub async fn layout(&self, bench: &Bench, keys: u64) -> Result<Layout, String> {
        let routes = self.list(self.stored(bench.key(0)), self.stored(bench.key(keys))).await?;
        let leaders: BTreeSet<_> = routes.iter().filter_map(|route| Some(route.leader?.store_id)).collect();
        Ok(Layout { regions: routes.len(), leaders: leaders.len() })
    }

    /// Gives the keys `count` regions of their own, and spreads those over the stores. Call it before the keys are
    /// written, so that only empty regions move.
    pub async fn spread(&self, bench: &Bench, keys: u64, count: u64, stops: impl Fn() -> bool) -> Result<(), String> {
        let KeyRange { start, end } = self.own_range(bench);
        let inner = (1..count).map(|region| self.stored(bench.key(keys * region / count)));
        let borders: Vec<Bytes> = [start.clone()].into_iter().chain(inner).chain([end.clone()]).collect();
        self.admin.split(&borders).await.map_err(text)?;
        let deadline = Instant::now() + TIMEOUT;
        let mut unmoved: Option<Value> = None;
        while !stops() {
            let routes = self.list(start.clone(), end.clone()).await?;
            let ids = Vec::from_iter(routes.iter().map(|route| route.descriptor.id.0));
            // Until the coordinator has heard of each split, a listed region may have other keys.
            let starts = routes.iter().map(|route| &route.descriptor.range.start);
            let is_split = starts.chain(routes.last().map(|last| &last.descriptor.range.end)).eq(&borders);
            let waits_for = match unmoved.as_ref().and_then(Value::as_array) {
                _ if !is_split => "the coordinator to hear of the splits",
                Some(left) if left.is_empty() && self.are_still(&ids).await? => return Ok(()),
                Some(left) if left.is_empty() => "the moves",
                // A follower that is behind would not be chosen to lead.
                None if self.has_late_peers(&start, ids.len()).await? => "the replicas of the new regions",
                left => {
                    let ids = left.map_or_else(|| json!(ids), |left| json!(left));
                    let request = json!({ "name": "scatter-regions", "region_ids": ids, "group": &*bench.prefix });
                    let mut answer = self.admin.add_operator(request).await.map_err(text)?;
                    // pd-server names no failed regions.
                    unmoved = Some(answer.get_mut("failed-regions").map_or_else(|| json!([]), Value::take));
                    "the coordinator to take the moves"
                }
            };
            if Instant::now() > deadline {
                return Err(format!("waited {} s for {waits_for}; see `raftyard ctl health`", TIMEOUT.as_secs()));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Merges regions until no border of the run is left.
    pub async fn merge(&self, bench: &Bench) -> Result<(), String> {
        let own = self.own_range(bench);
        // Without its last byte, the prefix lies in front of the run's keys.
        let before = self.stored(Bytes::copy_from_slice(&bench.prefix.as_bytes()[..bench.prefix.len() - 1]));
        let (mut fewest, mut since) = (usize::MAX, Instant::now());
        let mut obstacle = "a merge does not end".to_owned();
        loop {
            let mut routes = self.list(before.clone(), types::successor(&own.end)).await?;
            if routes.len() == 1 {
                return Ok(());
            }
            if routes.len() < fewest {
                (fewest, since) = (routes.len(), Instant::now());
            } else if since.elapsed() > TIMEOUT {
                return Err(obstacle);
            }
            // A source moves to the stores of its target. So the region behind the run, which may have data, goes last.
            if routes.len() > 2 {
                routes.pop();
            }
            for pair in routes.chunks_exact(2) {
                let [target, source] = [0, 1].map(|at| pair[at].descriptor.id.0);
                let request = json!({ "name": "merge-region", "source_region_id": source, "target_region_id": target });
                match self.admin.add_operator(request).await {
                    Ok(_) => {}
                    Err(error @ AskError::Refused { status: 403, .. }) => return Err(text(error)),
                    // Most often the merge of the last look is still under way.
                    Err(error) => obstacle = text(error),
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn has_late_peers(&self, start: &[u8], regions: usize) -> Result<bool, String> {
        let regions = self.admin.regions_json(start, regions).await.map_err(text)?;
        let count = |region: &Value, list: &str| region[list].as_array().map_or(0, Vec::len);
        Ok(regions.iter().any(|region| count(region, "pending_peers") > count(region, "down_peers")))
    }

    /// Whether none of these regions has an operator.
    async fn are_still(&self, regions: &[u64]) -> Result<bool, String> {
        let operators = self.admin.pd(Method::Get, "/operators?object", None).await.map_err(text)?;
        let mut moving = operators.as_array().into_iter().flatten().filter_map(|found| found["region_id"].as_u64());
        Ok(!moving.any(|region| regions.contains(&region)))
    }

    async fn list(&self, start: Bytes, end: Bytes) -> Result<Vec<RegionRoute>, String> {
        self.pd.scan_regions(&KeyRange::new(start, end), MAX_LISTED).await.map_err(text)
    }

    fn own_range(&self, bench: &Bench) -> KeyRange {
        let KeyRange { start, end } = KeyRange::prefix(bench.prefix.as_bytes());
        KeyRange::new(self.stored(start), self.stored(end))
    }

    fn stored(&self, key: Bytes) -> Bytes {
        self.borders.stored(if self.is_etcd { etcd::stored_key(&key) } else { key })
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
