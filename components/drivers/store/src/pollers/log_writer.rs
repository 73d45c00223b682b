//! Writes to the log engine: by the poller itself, or by a separate thread that merges the rounds of several pollers.

use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use engine::{Durability, LogBatch, LogOp};
use region::{Answer, Completion, Persist};
use slog::warn;
use types::{Generation, ReadyNumber, RegionId, planted};

use crate::disk::DiskWatch;
use crate::env::{Env, catch};
use crate::error::StoreError;
use crate::lifecycle::{Lifecycle, PendingSplit};
use crate::liveness::{Liveness, Watched};
use crate::parts::{StoreParts, Supervisor};
use crate::peer::{Charge, Router};

/// A write of the log engine that takes longer is worth a line in the log: heartbeats wait behind it.
const SLOW_WRITE: Duration = Duration::from_millis(200);

/// The writes of a raft poller's round, and what follows after them.
#[derive(Default)]
pub(super) struct RaftRound {
    /// In ready order for each region.
    pub(super) persists: Vec<Persist>,
    /// For their entries.
    pub(super) charge: Charge,
    /// Splits whose children start after the write (D7).
    pub(super) splits: Vec<PendingSplit>,
    /// For the clients that wait for these splits.
    pub(super) split_answers: Vec<Answer>,
}

impl RaftRound {
    pub(super) fn is_empty(&self) -> bool {
        self.persists.is_empty() && self.splits.is_empty()
    }

    /// Adds a later round's writes after its own.
    fn extend(&mut self, later: Self) {
        self.persists.extend(later.persists);
        self.charge.join(later.charge);
        self.splits.extend(later.splits);
        self.split_answers.extend(later.split_answers);
    }
}

/// A region's `Persist` that is durable now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) region: RegionId,
    pub(super) generation: Generation,
    pub(super) ready: ReadyNumber,
}

/// How a raft poller has its rounds written.
#[derive(Clone)]
pub(crate) struct LogWriter {
    env: Arc<Env>,
    liveness: Arc<Liveness>,
    disk: Arc<DiskWatch>,
    lifecycle: Arc<Lifecycle>,
    /// The way to the [`RoundWriter`]. Without one the poller writes by itself, with the fewest hops between threads.
    queue: Option<Sender<RaftRound>>,
}

impl LogWriter {
    /// The writer for all raft pollers of a store, and its other end if the settings ask for a separate thread.
    pub(crate) fn new(parts: &StoreParts) -> (Self, Option<RoundWriter>) {
        let StoreParts { env, router, liveness, disk, lifecycle, supervisor, .. } = parts.clone();
        let inline = Self { env, liveness, disk, lifecycle, queue: None };
        if !inline.env.config.log_writer_thread {
            return (inline, None);
        }
        let (sender, queue) = bounded(inline.env.config.region.capacities.queued_rounds);
        let queued = Self { queue: Some(sender), ..inline.clone() };
        let watched = inline.liveness.watch_raft();
        (queued, Some(RoundWriter { inline, router, supervisor, queue, taken: RaftRound::default(), watched }))
    }

    /// Whether the poller itself waits for the fsync.
    pub(super) fn is_inline(&self) -> bool {
        self.queue.is_none()
    }

    /// Writes a round. Returns what is durable now; a thread tells the regions later.
    pub(super) fn write(&self, round: RaftRound) -> Result<Vec<Written>, StoreError> {
        let Some(queue) = &self.queue else { return self.write_synced(round) };
        // The other end is gone only after the store has failed or stopped. Then the round is no longer needed.
        let _ = queue.send(round);
        Ok(Vec::new())
    }

    /// Writes one batch with one fsync for all regions of the round, ordered by region as in the log engine's index. Then
    /// the children of the round's splits start.
    fn write_synced(&self, round: RaftRound) -> Result<Vec<Written>, StoreError> {
        let RaftRound { mut persists, charge, splits, split_answers } = round;
        // A stable sort: the writes of one region keep their order (D1).
        persists.sort_by_key(|persist| persist.region);
        let mut batch = LogBatch { ops: Vec::with_capacity(persists.len()) };
        let mut written: Vec<Written> = Vec::with_capacity(persists.len());
        let mut bytes = 0;
        for Persist { region, peer, generation, ready, entries, hard_state } in persists {
            let earlier = written.last().filter(|last| (last.region, last.generation) == (region, generation));
            assert!(earlier.is_none_or(|earlier| earlier.ready <= ready), "region {region} writes out of order (D1)");
            bytes += entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
            batch.ops.push(LogOp::Append { region, peer, entries, hard_state });
            written.push(Written { region, generation, ready });
        }
        for split in &splits {
            batch.ops.extend(split.log_ops(&self.lifecycle));
        }
        let Env { engines, clock, metrics, logger, .. } = &*self.env;
        let started = clock.now();
        let durability = Durability::Synced;
        planted!("answer-before-fsync", durability = Durability::Buffered);
        engines.log.write(batch, durability)?;
        drop(charge);
        let took = clock.now().since(started);
        metrics.log_write_duration.observe(took.as_secs_f64());
        self.liveness.note_log_write(took);
        if took > SLOW_WRITE {
            warn!(logger, "the log engine stalled";
                "took_ms" => took.as_millis() as u64, "regions" => written.len(), "bytes" => bytes);
        }
        self.disk.wrote(bytes);
        metrics.log_write_regions.observe(written.len() as f64);
        metrics.log_write_bytes.inc_by(bytes);
        // After the sync: L must have the children's records before they can write or vote (D7).
        for split in splits {
            split.start_children(&self.lifecycle)?;
        }
        // After the children have started: the client may send requests for them at once.
        split_answers.into_iter().for_each(Answer::deliver);
        Ok(written)
    }
}

/// Merges the rounds that wait into one write. Rounds of one region are in the queue in ready order, because one poller at a time
/// holds a region (D1).
pub(crate) struct RoundWriter {
    inline: LogWriter,
    router: Arc<Router>,
    supervisor: Arc<Supervisor>,
    queue: Receiver<RaftRound>,
    /// What is being written.
    taken: RaftRound,
    watched: Watched,
}

impl RoundWriter {
    /// Writes rounds until every poller is gone, waiting where there is none.
    pub(crate) fn run(mut self) {
        while let Ok(round) = self.queue.recv() {
            self.taken = round;
            self.take();
            self.write();
        }
    }

    /// How many rounds wait.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Whether a further round may wait.
    pub(crate) fn has_capacity(&self) -> bool {
        !self.queue.is_full()
    }

    /// Takes the rounds that wait now. False when there is nothing to write.
    pub(crate) fn take(&mut self) -> bool {
        for round in self.queue.try_iter().take(self.inline.env.config.region.capacities.queued_rounds) {
            self.taken.extend(round);
        }
        self.watched.set_busy(!self.taken.is_empty());
        !self.taken.is_empty()
    }

    /// Writes what was taken, and tells the regions.
    pub(crate) fn write(&mut self) {
        let round = std::mem::take(&mut self.taken);
        if round.is_empty() || !self.inline.env.status.is_running() {
            return;
        }
        if let Some(written) = self.supervisor.check(catch(|| self.inline.write_synced(round)), RegionId(0)) {
            // After the sync: a region sends its votes and acknowledgements when it gets the completion (D1).
            runtime::wakes::together(|| {
                for Written { region, generation, ready } in written {
                    self.router.complete(region, generation, Completion::Persisted { ready });
                }
            });
        }
        self.watched.set_busy(false);
    }
}
