//! What a cluster looks like: drawn from the seed, within what the caller asks for.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use engine::memory::MemOptions;
use metadata::CoordinatorConfig;
use node::agent::AgentConfig;
use placement::PlacementConfig;
use store::{SplitConfig, StoreConfig};
use types::{ClusterId, ClusterKind, PeerRole, RegionDescriptor, StoreId};

use super::feature::Feature;
use crate::chance::Dice;

/// The only cluster of a simulation.
pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// Most stores that are bought.
const MOST_SPARES: usize = 2;

/// A cluster's shape.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    /// The stores that the cluster is born with.
    pub(crate) stores: usize,
    /// Those and the spare ones, each of which takes the place of one that is lost for good; and the newcomer.
    pub(crate) machines: usize,
    pub(crate) regions: usize,
    pub(crate) replicas: usize,
    /// Start keys of the regions that have a single voter, all other members being learners.
    lone: BTreeSet<Bytes>,
    /// The kind with which the cluster begins.
    pub(crate) kind: ClusterKind,
    /// What the run uses beside its clients.
    pub(crate) feature: Option<Feature>,
    pub(crate) split_keys: Vec<Bytes>,
    pub(crate) store: StoreConfig,
    pub(crate) disk: MemOptions,
    /// How much fits on a store's disk.
    pub(crate) disk_bytes: u64,
    /// Each byte stands for so many bytes of production.
    pub(crate) scale: u64,
    /// Whether the log that is kept for machines that are off is looked at.
    pub(crate) has_long_absences: bool,
    /// How the coordinator places regions while everything is disturbed.
    pub(crate) placement: PlacementConfig,
    /// Whether the coordinator gets its ticks, on which its schedulers run.
    pub(crate) balances: bool,
    /// Whether the last machine joins during the faults.
    pub(crate) has_newcomer: bool,
    /// Whether most stores are lost, and a person recovers the cluster.
    pub(crate) has_disaster: bool,
    /// The time between two heartbeats of a store.
    pub(crate) store_interval: Duration,
    /// Whether pollers take regions in any order, rather than in the order in which they had work.
    pub(crate) shuffles: bool,
    /// Whether the threads of apply often lose their core, also between a write and its report.
    pub(crate) preempts_apply: bool,
    /// A store that takes no liveness heartbeats until the disturbance ends, like an earlier release before its
    /// upgrade.
    pub(crate) old_store: Option<StoreId>,
    /// How long a member must be silent until its leader reports it as down.
    pub(crate) max_peer_down: Duration,
    /// The time between two consistency checks of a store whose regions never sleep; zero for none.
    consistency_interval: Duration,
}

impl Shape {
    pub(crate) fn draw(stores: usize, regions: usize, dice: &mut Dice) -> Self {
        Self::with_split_keys(stores, split_keys(regions), regions >= 4, dice)
    }

    /// A shape with given borders; `lone` says whether some regions shall have a single voter.
    pub(crate) fn with_split_keys(stores: usize, split_keys: Vec<Bytes>, lone: bool, dice: &mut Dice) -> Self {
        let regions = split_keys.len() + 1;
        let wants_lone = lone;
        let replicas = if stores > 3 && dice.one_in(2) { 3 } else { stores.min(placement::config::MAX_REPLICAS) };
        let mut lone = BTreeSet::new();
        if wants_lone && replicas > 1 {
            // One for certain, each other one seldom.
            let certain = dice.place(split_keys.len());
            lone.insert(split_keys[certain].clone());
            for key in &split_keys {
                if dice.one_in(10) {
                    lone.insert(key.clone());
                }
            }
        }
        let is_tight = dice.one_in(2);
        let store = draw_config(is_tight, dice);
        let write_buffer_bytes = if is_tight { dice.within(4 << 10, 256 << 10) } else { 64 << 20 };
        let disk = MemOptions { write_buffer_bytes, ..MemOptions::default() };
        let shuffles = dice.one_in(2);
        let placement = draw_placement(dice);
        Self {
            stores,
            machines: stores,
            regions,
            replicas,
            lone,
            kind: ClusterKind::Raw,
            feature: None,
            split_keys,
            store,
            disk,
            disk_bytes: u64::MAX,
            scale: 1,
            has_long_absences: false,
            placement,
            balances: true,
            has_newcomer: false,
            has_disaster: false,
            store_interval: Duration::from_secs(10),
            shuffles,
            preempts_apply: false,
            old_store: dice.one_in(8).then_some(StoreId(1)),
            max_peer_down: dice.millis(1200, 10_000),
            consistency_interval: if dice.one_in(2) { dice.millis(2000, 10_000) } else { Duration::ZERO },
        }
    }

