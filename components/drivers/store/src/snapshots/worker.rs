//! The worker that builds snapshots and hashes regions, apart from the pollers.

use std::sync::Arc;

use apply::hash_region;
use crossbeam_channel::Receiver;
use lease::FileBooking;
use region::{BuildSnapshot, BuiltSnapshot, Completion};
use slog::{debug, info, warn};
use snapshot::{BuildError, BuildStep, Builder, Direction, SnapshotSource, SourceError, Transfer};

use super::space::NoSpace;
use super::{HashJob, Snapshots};
use crate::error::StoreError;
use crate::repair::keys_of;

/// Bytes that one step reads or writes, about.
const STEP_BYTES: usize = 1 << 20;

struct Building {
    request: BuildSnapshot,
    builder: Builder,
    transfer: Transfer,
    source: BuiltSnapshot,
    /// The estimated size of the files, and their booking. `None` for a snapshot without files.
    space: Option<(u64, FileBooking)>,
}

/// Builds one snapshot at a time, and hashes regions between two snapshots.
pub(crate) struct SnapshotWorker {
    snapshots: Arc<Snapshots>,
    building: Option<Building>,
}

impl SnapshotWorker {
    pub(crate) fn new(snapshots: &Arc<Snapshots>) -> Self {
        Self { snapshots: Arc::clone(snapshots), building: None }
    }

    /// The queue of snapshots to build, unless too many are in flight.
    pub(crate) fn builds(&self) -> Option<Receiver<BuildSnapshot>> {
        self.may_build().then(|| self.snapshots.outgoing.queue().clone())
    }

    /// The queue of regions to hash.
    pub(crate) fn hashes(&self) -> Receiver<HashJob> {
        self.snapshots.hashes.1.clone()
    }

    /// From now on discarded snapshots come to the returned queue, and the caller must drop them.
    pub(crate) fn take_discards(&self) -> Receiver<Box<dyn Send>> {
        self.snapshots.discards.take_over()
    }

    /// Whether anything is begun or could be.
    pub(crate) fn has_work(&self) -> bool {
        self.building.is_some()
            || self.may_build() && !self.snapshots.outgoing.queue().is_empty()
            || !self.snapshots.hashes.1.is_empty()
    }

    /// Whether a snapshot may be begun. Requests wait until one may: raft would ask again with the next heartbeat.
    fn may_build(&self) -> bool {
        let snapshots = &self.snapshots;
        snapshots.transfers.count(Direction::Outgoing) < snapshots.env.config.snapshots.limits.outgoing
    }

    /// One bounded step; hashing a region is one. False when there is nothing to do.
    pub(crate) fn step(&mut self) -> Result<bool, StoreError> {
        if let Some(building) = self.building.take() {
            self.build(building);
            return Ok(true);
        }
        if self.may_build()
            && let Ok(request) = self.snapshots.outgoing.queue().try_recv()
        {
            self.begin(request);
            return Ok(true);
        }
        let Ok(job) = self.snapshots.hashes.1.try_recv() else { return Ok(false) };
        self.hash(job)?;
        Ok(true)
    }

