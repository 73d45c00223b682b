//! State that the parts of a store share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use engine::disk::make_room;
use engine::memory::MemDisk;
use engine::{Disk, EngineError, LogEngine, StateEngine, StoreIdent};
use observe::StoreMetrics;
use parking_lot::Mutex;
use region::{RegionConfig, Role};
use runtime::clock::Clock;
use runtime::system::System;
use slog::{Logger, crit, info};
use snapshot::{MemoryFiles, SharedFiles};
use types::{LogIndex, RegionId};

use crate::config::StoreConfig;
use crate::disk::instances::Instances;
use crate::disk::usage::DiskWatch;
use crate::env::carrier::SnapshotCarrier;
use crate::env::metrics::state_label;
use crate::error::StoreError;
use crate::handle::vitals::Delays;
use crate::handle::{Outbox, RegionView, StoreObserver, StoreState};
use crate::lifecycle::Lifecycle;
use crate::liveness::heartbeats::Liveness;
use crate::liveness::ticks::Ticks;
use crate::peer::unwritten::Unwritten;
use crate::pollers::apply::ApplyActor;
use crate::pollers::raft::RaftActor;
use crate::reads::Reads;
use crate::regions::table::RegionTable;
use crate::regions::totals::Totals;
use crate::snapshots::Snapshots;
use crate::snapshots::hashes::Hashes;
use crate::split::Splits;
use crate::upkeep::CleanUpQueue;

/// The two engines of a store, and what they lie on.
#[derive(Clone)]
pub struct Engines {
    /// The truth.
    pub log: Arc<dyn LogEngine>,
    /// The view of it that users read.
    pub state: Arc<dyn StateEngine>,
    /// Where snapshots lie on their way out and in; on the state engine's file system, so that files move by name.
    pub files: SharedFiles,
    /// The disk of all of them. Its reserve is [given up](engine::disk::make_room) before they are opened, if need be.
    pub disk: Arc<dyn Disk>,
}

impl Engines {
    /// Those of a disk in memory, for tests and examples.
    ///
    /// # Errors
    /// The engines', when the disk has failed.
    pub fn in_memory(disk: &MemDisk) -> Result<Self, EngineError> {
        // It has no other way to fail than to find no room, and it asks for none.
        let _ = make_room(disk);
        let files = Arc::new(MemoryFiles::open(disk));
        let (log, state) = (Arc::new(disk.open_log()?), Arc::new(disk.open_state()?));
        Ok(Self { log, state, files, disk: Arc::new(disk.clone()) })
    }
}

/// What a store needs from outside.
#[derive(Clone)]
pub struct Surroundings {
    /// Carries messages to other stores.
    pub outbox: Arc<dyn Outbox>,
    /// Told of what happens.
    pub observer: Arc<dyn StoreObserver>,
    /// Carries snapshots to other stores.
    pub carrier: Arc<dyn SnapshotCarrier>,
    /// Tells the time, for metrics and for the age of what is not flushed.
    pub clock: Arc<dyn Clock>,
    /// Where the store counts.
    pub metrics: Arc<StoreMetrics>,
    /// Where it logs.
    pub logger: Logger,
}

pub(crate) struct Shared {
    pub(crate) ident: StoreIdent,
    pub(crate) config: StoreConfig,
    /// One copy of `config.region` for all machines.
    pub(crate) region_config: Arc<RegionConfig>,
    pub(crate) engines: Engines,
    pub(crate) around: Surroundings,
    pub(crate) raft: Arc<System<RaftActor>>,
    pub(crate) apply: Arc<System<ApplyActor>>,
    pub(crate) table: RegionTable,
    pub(crate) ticks: Ticks,
    pub(crate) beats: Liveness,
    pub(crate) delays: Delays,
    pub(crate) clean_up: CleanUpQueue,
    pub(crate) status: Status,
    pub(crate) splits: Splits,
    pub(crate) instances: Instances,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) snapshots: Snapshots,
    pub(crate) disk: DiskWatch,
    pub(crate) unwritten: Arc<Unwritten>,
    pub(crate) hashes: Hashes,
    pub(crate) reads: Arc<Reads>,
    pub(crate) totals: Totals,
}

impl Shared {
    /// Stops everything because of a fatal error; only the first one counts.
    pub(crate) fn fail(&self, error: StoreError) {
        if self.status.fail() {
            // First of all: operations that end from now on give this reason.
            self.around.observer.store_failed(&error);
            crit!(self.around.logger, "the store cannot go on and stops";
                "store_id" => self.ident.store.0, "code" => error.code().0, "error" => %error);
            self.around.metrics.critical_errors.inc();
        }
        self.raft.stop();
        self.apply.stop();
        self.reads.stop();
    }

