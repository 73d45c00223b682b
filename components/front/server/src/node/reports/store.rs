//! The store's own heartbeat.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use client::{PdClient, PdError};
use observe::StoreMetrics;
use observe::metrics::SnapshotPhase;
use observe::metrics::store::StoreSize;
use proto::coordinator::Merges;
use proto::metapb::NodeState;
use proto::pdpb::{ErrorType, PeerStat, RecoveryPlan, StoreHeartbeatResponse, StoreStats};
use slog::{Logger, debug, error, info, warn};
use snapshot::{Direction, TransferStatus};
use store::{DiskStatus, Served, StoreHandle, StoreState};
use tokio::time::{MissedTickBehavior, interval};
use types::RegionId;

use super::flows::{Traffic, interval as between, queries};
use super::slow::SlowScore;
use super::{ReportConfig, refuse, unix_seconds};
use crate::node::observer::News;

/// Most regions whose flow is told one by one: those with the largest.
const MAX_PEER_STATS: usize = 1000;

/// The rounds of a recovery that are refused with one heartbeat: that which gathers reports, and that which ends it.
const RECOVERY_ROUNDS: usize = 2;

/// Tells the placement driver how the store is doing.
pub(in crate::node) struct StoreReports {
    pub(in crate::node) store: StoreHandle,
    pub(in crate::node) config: ReportConfig,
    pub(in crate::node) news: Arc<News>,
    /// At which size the store splits regions.
    pub(in crate::node) merges: Merges,
    /// When the store was started, in seconds since the Unix epoch.
    pub(in crate::node) started: u64,
    pub(in crate::node) metrics: Arc<StoreMetrics>,
    pub(in crate::node) logger: Logger,
}

/// The traffic of regions at a moment.
struct Told {
    /// When, in seconds since the Unix epoch.
    at: u64,
    traffic: BTreeMap<RegionId, Traffic>,
}

impl StoreReports {
    /// Does so until it is dropped.
    pub(in crate::node) async fn run(self, pd: PdClient) {
        let mut beat = interval(self.config.store_interval);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut told = Told { at: self.started, traffic: self.traffic().collect() };
        // Only the regions that had traffic since the last heartbeat that arrived.
        let mut now = Told { at: self.started, traffic: BTreeMap::new() };
        let mut state = None;
        let mut has_left = false;
        let mut slow = SlowScore::default();
        loop {
            beat.tick().await;
            now.at = unix_seconds();
            now.traffic.extend(self.traffic());
            let slow_score =
                slow.after(self.config.store_interval, &self.metrics.log_write_duration, self.store.hangs_for());
            let stats = StoreStats { slow_score, ..self.stats(&told, &now) };
            self.metrics.size[StoreSize::Capacity].set(stats.capacity as i64);
            self.metrics.size[StoreSize::Available].set(stats.available as i64);
            self.metrics.size[StoreSize::Used].set(stats.used_size as i64);
            match pd.store_heartbeat(&stats).await {
                Ok(answer) => {
                    told.at = now.at;
                    told.traffic.extend(std::mem::take(&mut now.traffic));
                    if told.traffic.len() > 2 * self.store.counts().regions {
                        told.traffic.retain(|region, _| self.store.region(*region).is_some());
                    }
                    self.heed(&answer, &mut state);
                    if let Some(plan) = &answer.recovery_plan {
                        self.refuse_recovery(&pd, &stats, plan).await;
                    }
                    // Another placement driver gives no bounds, and has its own ways when its disk is lost.
                    if let Some(bounds) = answer.bounds {
                        self.remember(engine::Told { bounds: bounds.into(), state: life_state(answer.state()) }).await;
                    } else if self.store.is_removed() {
                        // A new placement driver has taken the store back.
                        self.remember(engine::Told { state: life_state(answer.state()), ..engine::Told::default() })
                            .await;
                    }
                }
                // For good: a store that has left never comes back under its id.
                Err(PdError::Refused { kind: ErrorType::StoreTombstone, .. }) if !has_left => {
                    has_left = true;
                    warn!(
                        self.logger,
                        "this store has left the cluster and holds nothing of it: it may be stopped for good"
                    );
                    self.remember(engine::Told { state: types::StoreState::Tombstone, ..engine::Told::default() })
                        .await;
                }
                Err(error) => debug!(self.logger, "store heartbeat not delivered"; "reason" => %error),
            }
        }
    }

