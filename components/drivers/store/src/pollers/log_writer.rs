//! Writes to the log engine: by the poller itself, or by separate threads that join the rounds of several pollers.

use std::sync::Arc;
use std::time::Duration;

use engine::{Durability, LogBatch, LogOp};
use observe::metrics::store::Queue;
use region::{Answer, Completion, Input, Persist};
use slog::warn;
use types::{Generation, ReadyNumber, RegionId, planted};

use super::round_queue::{Entrance, RaftRound, RoundQueue};
use crate::disk::DiskWatch;
use crate::env::{Env, catch};
use crate::error::StoreError;
use crate::lifecycle::Lifecycle;
use crate::liveness::{Liveness, Watched};
use crate::parts::{StoreParts, Supervisor};
use crate::peer::Router;

/// A write of the log engine that takes longer is worth a line in the log: heartbeats wait behind it.
const SLOW_WRITE: Duration = Duration::from_millis(200);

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
    /// The way to the [`RoundWriter`]s. Without them the poller writes by itself, with the fewest hops between threads.
    queue: Option<Arc<Entrance>>,
}

impl LogWriter {
    /// The writer for all raft pollers of a store, and its other ends if the settings ask for separate threads.
    pub(crate) fn new(parts: &StoreParts) -> (Self, Vec<RoundWriter>) {
        let StoreParts { env, router, liveness, disk, lifecycle, supervisor, .. } = parts.clone();
        let inline = Self { env, liveness, disk, lifecycle, queue: None };
        let Env { config, metrics, .. } = &*parts.env;
        let count = config.log_writers();
        if count == 0 {
            return (inline, Vec::new());
        }
        let gauge = metrics.queue_length[Queue::LogWriter].clone();
        let queue = RoundQueue::new(count, config.region.capacities.writer_backlog, gauge);
        let writer = |_| RoundWriter {
            inline: inline.clone(),
            router: Arc::clone(&router),
            supervisor: Arc::clone(&supervisor),
            queue: Arc::clone(&queue),
            taken: None,
            watched: inline.liveness.watch_raft(),
        };
        let writers = (0..count).map(writer).collect();
        (Self { queue: Some(Arc::new(Entrance(queue))), ..inline }, writers)
    }

    /// Whether the poller itself waits for the fsync.
    pub(super) fn is_inline(&self) -> bool {
        self.queue.is_none()
    }

    /// Gives a round to the writers' threads, which tell the regions later. Without such threads the round stays with
    /// the caller.
    pub(super) fn hand_over(&self, round: &mut RaftRound) {
        if let Some(queue) = self.queue.as_ref().filter(|_| !round.is_empty()) {
            queue.push(std::mem::take(round));
        }
    }

    /// Writes one batch with one fsync for all regions of the round, ordered by region as in the log engine's index.
    /// Then the children of the round's splits start. Also returns how long the write took.
    pub(super) fn write_synced(&self, round: RaftRound) -> Result<(Vec<Written>, Duration), StoreError> {
        let RaftRound { mut persists, charge, splits, split_answers } = round;
        // A stable sort: the writes of one region keep their order (D1).
        persists.sort_by_cached_key(|persist| persist.region);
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
        Ok((written, took))
    }
}

/// Joins rounds that wait into one write. A store may have several (D19).
pub(crate) struct RoundWriter {
    inline: LogWriter,
    router: Arc<Router>,
    supervisor: Arc<Supervisor>,
    queue: Arc<RoundQueue>,
    /// What is being written.
    taken: Option<RaftRound>,
    watched: Watched,
}

impl RoundWriter {
    /// Writes rounds until every poller is gone, waiting where there is none.
    pub(crate) fn run(mut self) {
        while let Some(round) = self.queue.next() {
            self.begin(round);
            self.write();
        }
    }

    /// Whether rounds wait that an idle writer may take.
    pub(crate) fn has_work(&self) -> bool {
        self.queue.has_work()
    }

    /// Takes rounds without waiting, unless the writer has some. False when there is nothing to write.
    pub(crate) fn take(&mut self) -> bool {
        if self.taken.is_none() {
            self.queue.try_next().into_iter().for_each(|round| self.begin(round));
        }
        self.taken.is_some()
    }

    fn begin(&mut self, round: RaftRound) {
        self.watched.set_busy(true);
        self.taken = Some(round);
    }

    /// Writes what was taken, and tells the regions.
    pub(crate) fn write(&mut self) {
        let Some(round) = self.taken.take() else { return };
        let written = if self.inline.env.status.is_running() {
            self.supervisor.check(catch(|| self.inline.write_synced(round)), RegionId(0))
        } else {
            None
        };
        // Before the completions: another writer can begin the next batch meanwhile.
        self.queue.finish();
        // After the sync: a region sends its votes and acknowledgements when it gets the completion (D1).
        let completion = |Written { region, generation, ready }| {
            (region.0, Input::Completed(generation, Completion::Persisted { ready }).into())
        };
        self.router.raft().force_send_all(written.into_iter().flat_map(|(written, _)| written).map(completion));
        self.watched.set_busy(false);
    }
}