    /// The same cluster, as a rule with borders between the keys of the etcd port and its leases, or among them.
    pub(crate) fn with_etcd_borders(mut self, dice: &mut Dice) -> Self {
        let among_watched = &["etcd/k/key/", "etcd/k/key/4", "etcd/k/lock/"];
        let choices: [&[&str]; 6] =
            [&[], &[], &["etcd/l/"], &["etcd/k/m"], &["etcd/k/key/4", "etcd/k/n"], among_watched];
        let borders = *dice.pick(&choices);
        self.split_keys.splice(..0, borders.iter().copied().map(Bytes::from));
        Self { regions: self.regions + borders.len(), ..self }
    }

    /// The same cluster of another kind. Its borders were plain keys.
    pub(crate) fn with_kind(self, kind: ClusterKind) -> Self {
        let split_keys = self.split_keys.into_iter().map(|key| border(kind, key)).collect();
        Self { kind, split_keys, lone: self.lone.into_iter().map(|key| border(kind, key)).collect(), ..self }
    }

    /// The same cluster with as many spare stores as it can lose.
    pub(crate) fn with_spares(mut self) -> Self {
        self.machines = self.stores + (self.replicas.saturating_sub(1) / 2).min(MOST_SPARES);
        self
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        self.store.tick * self.store.region.election_ticks
    }

    pub(crate) fn coordinator_config(&self) -> CoordinatorConfig {
        CoordinatorConfig {
            kind: self.kind,
            level: types::level::NEWEST,
            replicas: self.replicas,
            split_keys: self.split_keys.clone(),
            expected_stores: self.stores,
            placement: self.placement.clone(),
            capacities: self.store.region.capacities,
            ..CoordinatorConfig::new(CLUSTER)
        }
    }

    /// The settings of an agent whose process starts at this time of day.
    pub(crate) fn agent_config(&self, started_unix_s: u64) -> AgentConfig {
        AgentConfig {
            region_interval: Duration::from_secs(4),
            store_interval: self.store_interval,
            max_peer_down: self.max_peer_down,
            // A check wakes its region, and the checker `sleep` waits for a still cluster.
            consistency_interval: if self.store.region.sleep { Duration::ZERO } else { self.consistency_interval },
            tick: self.store.tick,
            election_ticks: self.store.region.election_ticks,
            split: self.store.split,
            started_unix_s,
        }
    }

    /// A region of the coordinator's layout as this cluster is born with it.
    pub(crate) fn shaped(&self, mut region: RegionDescriptor) -> RegionDescriptor {
        if self.lone.contains(&region.range.start) {
            region.peers.iter_mut().skip(1).for_each(|peer| peer.role = PeerRole::Learner);
        }
        region
    }
}

/// Keys that cut the space of simulated keys, `key0000` to `key9999`, into so many parts.
pub fn split_keys(regions: usize) -> Vec<Bytes> {
    (1..regions).map(|at| Bytes::from(format!("key{:04}", at * 10_000 / regions))).collect()
}

/// The border for a plain key, in a cluster that begins with this kind (T7).
pub(crate) fn border(kind: ClusterKind, key: Bytes) -> Bytes {
    if matches!(kind, ClusterKind::Open | ClusterKind::TXN) { mvcc::key::encode(&key) } else { key }
}

/// When stores split by themselves: in half of the runs, and as soon as a region has a few keys or is asked a little.
pub(crate) fn draw_splits(dice: &mut Dice) -> SplitConfig {
    let never = SplitConfig::default().never();
    if dice.one_in(2) {
        return never;
    }
    let mut config = SplitConfig { check_interval: dice.millis(100, 3000), check_diff_bytes: 1, ..never };
    config.keys_per_split = dice.within(1, 4) as usize;
    if dice.one_in(2) {
        config = config.with_region_bytes(dice.within(256, 16 << 10));
    }
    if dice.one_in(2) {
        config = config.with_region_keys(dice.within(2, 24));
    }
    if dice.one_in(2) {
        config.busy_requests_per_second = dice.within(1, 40);
        config.busy_checks = dice.within(1, 3) as u32;
    }
    config
}

