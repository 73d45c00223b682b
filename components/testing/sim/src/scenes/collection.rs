//! Scenes of safe points, resolve-locks and GC passes (T18 to T20).

use std::time::Duration;

use engine::Reserve;
use proto::kvrpcpb::{Op, PrewriteRequest};
use proto::txn::RegionGcRequest;
use types::Timestamp;

use super::requests::{EXPIRY, commit, get, mutation, one_phase, one_phase_of, prewrite};
use super::stage::{Played, StagedCluster, require};
use crate::check::txn::{TxnEvent, garbage, value_of};

const SECOND: Duration = Duration::from_secs(1);

/// The reserve of each disk in [`gc_beside_full_disks`].
const KEPT_BACK: u64 = 256 << 10;

/// Of [`walks_follow_each_other`]. A resolve-locks pass is due within two life times. A store looks each quarter.
pub(super) const LIFE_TIME: Duration = Duration::from_secs(4);

/// One store runs GC. Another one takes over before its next question for the safe points, and gets an old read.
pub(super) fn a_new_leader_has_an_old_safe_point(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("a")?;
    let old = stage.timestamp()?;
    stage.put("a")?;
    stage.resolve_locks()?;
    // A store asks at its start.
    stage.restart(2)?;
    stage.lead("a", 2)?;
    let collected = stage.send(RegionGcRequest::default())?;
    require(collected.deleted_keys > 0, "the GC pass must delete the old version", collected)?;
    stage.lead("a", 0)?;
    stage.send(get("a", old)).map(drop)
}

/// The safe point passes between a commit in one phase and its repeat.
pub(super) fn the_safe_point_passes_a_prewrite(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(one_phase("a", start_ts))?;
    stage.resolve_locks()?;
    stage.gc()?;
    stage.send(one_phase("a", start_ts)).map(drop)
}

/// A client dies after the commit of its primary key. That key is overwritten and collected, and then a reader wants
/// the secondary key.
pub(super) fn a_secondary_outlives_its_primary(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    stage.send(prewrite("x", start_ts))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.put("a")?;
    stage.pass(EXPIRY)?;
    stage.resolve_locks()?;
    stage.gc()?;
    stage.read_now("x")
}

/// The newest version of a key is a delete, and hides a put.
pub(super) fn a_delete_is_swept(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("a")?;
    let start_ts = stage.timestamp()?;
    stage.send(one_phase_of(Op::Del, "a", start_ts))?;
    stage.resolve_locks()?;
    stage.gc()?;
    stage.tell(TxnEvent::Collected);
    Ok(())
}

/// No store leads the empty key for longer than a life time, and old versions must go all the same.
pub(super) fn the_first_region_changes_leaders(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("second")?;
    for node in [2, 0].into_iter().cycle().take(6) {
        if garbage::left(stage.simulation.world.stores_watch.ledger()).is_some() {
            stage.lead("a", node)?;
            stage.pass(SECOND)?;
        }
    }
    stage.tell(TxnEvent::Collected);
    Ok(())
}

/// No client does anything, so no barrier may delay a later resolve-locks pass.
pub(super) fn walks_follow_each_other(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    for _ in 0..20 {
        stage.pass(LIFE_TIME / 8)?;
        let client = stage.client.clone();
        let points = stage.run("the oracle", Box::pin(async move { client.safe_points().await }))?;
        let age = (points.gc != Timestamp::ZERO).then_some(Timestamp(stage.timestamp()?).since(points.gc));
        require(age.is_none_or(|age| age < LIFE_TIME * 19 / 8), "the safe point must not grow old", age)?;
    }
    let client = stage.client.clone();
    let present = Timestamp(stage.timestamp()?);
    let points = stage.run("a resolve-locks pass", Box::pin(async move { client.collect(present).await }))?;
    require(points.gc >= present, "no barrier may hold the safe point", points)
}

/// A reader uses one snapshot for four life times, while its key is overwritten.
pub(super) fn a_reader_takes_long(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let reader = stage.begin()?;
    stage.put("first")?;
    (0..16).try_for_each(|_| stage.read(&reader, "first").and_then(|()| stage.pass(SECOND / 2)))?;
    stage.commit(reader).map(drop)
}

/// GC must delete twice as many bytes of keys as the leader's disk can still write.
pub(super) fn gc_runs_on_spent_disks(stage: &mut StagedCluster<'_>) -> Played {
    gc_beside_full_disks(stage, &[0, 1, 2], KEPT_BACK / 8)
}

/// The same at both followers, while the leader has free space.
pub(super) fn gc_runs_beside_spent_followers(stage: &mut StagedCluster<'_>) -> Played {
    gc_beside_full_disks(stage, &[0, 1], KEPT_BACK / 8)
}

/// The deletes would fit here. But a real engine writes them several times, so they must wait for flushes already.
pub(super) fn gc_slows_down_before_a_disk_is_spent(stage: &mut StagedCluster<'_>) -> Played {
    gc_beside_full_disks(stage, &[0, 1, 2], KEPT_BACK * 3 / 4)
}

fn gc_beside_full_disks(stage: &mut StagedCluster<'_>, full: &[usize], free: u64) -> Played {
    let long_key = std::str::from_utf8(&[b'a'; 1000]).expect("it is ASCII");
    let config = &mut stage.simulation.world.shape.store;
    config.reserve = Reserve { percent: 100, max_bytes: KEPT_BACK };
    config.region.compact_bytes = 16 << 10;
    stage.open()?;
    // The reserve is at most the whole disk, so the disk must hold much other data.
    let start_ts = stage.timestamp()?;
    let mutations = vec![mutation(Op::Put, "x", value_of(&[start_ts], KEPT_BACK as usize))];
    stage.send(PrewriteRequest { mutations, ..one_phase("x", start_ts) })?;
    (0..64).try_for_each(|_| stage.put(long_key))?;
    stage.resolve_locks()?;
    stage.lead("a", 2)?;
    stage.put("b")?;
    // The logs of these writes must go first. Otherwise their space would come free for the deletes.
    stage.pass(5 * SECOND)?;
    stage.flush()?;
    stage.pass(2 * SECOND)?;
    for (at, node) in stage.simulation.world.nodes.iter().enumerate().take(3) {
        let free = if full.contains(&at) { free } else { 4 * KEPT_BACK };
        node.disk.set_capacity(node.disk.used_bytes() + free);
    }
    stage.pass(2 * SECOND)?;
    let mut deleted_keys = stage.send(RegionGcRequest::default())?.deleted_keys;
    let fitting = free / (lease::BOOKED_PER_BYTE * long_key.len() as u64);
    require(deleted_keys < fitting + 4, "the first request must end after a few batches", deleted_keys)?;
    for _ in 0..64 {
        deleted_keys += stage.send(RegionGcRequest::default())?.deleted_keys;
    }
    require(deleted_keys == 63, "GC must delete all old versions", deleted_keys)
}
