//! Scenes of tenures, latches, borders, full disks and kinds (T1 to T8, T10, T15, T21).

use std::time::Duration;

use engine::Reserve;
use mvcc::key;
use proto::kvrpcpb::{DeleteRangeRequest, Op, PrewriteRequest, ResolveLockRequest};
use store::SplitConfig;
use types::RequestError;

use super::requests::{commit, get, mutation, one_phase, prewrite, rollback};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::check::txn::value_of;
use crate::faults::{self, Fault};

/// Time for two changes of leaders, or for an election.
const INTERREGNUM: Duration = Duration::from_secs(3);

/// One store serves a read. Another one takes over, and commits an older transaction.
pub(super) fn a_new_leader_commits(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let (start_ts, _, read_ts) = (stage.timestamp()?, stage.timestamp()?, stage.timestamp()?);
    stage.send(get("a", read_ts))?;
    stage.lead("a", 2)?;
    stage.send(one_phase("a", start_ts)).map(drop)
}

/// One region serves a read. Its neighbour absorbs it, and commits an older transaction.
pub(super) fn a_neighbour_commits(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let (start_ts, _, read_ts) = (stage.timestamp()?, stage.timestamp()?, stage.timestamp()?);
    stage.send(get("x", read_ts))?;
    stage.merge()?;
    stage.send(one_phase("x", start_ts)).map(drop)
}

/// A thread stands still between its snapshot and its proposal, while another store leads and writes.
pub(super) fn a_batch_misses_a_leader(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.pass(MOMENT)?;
    stage.stall_workers(INTERREGNUM);
    stage.start(prewrite("a", start_ts))?;
    stage.lead("a", 2)?;
    stage.put("a")?;
    stage.lead("a", 0)?;
    stage.pass(INTERREGNUM)
}

/// The batch of a resolve is lost with the leadership. The request starts again when its store leads again.
pub(super) fn a_resolve_starts_again(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_version = stage.timestamp()?;
    stage.send(prewrite("a", start_version))?;
    stage.isolate(INTERREGNUM)?;
    stage.start(ResolveLockRequest { start_version, ..Default::default() })?;
    stage.stall_workers(INTERREGNUM * 2);
    stage.pass(INTERREGNUM)?;
    stage.await_successor()?;
    stage.lead("a", 0)?;
    stage.pass(INTERREGNUM + MOMENT)
}

/// A request's deadline passes while its entry waits for apply. Another request wants the same key.
pub(super) fn a_client_gives_up(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let first = stage.timestamp()?;
    let second = stage.timestamp()?;
    stage.stall_apply();
    stage.post(0, prewrite("a", first), MOMENT)?;
    stage.pass(MOMENT * 2)?;
    stage.send(prewrite("a", second)).map(drop)
}

/// A leader stands still while its successor commits, and then gets a read.
pub(super) fn a_deposed_leader_is_asked(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.isolate(INTERREGNUM * 2)?;
    faults::carry_out(&mut stage.simulation.world, Fault::Pause { node: 0, lasts: INTERREGNUM })?;
    stage.await_successor()?;
    stage.put("a")?;
    let now = stage.timestamp()?;
    stage.post(0, get("a", now), INTERREGNUM * 2)?;
    stage.pass(INTERREGNUM)
}

/// Regions split by their numbers of keys, and most stored keys are versions of two keys.
pub(super) fn a_long_row_is_split(stage: &mut StagedCluster<'_>) -> Played {
    let split = SplitConfig { check_interval: MOMENT * 4, check_diff_bytes: 1, ..SplitConfig::default().never() };
    stage.simulation.world.shape.store.split = split.with_region_keys(8);
    stage.open()?;
    ["a"; 12].into_iter().chain(["b"; 12]).try_for_each(|key| stage.put(key))?;
    stage.simulation.world.moves_are_over = false;
    stage.until("the region splits", |simulation| simulation.world.led().len() > 2)
}

/// All disks fill up between a prewrite and its commit. Then they lose most of their reserve, and clients go on rolling
/// back.
pub(super) fn disks_fill_up(stage: &mut StagedCluster<'_>) -> Played {
    const KEPT_BACK: u64 = 64 << 10;
    let is_refused = |result: &Result<_, _>| matches!(result, Err(RequestError::DiskFull { .. }));
    stage.simulation.world.shape.store.reserve = Reserve { percent: 100, max_bytes: KEPT_BACK };
    stage.open()?;
    let first = stage.timestamp()?;
    let second = stage.timestamp()?;
    let third = stage.timestamp()?;
    let mutations = vec![mutation(Op::Put, "a", value_of(&[first], KEPT_BACK as usize))];
    stage.send(PrewriteRequest { mutations, ..prewrite("a", first) })?;
    stage.flush()?;

    stage.leave_free(KEPT_BACK * 3 / 4)?;
    let put = stage.try_send(one_phase("b", second))?;
    require(is_refused(&put), "a full disk must refuse a put", put)?;
    let undone = stage.try_send(rollback("b", second))?;
    require(undone.is_ok(), "a full disk must take a rollback", undone)?;

    stage.leave_free(KEPT_BACK / 4)?;
    let undone = stage.try_send(rollback("b", third))?;
    require(is_refused(&undone), "a spent disk must refuse a rollback without a lock", undone)?;
    let now = stage.timestamp()?;
    let committed = stage.try_send(commit("a", first, now))?;
    require(committed.is_ok(), "a full disk must take a commit", committed)
}

/// A range delete arrives while the commit of a long value waits for apply.
pub(super) fn a_range_delete_meets_a_commit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    let mutations = vec![mutation(Op::Put, "a", value_of(&[start_ts], 300))];
    stage.send(PrewriteRequest { mutations, ..prewrite("a", start_ts) })?;
    let commit_ts = stage.timestamp()?;
    stage.stall_apply();
    stage.start(commit("a", start_ts, commit_ts))?;
    stage.send(DeleteRangeRequest { start_key: "a".into(), end_key: "b".into(), ..Default::default() }).map(drop)
}

/// A raw and a transactional client come to two stores of an open cluster at one moment.
pub(super) fn two_kinds_race(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let header = stage.header(b"x")?;
    let store = stage.simulation.world.nodes[1].store;
    let put = (stage.parts.put_raw)(store, header, key::encode(b"x"));
    let raw = stage.spawn(put)?;
    let transactional = stage.post(0, get("a", u64::MAX), INTERREGNUM)?;
    let served = (stage.wait(raw)?.is_ok(), stage.wait(transactional)?.is_ok());
    require(served.0 != served.1, "exactly one of the two clients must be served", served)
}