    /// Keeps the coordinator's words on disk, for one that is made anew from its stores. A store that cannot do so fails, and
    /// says why.
    async fn remember(&self, told: engine::Told) {
        let store = self.store.clone();
        let _failed_by_itself = tokio::task::spawn_blocking(move || store.remember_told(told)).await;
    }

    fn traffic(&self) -> impl Iterator<Item = (RegionId, Traffic)> {
        self.store.take_used_regions().into_iter().map(|region| (region, Traffic::of(&self.store, region)))
    }

    fn stats(&self, told: &Told, now: &Told) -> StoreStats {
        let engines = self.store.engines();
        // What is kept back is not for data: a full disk has nothing left, and nothing is placed there.
        let DiskStatus { capacity, available, .. } = self.store.disk();
        let state = self.store.state();
        let since = |(region, traffic): (&RegionId, &Traffic)| {
            // The counts begin at zero again when a region has left the store and has come back.
            let is_earlier = |earlier: &Traffic| earlier.since(*traffic) == Traffic::default();
            (*region, traffic.since(told.traffic.get(region).copied().filter(is_earlier).unwrap_or_default()))
        };
        let passed: Vec<(RegionId, Traffic)> = now.traffic.iter().map(since).collect();
        let sum = |part: fn(&Traffic) -> u64| passed.iter().map(|(_, traffic)| part(traffic)).sum();
        let served = Served {
            gets: sum(|traffic| traffic.served.gets),
            scans: sum(|traffic| traffic.served.scans),
            puts: sum(|traffic| traffic.served.puts),
            deletes: sum(|traffic| traffic.served.deletes),
            range_deletes: sum(|traffic| traffic.served.range_deletes),
        };
        let snapshots = Snapshots::count(&self.store.snapshots());
        StoreStats {
            store_id: self.store.ident().store.0,
            capacity,
            available,
            used_size: engines.log.statistics().disk_bytes + engines.state.statistics().disk_bytes,
            // Whoever was told to leave is gone once this is zero: what is left of removed peers counts.
            region_count: self.store.counts().peers as u32,
            sending_snap_count: snapshots.sending,
            receiving_snap_count: snapshots.receiving,
            applying_snap_count: snapshots.applying,
            start_time: self.started as u32,
            // It replays what it had committed: what is sent to it now would wait for that.
            is_busy: state == StoreState::Starting,
            is_apply_busy: state == StoreState::Starting,
            is_stopping: state == StoreState::Stopping,
            bytes_written: sum(|traffic| traffic.flow.written_bytes),
            keys_written: sum(|traffic| traffic.flow.written_keys),
            bytes_read: sum(|traffic| traffic.flow.read_bytes),
            keys_read: sum(|traffic| traffic.flow.read_keys),
            query_stats: Some(queries(&served)),
            peer_stats: busiest(passed),
            damaged_regions_id: self.news.differing.regions().into_iter().map(|region| region.0).collect(),
            interval: Some(between(told.at, now.at)),
            known_bounds: self.store.told().ok().map(|told| told.unwrap_or_default().bounds.into()),
            merges: Some(self.merges),
            ..StoreStats::default()
        }
    }

    /// Ends a recovery of regions without a majority: the placement driver would wait for it, and schedule nothing meanwhile.
    async fn refuse_recovery(&self, pd: &PdClient, stats: &StoreStats, plan: &RecoveryPlan) {
        error!(self.logger, "the placement driver wants to recover regions by force, which this build refuses: regions that \
            lost most of their voters have no leader until those stores are back"; "step" => plan.step);
        let (store, mut step) = (self.store.ident().store, plan.step);
        for _ in 0..RECOVERY_ROUNDS {
            match pd.answer_recovery(stats, refuse::recovery(store, step)).await {
                Ok(StoreHeartbeatResponse { recovery_plan: Some(next), .. }) => step = next.step,
                Ok(_) => return,
                Err(error) => return warn!(self.logger, "the refusal is not delivered"; "reason" => %error),
            }
        }
    }

