//! Upkeep: forces flushes, and deletes the log entries that the flush watermark has passed (D3, D5). A flush also ends
//! the bookings of the writes that it has made durable, so a write that waits for room forces one (D18).

use std::sync::Arc;
use std::time::Duration;

use apply::Truncation;
use engine::{Durability, LogBatch, LogOp};
use observe::metrics::store::Queue;
use slog::{debug, info};
use types::{Instant, planted};

use crate::disk::{DiskWatch, UnflushedLog, Watermark, flush_fence};
use crate::env::Env;
use crate::error::StoreError;
use crate::lifecycle::Lifecycle;
use crate::parts::StoreParts;
use crate::peer::Router;
use crate::reads::Reads;
use crate::regions::Regions;
use crate::snapshots::Snapshots;

/// While the disk is full, a flush is forced at this age of the oldest unflushed round. A delete frees no space before
/// it is flushed, and neither does its log.
const MAX_AGE_ON_FULL_DISK: Duration = Duration::from_secs(5);

/// The periodic work on the engines and the gauges.
pub(crate) struct Upkeep {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    disk: Arc<DiskWatch>,
    watermark: Arc<Watermark>,
    snapshots: Arc<Snapshots>,
    reads: Arc<Reads>,
    lifecycle: Arc<Lifecycle>,
    unflushed: UnflushedLog,
}

impl Upkeep {
    pub(crate) fn new(parts: &StoreParts) -> Self {
        let StoreParts { env, regions, router, disk, watermark, snapshots, reads, lifecycle, .. } = parts.clone();
        Self { env, regions, router, disk, watermark, snapshots, reads, lifecycle, unflushed: UnflushedLog::default() }
    }

    /// One pass: forces a flush when too much is behind the watermark, then deletes what it has passed.
    pub(crate) fn run(&mut self) -> Result<(), StoreError> {
        let now = self.env.clock.now();
        self.count_queues();
        // In this order: a write that is booked by now is either among the unwritten bytes, or in the engines.
        let booked = self.disk.accounts().open_bytes();
        let unwritten = self.router.unwritten_bytes();
        self.disk.begin_pass();
        self.disk.share_log();
        let is_short = self.disk.status().is_full;
        self.env.engines.log.set_low_on_space(is_short);
        self.env.engines.state.set_low_on_space(is_short);
        self.env.engines.state.adapt();
        self.disk.garbage.note(self.env.engines.state.blob_garbage(), now);
        self.snapshots.expire(now);
        self.reads.expire_exports(now);
        let unflushed = self.flush_if_due(now)?;
        self.delete_passed(now)?;
        self.env.engines.log.tidy()?;
        planted!("booking-ends-at-apply", unflushed = 0);
        self.disk.accounts().end_bookings(booked.saturating_sub(unflushed + unwritten));
        Ok(())
    }

    /// Makes everything that is applied durable, and deletes what it allows to be deleted.
    pub(crate) fn flush_and_clean(&mut self) -> Result<(), StoreError> {
        let now = self.env.clock.now();
        self.flush()?;
        self.delete_passed(now)
    }

    /// Returns the bytes of the log that are still behind the watermark.
    fn flush_if_due(&mut self, now: Instant) -> Result<u64, StoreError> {
        let (rounds, since) = self.watermark.lag();
        let age = since.map(|since| now.since(since));
        let max_bytes = self.env.config.max_unflushed_log_bytes;
        let log_end = self.env.engines.log.statistics().bytes_written;
        let log_bytes = self.unflushed.measure(&self.watermark, log_end, max_bytes);
        let metrics = &self.env.metrics;
        metrics.flush_lag_rounds.set(rounds as i64);
        metrics.flush_lag_bytes.set(if rounds > 0 { log_bytes as i64 } else { 0 });
        metrics.flush_lag.set(age.unwrap_or_default().as_secs_f64());
        let max_age = self.env.config.max_unflushed_age;
        let max_age = if self.disk.status().is_full { max_age.min(MAX_AGE_ON_FULL_DISK) } else { max_age };
        let is_pressed = self.disk.accounts().take_pressure() && !planted!("booking-ends-at-apply");
        if rounds == 0 {
            return Ok(0);
        }
        if !is_pressed && log_bytes <= max_bytes && age.is_none_or(|age| age <= max_age) {
            return Ok(log_bytes);
        }
        self.flush()?;
        // Before the bookings end: from now on the new tables count in the measured space.
        self.disk.refresh();
        Ok(0)
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        // Before the flush: the flush fence waits only for rounds that are written by now (D4).
        let written = self.watermark.written();
        let log_bytes = self.env.engines.log.statistics().bytes_written;
        let started = self.env.clock.now();
        fail_point!("upkeep-begun");
        flush_fence(&*self.env.engines.state, &written)?;
        fail_point!("upkeep-flushed");
        self.unflushed = UnflushedLog::from_place(log_bytes);
        self.env.metrics.forced_flushes.inc();
        let took = self.env.clock.now().since(started);
        info!(self.env.logger, "state engine flushed"; "took_ms" => took.as_millis() as u64);
        Ok(())
    }

    fn delete_passed(&mut self, now: Instant) -> Result<(), StoreError> {
        let mut batch = LogBatch::default();
        for (writer, written) in self.watermark.written() {
            if planted!("log-deleted-early") {
                batch.ops.extend(self.watermark.advance(writer, written, now).into_iter().map(delete));
                continue;
            }
            let durable = self.env.engines.state.persisted_round(writer)?;
            batch.ops.extend(self.watermark.advance(writer, durable, now).into_iter().map(delete));
        }
        if !batch.is_empty() {
            debug!(self.env.logger, "raft logs compacted"; "regions" => batch.ops.len());
            // Before the write: the count needs the old first index of each log.
            self.count_compactions(&batch)?;
            // Losing a deletion costs nothing: a restart computes it again from the truncated indexes.
            self.env.engines.log.write(batch, Durability::Buffered)?;
            fail_point!("upkeep-logs-deleted");
        }
        Ok(())
    }

    /// What waits in the store's queues at this moment.
    fn count_queues(&self) {
        let queued = &self.env.metrics.queue_length;
        queued[Queue::RaftMailbox].set(self.router.raft().queued_messages() as i64);
        queued[Queue::ApplyMailbox].set(self.router.apply().queued_messages() as i64);
        queued[Queue::Read].set(self.env.metrics.read_index_pending.get());
        queued[Queue::CleanUp].set(self.watermark.deferred() as i64);
        queued[Queue::Lifecycle].set(self.lifecycle.waiting() as i64);
        self.env.metrics.regions.set(self.regions.table().len() as i64);
    }

    fn count_compactions(&self, batch: &LogBatch) -> Result<(), StoreError> {
        let metrics = &self.env.metrics;
        metrics.log_compactions.inc_by(batch.ops.len() as u64);
        for op in &batch.ops {
            if let LogOp::DeleteTo { region, end, .. } = op
                && let Some((first, _)) = self.env.engines.log.region(*region)?.and_then(|log| log.bounds)
            {
                metrics.log_compacted_entries.inc_by(end.0.saturating_sub(first.0));
            }
        }
        Ok(())
    }
}

fn delete(truncation: Truncation) -> LogOp {
    LogOp::DeleteTo { region: truncation.region, peer: truncation.peer, end: truncation.truncated.next() }
}
