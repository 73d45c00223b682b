//! Deletes the old MVCC versions in the regions that the store leads (T20). A *GC pass* reads one region, and deletes
//! what the GC safe point allows. The ledger (`ledger.rs`) says which regions need a pass.
//!
//! The keys of the etcd port keep their versions back to the *history point*, which follows etcd's compaction, and may
//! lie below the GC safe point. The versions that only this point keeps are the *history*. This task also bounds their
//! size and their age.

use std::sync::Arc;
use std::time::Duration;

use layer::Led;
use mvcc::Mvcc;
use mvcc::history::HistorySize;
use proto::txn::RegionGcRequest;
use slog::info;
use types::{KeyRange, Timestamp, successor};

use super::config::GcConfig;
use super::ledger::Ledger;
use super::status::{Reports, Task};
use crate::cluster::{ClusterSession, UndeterminedFlag};
use crate::error::Error;

/// The store's regions are listed in pages of this size, with `PAGE_PAUSE` between two pages.
const PAGE_REGIONS: usize = 1024;
const PAGE_PAUSE: Duration = Duration::from_millis(1);
/// How fast a GC pass reads, in bytes per second, while it expects or finds much garbage.
const FAST_RATE: f64 = (64 << 20) as f64;
/// How fast any other GC pass reads, in bytes per second. The rate rises in proportion if `gc.life-time` is shorter
/// than its default.
const SLOW_RATE: f64 = (4 << 20) as f64;
/// A GC pass has found much garbage if it deletes more than one key for this number of bytes that it reads.
const BYTES_PER_DELETE: u64 = 4 << 10;
/// On a nearly full disk, the history is kept only if the free space is at least this multiple of `etcd.history-bytes`.
const HISTORY_SHARE: u64 = 8;

pub async fn run(cluster: ClusterSession, mvcc: Mvcc, config: GcConfig, reports: Arc<Reports>) {
    let host = cluster.host();
    let mut ledger = Ledger::new(config.lives(1));
    let haste = GcConfig::default().lives(1).div_duration_f64(config.lives(1));
    let slow_rate = (SLOW_RATE * haste).clamp(SLOW_RATE, FAST_RATE);
    let mut next_round = host.now() + config.look_period();
    loop {
        host.executor().sleep_until(next_round).await;
        let regions = led(&cluster).await;
        let now = cluster.timestamp().await;
        next_round = host.now() + config.look_period();
        let Ok(now) = now else { continue };
        ledger.note(regions, now);
        let points = mvcc.safe_points();
        ledger.free_history(points.oldest_kept());
        for due in ledger.due(now, points, |region| host.space(region), |region| host.scarce_part(region)) {
            let rate = if due.is_urgent { FAST_RATE } else { slow_rate };
            let mut deleted_keys = 0;
            let result = gc(&cluster, &due.range, points.gc, rate, &mut deleted_keys).await;
            ledger.note_gc(&due, deleted_keys, result);
            // A long list of slow GC passes must not keep an urgent one waiting.
            if host.now() >= next_round {
                break;
            }
        }
        reports.report(Task::Gc, ledger.last_error(now));
        let history = ledger.history(now);
        if bound_history(&cluster, &mvcc, &history, config.history_bytes, &reports).await {
            // The cut has made garbage, and a short disk needs that space now.
            next_round = host.now();
        } else if let Some(age) = config.history_time {
            expire_history(&cluster, &history, now.minus(age).min(points.gc)).await;
        }
    }
}