    /// What the placement driver says of the store is for people to know; it sends orders on the regions' stream.
    fn heed(&self, answer: &StoreHeartbeatResponse, last: &mut Option<NodeState>) {
        let state = answer.state();
        if last.replace(state).is_some_and(|last| last != state) {
            info!(self.logger, "the placement driver thinks otherwise of this store"; "state" => state.as_str_name());
        }
        if answer.awaken_regions.is_some() || answer.control_grpc.is_some() {
            debug!(self.logger, "the placement driver asks for what this build does not do";
                "awaken_regions" => answer.awaken_regions.is_some(), "control_grpc" => answer.control_grpc.is_some());
        }
    }
}

/// Where the store is in its life, in our coordinator's words.
fn life_state(state: NodeState) -> types::StoreState {
    match state {
        NodeState::Preparing | NodeState::Serving => types::StoreState::Up,
        NodeState::Removing => types::StoreState::Offline,
        NodeState::Removed => types::StoreState::Tombstone,
    }
}

/// The regions through which most passed.
fn busiest(mut passed: Vec<(RegionId, Traffic)>) -> Vec<PeerStat> {
    passed
        .retain(|(_, Traffic { flow, served })| flow.read_keys + flow.written_keys > 0 || *served != Served::default());
    passed.sort_by_key(|(region, Traffic { flow, .. })| (Reverse(flow.read_bytes + flow.written_bytes), *region));
    let stat = |(region, Traffic { flow, served }): (RegionId, Traffic)| PeerStat {
        region_id: region.0,
        query_stats: Some(queries(&served)),
        read_keys: flow.read_keys,
        read_bytes: flow.read_bytes,
        written_keys: flow.written_keys,
        written_bytes: flow.written_bytes,
        ..PeerStat::default()
    };
    passed.into_iter().take(MAX_PEER_STATS).map(stat).collect()
}

/// Snapshots in flight.
#[derive(Debug, Default, PartialEq, Eq)]
struct Snapshots {
    sending: u32,
    receiving: u32,
    applying: u32,
}

impl Snapshots {
    fn count(snapshots: &[TransferStatus]) -> Self {
        let mut counts = Self::default();
        for snapshot in snapshots {
            let count = match (snapshot.direction, snapshot.phase) {
                (Direction::Outgoing, _) => &mut counts.sending,
                (Direction::Incoming, SnapshotPhase::Install) => &mut counts.applying,
                (Direction::Incoming, _) => &mut counts.receiving,
            };
            *count += 1;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use store::RegionFlow;
    use types::Instant;

    use super::*;

    #[test]
    fn the_busiest_regions_come_first_and_idle_ones_not_at_all() {
        let flow = |written_bytes, written_keys| {
            let flow = RegionFlow { written_bytes, written_keys, ..RegionFlow::default() };
            Traffic { flow, served: Served::default() }
        };
        let mut passed: Vec<_> = (1..=1100).map(|region| (RegionId(region), flow(region, 1))).collect();
        passed.push((RegionId(2000), flow(5000, 0)));
        let stats = busiest(passed);
        assert_eq!(stats.len(), MAX_PEER_STATS);
        assert_eq!((stats[0].region_id, stats[0].written_bytes), (1100, 1100));
        assert_eq!(stats[999].region_id, 101);
    }

    #[test]
    fn snapshots_are_counted_by_what_is_done_with_them() {
        let transfer = |direction, phase| TransferStatus {
            direction,
            region: RegionId(1),
            peer_store: 2.into(),
            phase,
            bytes_done: 0,
            bytes_total: 0,
            since: Instant::ORIGIN,
            cancelled: None,
        };
        let snapshots = [
            transfer(Direction::Outgoing, SnapshotPhase::Build),
            transfer(Direction::Outgoing, SnapshotPhase::Send),
            transfer(Direction::Incoming, SnapshotPhase::Receive),
            transfer(Direction::Incoming, SnapshotPhase::Verify),
            transfer(Direction::Incoming, SnapshotPhase::Verify),
            transfer(Direction::Incoming, SnapshotPhase::Install),
        ];
        assert_eq!(Snapshots::count(&snapshots), Snapshots { sending: 2, receiving: 3, applying: 1 });
    }
}
