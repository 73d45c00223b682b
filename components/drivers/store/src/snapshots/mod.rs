//! The store's outgoing and incoming snapshots, and the hashes of regions. This module connects the machines of the
//! `snapshot` crate with the regions that need them. The lifecycle decides about an offered snapshot, and installs it.
//!
//! Invariants:
//! - A member has at most one outgoing snapshot at a time.
//! - In a store with threads, no poller deletes the files of a snapshot (`discards`).

mod discards;
mod incoming;
mod outgoing;
mod space;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};
use engine::HashTask;
use parking_lot::Mutex;
use region::{ApplySnapshot, DeclineSnapshot, SnapshotEffect};
use snapshot::{Direction, RateLimiter, Receptions, SnapshotNumbers, TransferStatus, Transfers};
use types::{Generation, RegionId};

use self::discards::Discards;
use self::incoming::Incoming;
use self::outgoing::Outgoing;
use crate::disk::DiskWatch;
use crate::env::Env;
use crate::expiry::Expiry;
use crate::peer::Router;
use crate::repair::Repair;

pub(crate) use self::worker::SnapshotWorker;

/// A region to hash, and the `RawNode` that asks.
pub(crate) struct HashJob {
    generation: Generation,
    task: HashTask,
}

/// All snapshots of a store.
pub(crate) struct Snapshots {
    env: Arc<Env>,
    router: Arc<Router>,
    repair: Arc<Repair>,
    expiry: Arc<Expiry>,
    disk: Arc<DiskWatch>,
    transfers: Transfers,
    numbers: SnapshotNumbers,
    outgoing: Outgoing,
    incoming: Incoming,
    discards: Discards,
    /// The regions whose snapshots do not fit the disk, each with the size of parts that would.
    oversized: Mutex<BTreeMap<RegionId, u64>>,
    /// Bounded by the number of regions, because each `RawNode` asks for one hash at a time.
    hashes: (Sender<HashJob>, Receiver<HashJob>),
}

impl Snapshots {
    /// The numbers of new snapshots begin at `next`.
    pub(crate) fn new(
        env: &Arc<Env>,
        router: &Arc<Router>,
        repair: &Arc<Repair>,
        expiry: &Arc<Expiry>,
        disk: &Arc<DiskWatch>,
        next: u64,
    ) -> Self {
        let config = env.config.snapshots;
        let transfers = disk.transfers.clone();
        let numbers = SnapshotNumbers::new(next);
        let limiter = || RateLimiter::new(config.bytes_per_second);
        let state = Arc::clone(&env.engines.state);
        let files = Arc::clone(&env.engines.files);
        let receptions = Receptions::new(state, files, numbers.clone(), transfers.clone(), limiter(), config.receive);
        Self {
            env: Arc::clone(env),
            router: Arc::clone(router),
            repair: Arc::clone(repair),
            expiry: Arc::clone(expiry),
            disk: Arc::clone(disk),
            transfers,
            numbers,
            outgoing: Outgoing::new(limiter()),
            incoming: Incoming::new(receptions),
            discards: Discards::default(),
            oversized: Mutex::default(),
            hashes: unbounded(),
        }
    }

    /// Carries out an effect on snapshots. Returns the snapshot to install, if the peer's machine has ended for one.
    pub(crate) fn carry_out(self: &Arc<Self>, effect: SnapshotEffect) -> Option<Box<ApplySnapshot>> {
        match effect {
            SnapshotEffect::Build(build) => self.request_build(build),
            SnapshotEffect::Send(send) => self.send(*send),
            SnapshotEffect::Cancel(cancel) => self.cancel(cancel),
            SnapshotEffect::Decline(DeclineSnapshot { region, from, index }) => self.decline(region, from.id, index),
            SnapshotEffect::Apply(apply) => return Some(apply),
        }
        None
    }

    /// Lets the worker hash a region, so that its replicas can be compared.
    pub(crate) fn request_hash(&self, generation: Generation, task: HashTask) {
        self.hashes.0.send(HashJob { generation, task }).expect("the queue's other end lives as long as this one");
    }

    /// The snapshots in flight, in the order in which they began.
    pub(crate) fn list(&self) -> Vec<TransferStatus> {
        self.transfers.list()
    }

    /// Adds up some bytes of the snapshots in one direction.
    fn bytes_in_flight(&self, direction: Direction, bytes: impl Fn(&TransferStatus) -> u64) -> u64 {
        self.list().iter().filter(|transfer| transfer.direction == direction).map(bytes).sum()
    }
}
