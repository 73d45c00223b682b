//! Scenes of reads beside writes (T4, T9).

use mvcc::Request;
use proto::kvrpcpb::{BatchGetRequest, GetRequest, Op, ScanLockRequest, ScanRequest};
use types::{KeyRange, Timestamp};

use super::requests::{commit, get, lock, one_phase, one_phase_of, prewrite, prewrite_async, status};
use super::stage::{Played, StagedCluster, require};

/// A commit in one phase has chosen its timestamp, and waits for apply. Reads of each kind come at a later timestamp.
pub(super) fn reads_meet_a_write(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    let write = stage.start(one_phase("b", start_ts))?;
    let version = stage.timestamp()?;
    let scan = ScanRequest { start_key: "a".into(), end_key: "c".into(), limit: 10, version, ..Default::default() };
    let reads: [Request; 4] = [
        get("b", version).into(),
        BatchGetRequest { keys: vec!["a".into(), "b".into()], version, ..Default::default() }.into(),
        ScanRequest { start_key: "c".into(), end_key: "a".into(), reverse: true, ..scan.clone() }.into(),
        scan.into(),
    ];
    let reads = reads.into_iter().map(|read| stage.start(read)).collect::<Played<Vec<_>>>()?;
    reads.into_iter().chain([write]).try_for_each(|sent| stage.wait(sent).map(drop))
}

/// A commit in one phase waits for its latch behind a status check, which blocks no reader. A read passes both.
pub(super) fn a_read_passes_a_queued_write(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let other = stage.timestamp()?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    stage.start(status(other, other))?;
    let write = stage.start(one_phase("a", start_ts))?;
    let now = stage.timestamp()?;
    stage.send(get("a", now))?;
    stage.wait(write).map(drop)
}

/// An async commit has reached its secondary key, and not its primary key. A read wants the primary's newest version.
pub(super) fn the_newest_version_is_locked(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    let locks = [stage.send(prewrite_async("a", start_ts))?, stage.send(prewrite_async("x", start_ts))?];
    stage.send(commit("x", start_ts, locks[0].min_commit_ts.max(locks[1].min_commit_ts)))?;
    stage.send(get("a", u64::MAX)).map(drop)
}

/// A transaction is committed, and its secondary key is still locked. All keys are read as a backup reads them (K2).
pub(super) fn a_backup_meets_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    ["a", "x"].into_iter().try_for_each(|key| stage.send(prewrite(key, start_ts)).map(drop))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    let snapshot = stage.client.clone().snapshot(Timestamp(stage.timestamp()?));
    let (pairs, _) = stage.run("a scan", Box::pin(async move { snapshot.scan_page(KeyRange::all()).await }))?;
    require(pairs.iter().any(|(key, _)| key == "x"), "a backup must have the whole transaction", pairs)
}

/// A transaction has locked a key without a write. A read wants the value with its commit timestamp.
pub(super) fn a_value_lies_behind_a_lock_record(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("a")?;
    let start_ts = stage.timestamp()?;
    stage.send(one_phase_of(Op::Lock, "a", start_ts))?;
    let now = stage.timestamp()?;
    stage.send(GetRequest { need_commit_ts: true, ..get("a", now) }).map(drop)
}

/// A scan of locks meets a pessimistic lock. An older transaction commits behind the scan.
pub(super) fn locks_are_scanned(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let (holder, writer, _) = (stage.timestamp()?, stage.timestamp()?, stage.timestamp()?);
    stage.send(lock("a", holder))?;
    let max_version = stage.timestamp()?;
    stage.send(ScanLockRequest { max_version, ..Default::default() })?;
    stage.send(one_phase("b", writer)).map(drop)
}

/// A scan passes a deleted key while a later put of the key waits for apply. The next scan must not skip the key (G3).
pub(super) fn a_scan_finds_a_gap_under_a_write(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let scan =
        |version| ScanRequest { start_key: "a".into(), end_key: "c".into(), limit: 10, version, ..Default::default() };
    let start_ts = stage.timestamp()?;
    stage.send(one_phase_of(Op::Del, "b", start_ts))?;
    let version = stage.timestamp()?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    let write = stage.start(one_phase("b", start_ts))?;
    stage.send(scan(version))?;
    stage.wait(write).map(drop)?;
    let now = stage.timestamp()?;
    let pairs = stage.send(scan(now))?.pairs;
    require(pairs.len() == 1, "a scan must show the new value", pairs)
}