fn draw_config(is_tight: bool, dice: &mut Dice) -> StoreConfig {
    let mut config = StoreConfig {
        log_writer_thread: dice.one_in(2),
        raft_pollers: dice.within(1, 4) as usize,
        apply_pollers: dice.within(1, 2) as usize,
        max_unflushed_age: Duration::from_secs(dice.within(5, 60)),
        ..StoreConfig::default()
    };
    config.tick = dice.millis(20, 80);
    config.region.election_ticks = dice.within(6, 14) as u32;
    config.region.heartbeat_ticks = dice.within(1, 3) as u32;
    config.region.compact_entries = dice.within(32, 256);
    config.region.newcomer_ticks = dice.within(60, 400) as u32;
    config.region.stale_ticks = dice.within(40, 200) as u32;
    // Members that lag are left to snapshots then.
    if dice.one_in(2) {
        config.region.max_log_bytes = dice.within(1 << 10, 64 << 10);
    }
    if is_tight {
        config.regions_per_round = dice.within(1, 16) as usize;
        config.messages_per_round = dice.within(1, 64) as usize;
        config.mailbox_capacity = dice.within(16, 512) as usize;
        config.upkeep_interval = dice.millis(100, 2000);
        config.max_unflushed_log_bytes = dice.within(4 << 10, 256 << 10);
        config.max_unflushed_age = dice.millis(500, 10_000);
        config.region.compact_entries = dice.within(4, 64);
        config.region.compact_bytes = dice.within(1 << 10, 64 << 10);
        config.region.max_apply_bytes = dice.within(64, 8 << 10);
        config.region.entry_cache_bytes = dice.within(0, 8 << 10);
        config.region.max_message_bytes = dice.within(256, 8 << 10);
        config.region.max_inflight_messages = dice.within(2, 64) as usize;
        config.region.max_waiting_requests = dice.within(8, 256) as usize;
        config.region.max_uncommitted_bytes = dice.within(4 << 10, 1 << 20);
    }
    // What is committed waits in the log then while apply stands still, not behind it.
    if dice.one_in(2) {
        config.region.max_apply_bytes = dice.within(64, 512);
    }
    // One at a time: completions and what they complete lie far apart then.
    if dice.one_in(4) {
        config.messages_per_round = 1;
    }
    (config.region.lease_reads, config.region.sleep) = (!dice.one_in(6), !dice.one_in(8));
    // A read on the calling thread is one event here. On a worker it is two, and anything may happen between them.
    if dice.one_in(2) {
        config.reads.max_inline_keys = 0;
    }
    if is_tight && dice.one_in(2) {
        config.max_unwritten_bytes = dice.within(1 << 10, 32 << 10);
    }
    config
}

/// In half of the runs the coordinator repairs nothing before peace comes: then regions stay as others made them. In a
/// few it refuses splits as well.
fn draw_placement(dice: &mut Dice) -> PlacementConfig {
    let defaults = PlacementConfig::default();
    PlacementConfig {
        max_store_down_time: dice.millis(1500, 20_000),
        store_limit: 1 << 20,
        fast_step_timeout: dice.millis(2000, 10_000),
        slow_step_timeout: dice.millis(5000, 30_000),
        enable_joint_consensus: !dice.one_in(4),
        halt_scheduling: dice.one_in(8),
        replica_schedule_limit: if dice.one_in(2) { 0 } else { defaults.replica_schedule_limit },
        ..defaults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_with_a_lone_voter_is_always_there() {
        for seed in 0..50 {
            let shape = Shape::draw(3, 4, &mut Dice::fork(seed, "shape", 0));
            assert!(!shape.lone.is_empty());
            assert!(shape.lone.iter().all(|start| shape.split_keys.contains(start)));
        }
    }

    #[test]
    fn the_drawn_coordinator_is_always_valid() {
        for seed in 0..50 {
            for (stores, regions) in [(1, 1), (3, 20), (5, 7), (9, 3)] {
                let shape = Shape::draw(stores, regions, &mut Dice::fork(seed, "shape", 0));
                assert_eq!(shape.coordinator_config().validate(), Ok(()));
            }
        }
    }

    #[test]
    fn some_runs_split_by_each_reason_and_some_by_none() {
        let drawn: Vec<SplitConfig> = (0..64).map(|seed| draw_splits(&mut Dice::fork(seed, "splitting", 0))).collect();
        let count = |holds: fn(&SplitConfig) -> bool| drawn.iter().filter(|config| holds(config)).count();
        assert!(count(|config| config.max_region_bytes > 0) > 4);
        assert!(count(|config| config.max_region_keys > 0) > 4);
        assert!(count(|config| config.busy_requests_per_second > 0) > 4);
        assert!(count(|config| *config == SplitConfig::default().never()) > 4);
    }
}