    /// Shows a region no more.
    pub(crate) fn hide(&self, region: RegionId) {
        if let Some(view) = self.table.remove(region) {
            self.hidden(&view);
        }
    }

    /// Tells of a region that the table shows no more.
    pub(crate) fn hidden(&self, view: &RegionView) {
        let (region, metrics) = (view.descriptor.id, &self.around.metrics);
        self.splits.flows.forget(region);
        metrics.regions.set(self.table.len() as i64);
        metrics.leaders.sub(i64::from(view.role == Role::Leader));
        self.around.observer.region_gone(region);
    }

    /// Looks at the disk.
    pub(crate) fn look_at_disk(&self) {
        let before = self.disk.room();
        self.disk.look(&self.engines, &self.around.metrics, &self.around.logger);
        if self.disk.room() != before {
            // Sleeping peers must tell their leaders, or hand their leaderships over (D18).
            self.ticks.wake(self.table.with_member_on(self.ident.store));
        }
    }

    /// Whether the store takes requests and messages.
    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.status.get(), StoreState::Failed | StoreState::Stopped)
    }
}

/// The store's state, and the regions that still replay what was committed before it started.
pub(crate) struct Status {
    state: AtomicU8,
    metrics: Arc<StoreMetrics>,
    replaying: Mutex<BTreeMap<RegionId, LogIndex>>,
}

const STATES: [StoreState; 5] =
    [StoreState::Starting, StoreState::Serving, StoreState::Stopping, StoreState::Failed, StoreState::Stopped];

impl Status {
    /// Starting, until every region has applied up to its index.
    pub(crate) fn new(replaying: BTreeMap<RegionId, LogIndex>, metrics: Arc<StoreMetrics>) -> Self {
        let state = if replaying.is_empty() { StoreState::Serving } else { StoreState::Starting };
        metrics.set_state(state_label(state));
        Self { state: AtomicU8::new(state as u8), metrics, replaying: Mutex::new(replaying) }
    }

    pub(crate) fn get(&self) -> StoreState {
        STATES[usize::from(self.state.load(Ordering::Acquire))]
    }

    pub(crate) fn set(&self, state: StoreState) {
        self.state.store(state as u8, Ordering::Release);
        self.metrics.set_state(state_label(state));
    }

    /// Notes a failure; false when the store had failed or stopped already.
    fn fail(&self) -> bool {
        let failed = StoreState::Failed as u8;
        let change = |state| (state < failed).then_some(failed);
        let changed = self.state.fetch_update(Ordering::AcqRel, Ordering::Acquire, change).is_ok();
        if changed {
            self.metrics.set_state(state_label(StoreState::Failed));
        }
        changed
    }

    /// Notes how far a region is applied; the last region that has replayed makes the store serve.
    pub(crate) fn applied(&self, region: RegionId, applied: LogIndex, logger: &Logger) {
        self.replayed(region, logger, |target| applied >= target);
    }

    /// Notes that a region's peer was removed: behind its own end it replays nothing.
    pub(crate) fn removed(&self, region: RegionId, logger: &Logger) {
        self.replayed(region, logger, |_| true);
    }

    fn replayed(&self, region: RegionId, logger: &Logger, is_done: impl Fn(LogIndex) -> bool) {
        if self.get() != StoreState::Starting {
            return;
        }
        let mut replaying = self.replaying.lock();
        if replaying.get(&region).is_some_and(|target| is_done(*target)) {
            replaying.remove(&region);
        }
        if replaying.is_empty() {
            let (starting, serving) = (StoreState::Starting as u8, StoreState::Serving as u8);
            let changed = self.state.compare_exchange(starting, serving, Ordering::AcqRel, Ordering::Acquire);
            if changed.is_ok() {
                self.metrics.set_state(state_label(StoreState::Serving));
                info!(logger, "the store has replayed its logs and serves");
            }
        }
    }

    /// How many regions still replay.
    pub(crate) fn replaying(&self) -> usize {
        self.replaying.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use observe::Registry;
    use types::StoreId;

    use super::*;

    #[test]
    fn a_store_serves_once_every_region_has_replayed_or_is_gone() {
        let metrics = Arc::new(StoreMetrics::new(&Registry::new(), StoreId(1)));
        let targets = BTreeMap::from([(RegionId(1), LogIndex(9)), (RegionId(2), LogIndex(9))]);
        let (status, logger) = (Status::new(targets, metrics), observe::discard_logger());
        status.applied(RegionId(1), LogIndex(8), &logger);
        status.removed(RegionId(2), &logger);
        assert_eq!((status.get(), status.replaying()), (StoreState::Starting, 1));
        status.applied(RegionId(1), LogIndex(9), &logger);
        assert_eq!(status.get(), StoreState::Serving);
    }
}
