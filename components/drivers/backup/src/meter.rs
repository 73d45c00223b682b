//! Counts the work, tells the progress, and keeps the rate.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use types::{Instant, Timestamp};

use crate::cluster::Regions;
use crate::error::{BackupError, Result};

/// The lowest rate in bytes a second. A slower backup would ask a store too seldom to keep its snapshot (K1).
pub const MIN_RATE: u64 = 1 << 20;

/// A part of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The cluster's data go to files.
    Reading,
    /// The files of a backup are checked.
    Verifying,
    /// Pairs go into the cluster.
    Writing,
    /// The cluster is read back, and compared with the backup.
    Comparing,
    /// The reading waits for a running transaction, which has this start timestamp. The other figures are those of the
    /// reading.
    Waiting(Timestamp),
    /// The backup finishes an interrupted one. This is told once, before the reading.
    Resuming {
        /// When the first run began, in milliseconds since the Unix epoch.
        began_ms: u64,
    },
}

/// How far a stage has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The stage.
    pub stage: Stage,
    /// The bytes of keys and values so far.
    pub bytes: u64,
    /// The finished share of `total`: regions while reading, and bytes in the other stages.
    pub done: u64,
    /// All work of the stage; zero if that is unknown.
    pub total: u64,
}

/// Gets the progress, often. It must not block.
pub type OnProgress = Arc<dyn Fn(Progress) + Send + Sync>;

/// The progress of one stage.
pub(crate) struct Meter {
    progress: Mutex<Progress>,
    listener: Option<OnProgress>,
}

impl Meter {
    pub(crate) fn begin(stage: Stage, total: u64, listener: Option<&OnProgress>) -> Self {
        let meter =
            Self { progress: Mutex::new(Progress { stage, bytes: 0, done: 0, total }), listener: listener.cloned() };
        meter.add(0, 0);
        meter
    }

    pub(crate) fn add(&self, bytes: u64, done: u64) {
        let mut progress = self.progress.lock();
        progress.bytes += bytes;
        progress.done += done;
        self.listener.iter().for_each(|listener| listener(*progress));
    }

    pub(crate) fn wait_for(&self, transaction: Timestamp) {
        let progress = self.progress.lock();
        self.listener
            .iter()
            .for_each(|listener| listener(Progress { stage: Stage::Waiting(transaction), ..*progress }));
    }
}

/// Spreads bytes evenly over time.
pub(crate) struct Pace<'a> {
    clock: &'a dyn Regions,
    rate: Option<u64>,
    /// All earlier bytes are paid for at this moment.
    free_at: Mutex<Instant>,
}

impl<'a> Pace<'a> {
    pub(crate) fn new(clock: &'a dyn Regions, rate: Option<u64>) -> Result<Self> {
        if let Some(rate) = rate.filter(|rate| *rate < MIN_RATE) {
            return Err(BackupError::Usage(format!("a rate of {rate} bytes a second is too low: give 1 MiB or more")));
        }
        Ok(Self { clock, rate, free_at: Mutex::new(clock.now()) })
    }

    /// Waits until the earlier bytes are paid for. A pause saves nothing up, so no burst follows it.
    pub(crate) async fn pass(&self, bytes: u64) {
        let Some(rate) = self.rate else { return };
        let wait = {
            let now = self.clock.now();
            let mut free_at = self.free_at.lock();
            let start = now.max(*free_at);
            *free_at = start + Duration::from_secs_f64(bytes as f64 / rate as f64);
            start.since(now)
        };
        if !wait.is_zero() {
            self.clock.sleep(wait).await;
        }
    }
}