/// Advances the history point if the history is larger than `max_bytes`, or if the disk is nearly full (E15). In the
/// first case half of `max_bytes` stays, so that such cuts are rare. If the request fails, the task's next round
/// repeats it. Returns whether the store knows a later history point afterwards.
async fn bound_history(
    cluster: &ClusterSession,
    mvcc: &Mvcc,
    history: &HistorySize,
    max_bytes: u64,
    reports: &Reports,
) -> bool {
    let bytes = history.bytes();
    mvcc.metrics().history_bytes.set(bytes as i64);
    let points = mvcc.safe_points();
    // The check of the disk does not depend on the history's size. So it also works at a store that leads no region,
    // and knows no size.
    let lacks_space = cluster.host().scarce_bytes().is_some_and(|free| free / HISTORY_SHARE < max_bytes);
    let (point, reason) = if lacks_space {
        (Some(points.gc), "the disk is nearly full")
    } else if bytes > max_bytes {
        (history.point_for(max_bytes / 2), "it is above etcd.history-bytes")
    } else {
        return false;
    };
    let Some(point) = point.filter(|point| *point > points.oldest_kept()) else { return false };
    if cluster.oracle().advance_history(point).await.is_err() {
        return false;
    }
    mvcc.metrics().history_cuts.inc();
    info!(reports.logger, "the history of the etcd port is cut"; "reason" => reason, "oldest" => point.get());
    if let Ok(later) = cluster.safe_points().await {
        mvcc.learn(later);
    }
    mvcc.safe_points().oldest_kept() > points.oldest_kept()
}

/// Advances the history point to `point`, if that frees some of the history (E15).
async fn expire_history(cluster: &ClusterSession, history: &HistorySize, point: Timestamp) {
    if history.parts().next().is_some_and(|oldest| oldest.until_ts <= point.get()) {
        let _the_next_round_repeats_it = cluster.oracle().advance_history(point).await;
    }
}

/// Returns all regions that the store leads.
async fn led(cluster: &ClusterSession) -> Vec<Led> {
    let mut regions: Vec<Led> = Vec::new();
    loop {
        let from = regions.last().map(|last| successor(&last.region.range.start)).unwrap_or_default();
        let page = cluster.host().led(&from, PAGE_REGIONS);
        let is_last = page.len() < PAGE_REGIONS;
        regions.extend(page);
        if is_last {
            return regions;
        }
        cluster.host().sleep(PAGE_PAUSE).await;
    }
}

/// Runs GC on a range of stored keys (keys in the MVCC encoding) at full speed, up to the newest safe point that each
/// leader knows.
pub async fn gc_now(cluster: &ClusterSession, range: &KeyRange) -> Result<(), Error> {
    gc(cluster, range, Timestamp::ZERO, FAST_RATE, &mut 0).await.map(drop)
}

/// Like `gc_now`, but repeats the pass while a leader knows only a safe point below `safe_point`. After the timeout
/// `timeout`, the safe point that the leader knows is enough.
pub async fn gc_at(
    cluster: &ClusterSession,
    range: &KeyRange,
    safe_point: Timestamp,
    timeout: Duration,
) -> Result<(), Error> {
    const TRIES: u32 = 20;
    for _ in 0..TRIES {
        let history = gc(cluster, range, safe_point, FAST_RATE, &mut 0).await?;
        if history.is_some() {
            return Ok(());
        }
        cluster.host().sleep(timeout / TRIES).await;
    }
    gc_now(cluster, range).await
}

/// Runs GC on a range of stored keys, even across a split or a change of leader. Returns the size of the history that
/// stays, or `None` if a leader knows only a safe point below `safe_point`.
async fn gc(
    cluster: &ClusterSession,
    range: &KeyRange,
    safe_point: Timestamp,
    rate: f64,
    deleted_keys: &mut u64,
) -> Result<Option<HistorySize>, Error> {
    let mut history = HistorySize::default();
    let undetermined = UndeterminedFlag::default();
    let mut row = range.start.clone();
    loop {
        let (region, response) =
            cluster.call_stored(row.clone(), &undetermined, RegionGcRequest { start_row: row }).await?;
        *deleted_keys += response.deleted_keys;
        if response.safe_point < safe_point.get() {
            return Ok(None);
        }
        let kept_bytes: u64 = response.history.iter().map(|part| part.bytes).sum();
        let has_much = response.deleted_keys * BYTES_PER_DELETE + 2 * kept_bytes > response.read_bytes;
        let rate = if has_much { FAST_RATE } else { rate };
        history.add(response.history);
        cluster.host().sleep(Duration::from_secs_f64(response.read_bytes as f64 / rate)).await;
        row = response.next_row.unwrap_or_else(|| region.range.end.clone());
        if row.is_empty() || !range.is_below_end(&row) {
            return Ok(Some(history));
        }
    }
}
