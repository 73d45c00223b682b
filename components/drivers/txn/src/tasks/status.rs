//! The status of garbage collection at one store: the safe points, and the last error of each background task.
//!
//! A *resolve-locks pass* (`walk` in the code) resolves the cluster's old locks, and then advances the GC safe point. A
//! *GC pass* deletes the old versions of one region.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use slog::{Logger, info, warn};
use types::{Instant, Timestamp};

/// The safe points of a cluster. Both only advance, and `gc` never passes `txn`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SafePoints {
    /// Versions that were overwritten at or before this timestamp may be gone.
    pub gc: Timestamp,
    /// Reads below this timestamp are refused, and so are new locks at or below it.
    pub txn: Timestamp,
}

/// What a store knows of the collection of old versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GcStatus {
    /// The safe points that the store has learned.
    pub safe_points: SafePoints,
    /// The age of the GC safe point; `None` before the cluster's first resolve-locks pass.
    pub age: Option<Duration>,
    /// How long ago a resolve-locks pass of this store last advanced the GC safe point; `None` if none has.
    pub last_walk: Option<Duration>,
    /// A sentence that says why old versions stay; `None` if this store sees no reason.
    pub trouble: Option<String>,
}

/// The tasks that can fail. A failure of an earlier one in this list causes those of the later ones, so the status
/// shows the first error.
#[derive(Clone, Copy)]
pub enum Task {
    /// The task that fetches the safe points.
    Poll,
    ResolveLocks,
    Gc,
}

/// The state that the tasks write, and that the store's status reads.
pub struct Reports {
    pub logger: Logger,
    pub last_walk: Mutex<Option<Instant>>,
    /// Whether a service GC safe point has kept the last resolve-locks pass below its target.
    pub is_held_back: AtomicBool,
    last_errors: Mutex<[Option<String>; 3]>,
}

impl Reports {
    pub fn new(logger: Logger) -> Self {
        Self {
            logger,
            last_walk: Mutex::default(),
            is_held_back: AtomicBool::new(false),
            last_errors: Mutex::default(),
        }
    }

    /// Notes how a task's last round went. The log gets only the beginning and the end of a series of errors.
    pub fn report(&self, task: Task, error: Option<String>) {
        let before = std::mem::replace(&mut self.last_errors.lock()[task as usize], error.clone());
        match (before, error) {
            (None, Some(reason)) => warn!(self.logger, "old versions are not collected"; "reason" => reason),
            (Some(reason), None) => info!(self.logger, "the collection of old versions goes on"; "after" => reason),
            _ => {}
        }
    }

    pub fn last_error_of(&self, task: Task) -> Option<String> {
        self.last_errors.lock()[task as usize].clone()
    }

    pub fn last_error(&self) -> Option<String> {
        self.last_errors.lock().iter().flatten().next().cloned()
    }
}