    /// Begins a snapshot, as of this moment.
    pub(crate) fn begin(&mut self, request: BuildSnapshot) {
        assert!(self.building.is_none(), "the worker builds one snapshot at a time");
        let snapshots = &self.snapshots;
        let env = &self.snapshots.env;
        if !snapshots.outgoing.is_wanted(&request) {
            return;
        }
        let now = env.clock.now();
        let begun = snapshots.transfers.begin(Direction::Outgoing, request.region, request.to.store_id, now);
        let transfer = match begun {
            Ok(transfer) => transfer,
            Err(refused) => return self.give_up(&request, &refused),
        };
        // Batches are whole, so any moment will do; what it holds is applied, hence durable in a quorum's logs.
        let source = match SnapshotSource::read(request.region, env.engines.state.snapshot()) {
            Ok(source) if source.index >= request.at_least => {
                SnapshotSource { needs_expiry: snapshots.expiry.switch.is_on(), ..source }
            }
            Ok(_) => return self.give_up(&request, &"not enough is applied yet"),
            Err(error) => {
                if let SourceError::Engine(error) = &error {
                    snapshots.repair.mark(None, error);
                }
                return self.give_up(&request, &error);
            }
        };
        // The records of the system region need no file on this disk (C1).
        let mut space = None;
        if !request.must_be_tiny && !source.region.is_system() {
            let bytes = env.engines.state.approximate_bytes(&source.region.range).unwrap_or(0);
            match snapshots.book(request.region, bytes) {
                Ok(booking) => space = Some((bytes, booking)),
                Err(cause @ NoSpace::Booked) => {
                    debug!(env.logger, "a snapshot waits"; "region_id" => request.region.0, "reason" => %cause);
                    return self.report_failure(&request);
                }
                Err(cause) => return self.give_up(&request, &cause),
            }
        }
        let (descriptor, range_changes) = (source.region.clone(), source.range_changes.clone());
        let built = BuiltSnapshot { descriptor, index: source.index, term: source.term, range_changes };
        let key = snapshots.numbers.key(Direction::Outgoing, request.region, source.index);
        let state = Arc::clone(&env.engines.state);
        let files = Arc::clone(&env.engines.files);
        let builder = Builder::new(state, files, key, source, env.config.snapshots.build);
        self.building = Some(Building { request, builder, transfer, source: built, space });
    }

    fn build(&mut self, mut building: Building) {
        if building.transfer.cancelled().is_some() || !self.snapshots.outgoing.is_wanted(&building.request) {
            return;
        }
        match building.builder.step(STEP_BYTES) {
            Ok(BuildStep::More) if building.request.must_be_tiny && building.builder.bytes_done() > 0 => {
                self.give_up(&building.request, &"the receiver's disk is full");
            }
            Ok(BuildStep::More) => {
                let check = |(bytes, _): &(u64, _)| self.snapshots.check_space(building.request.region, *bytes).err();
                if let Some(cause) = building.space.as_ref().and_then(check) {
                    return self.give_up(&building.request, &cause);
                }
                building.transfer.progress(building.builder.bytes_done());
                self.building = Some(building);
            }
            Ok(BuildStep::Built(snapshot)) => {
                let Building { request, transfer, source, space, .. } = building;
                // Before the booking ends: from now on the files count in the measured space.
                self.snapshots.disk.refresh();
                drop(space);
                transfer.count_bytes(snapshot.manifest().file_bytes());
                info!(self.snapshots.env.logger, "snapshot built"; "region_id" => request.region.0,
                    "to_peer" => request.to.id.0, "index" => source.index.0, "bytes" => snapshot.manifest().file_bytes());
                if self.snapshots.outgoing.built(&request, Some((Arc::new(snapshot), transfer))) {
                    self.tell(&request, Some(source));
                }
            }
            Err(error) => {
                if let BuildError::Engine(error) = &error {
                    self.snapshots.repair.mark_region(&building.source.descriptor, error);
                }
                self.give_up(&building.request, &error);
            }
        }
    }

    fn give_up(&self, request: &BuildSnapshot, reason: &dyn std::fmt::Display) {
        warn!(self.snapshots.env.logger, "no snapshot is built"; "region_id" => request.region.0,
            "to_peer" => request.to.id.0, "reason" => %reason);
        self.report_failure(request);
    }

    /// Tells raft, which asks again as long as its member needs a snapshot.
    fn report_failure(&self, request: &BuildSnapshot) {
        if self.snapshots.outgoing.built(request, None) {
            self.tell(request, None);
        }
    }

    fn tell(&self, request: &BuildSnapshot, built: Option<BuiltSnapshot>) {
        let built = Completion::SnapshotBuilt { to: request.to.id, built: built.map(Box::new) };
        self.snapshots.router.complete(request.region, request.generation, built);
    }

    /// Hashes a region, and tells its machine.
    pub(crate) fn hash(&self, job: HashJob) -> Result<(), StoreError> {
        let HashJob { generation, task } = job;
        let index = task.index;
        let hash = self.snapshots.repair.bear(keys_of(&task.descriptor), hash_region(&task))?;
        let completion = hash.map_or(Completion::HashFailed { index }, |hash| Completion::HashComputed { index, hash });
        self.snapshots.router.complete(task.descriptor.id, generation, completion);
        Ok(())
    }
}
