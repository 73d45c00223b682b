//! Finds a disk that has gone back, by what the other stores remember of its log (H3).
//!
//! Each heartbeat tells how far the sender's log is on disk. That number never falls on a sound disk, also across
//! restarts. A store that opens a connection first tells the other one what it has last heard from it. The other store
//! then judges itself. So a late or repeated message can do no harm: only a living process gives a verdict, and only
//! on itself.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use types::{InstanceId, StoreId, Uptime};

use crate::promise::Life;
use crate::signal::LivenessHeartbeat;

/// What one store has last heard of another store's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The disk.
    pub instance: InstanceId,
    /// The process that has sent the heartbeat.
    pub life: Life,
    /// How far its log was on disk.
    pub synced_to: u64,
    /// The time since this process began to be heard, with no other process of its store in between.
    pub known_for: Duration,
}

/// Where this process has found its log, and what the other stores have told of theirs. All of it is in memory.
#[derive(Debug)]
pub struct Positions {
    instance: InstanceId,
    life: Life,
    opened_at: u64,
    started: Uptime,
    others: Mutex<BTreeMap<StoreId, Heard>>,
}

#[derive(Debug)]
struct Heard {
    life: Life,
    synced_to: u64,
    since: Uptime,
}

impl Positions {
    /// The state of a process that has found its log synced up to `opened_at`.
    pub fn new(instance: InstanceId, life: Life, opened_at: u64, now: Uptime) -> Self {
        Self { instance, life, opened_at, started: now, others: Mutex::default() }
    }

    /// How far the log was synced before this process wrote to it.
    pub fn opened_at(&self) -> u64 {
        self.opened_at
    }

    /// Takes a heartbeat. The process that was heard last counts, and not the highest number: that may be the number of
    /// a copy which has run beside the store for a moment. An earlier release tells zero.
    pub fn note(&self, from: StoreId, heartbeat: &LivenessHeartbeat, now: Uptime) {
        let &LivenessHeartbeat { life, synced_to, .. } = heartbeat;
        let mut others = self.others.lock();
        match others.get_mut(&from).filter(|heard| heard.life == life) {
            Some(heard) => heard.synced_to = heard.synced_to.max(synced_to),
            None => _ = others.insert(from, Heard { life, synced_to, since: now }),
        }
    }

    /// What to tell a store that is known with this disk.
    pub fn of(&self, store: StoreId, instance: InstanceId, now: Uptime) -> Option<Position> {
        let &Heard { life, synced_to, since } = self.others.lock().get(&store)?;
        Some(Position { instance, life, synced_to, known_for: now.since(since) })
    }

    /// Whether another store's memory proves that this disk has lost synced writes: an earlier process had come further
    /// than this one has begun. A process that was first heard after this one started is no earlier one, but a copy.
    pub fn has_gone_back(&self, told: &Position, now: Uptime) -> bool {
        let is_earlier = told.life != self.life && told.known_for >= now.since(self.started);
        told.instance == self.instance && is_earlier && told.synced_to > self.opened_at
    }
}
