//! Scenes of a watch's reader: locks, cursors, windows and history (W4, W7, W13 to W15). A slow and a quick watch play
//! most of them.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::kvrpcpb::{CheckTxnStatusRequest, Op, PessimisticLockRequest, PrewriteRequest};
use txn::watch::{Hold, Order, WatchError, WatchOptions};
use types::{KeyRange, Timestamp};

use super::followers::{Follower, one_by_one, slow};
use super::requests::{commit, lock, mutation, one_phase, prewrite};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::check::txn::value_of;
use crate::clients::txn::observed::WatchStart;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: u64 = 3_600_000;

/// Of [`a_consumer_takes_long`].
pub(super) const LIFE_TIME: Duration = Duration::from_secs(2);

/// The keys of the second region. No primary key lies there.
fn second_region() -> KeyRange {
    KeyRange::new("m", "")
}

/// The prewrite of a transaction whose client lives.
pub(super) fn lasting(prewrite: PrewriteRequest) -> PrewriteRequest {
    PrewriteRequest { lock_ttl: HOUR_MS, ..prewrite }
}

fn follow_both(stage: &mut StagedCluster<'_>, range: &KeyRange) -> Played<[Follower; 2]> {
    Ok([stage.follow(range.clone(), slow())?, stage.follow(range.clone(), WatchOptions::default())?])
}

/// A client dies after the commit of its primary key. Watches have only its secondary key.
pub(super) fn a_watch_meets_a_secondary(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let followers = follow_both(stage, &second_region())?;
    let start_ts = stage.timestamp()?;
    ["a", "x"].into_iter().try_for_each(|key| stage.send(lasting(prewrite(key, start_ts))).map(drop))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    followers.iter().try_for_each(|follower| stage.expect(follower, &["x"]))
}

/// A transaction has a pessimistic lock and a lock without a write, each for an hour. It cannot be pushed.
pub(super) fn a_watch_passes_locks_without_data(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let followers = follow_both(stage, &KeyRange::all())?;
    let start_ts = stage.timestamp()?;
    stage.send(PessimisticLockRequest { lock_ttl: HOUR_MS, ..lock("b", start_ts) })?;
    let mutations = vec![mutation(Op::Lock, "a", Default::default())];
    stage.send(PrewriteRequest { mutations, min_commit_ts: 0, ..lasting(prewrite("a", start_ts)) })?;
    // The handover writes the pessimistic lock to the log.
    stage.lead("a", 2)?;
    stage.put("c")?;
    followers.iter().try_for_each(|follower| stage.expect(follower, &["c"]))
}

/// A transaction cannot be pushed, and takes its time. Watches wait, and name its key.
pub(super) fn a_watch_waits_for_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let followers = follow_both(stage, &KeyRange::all())?;
    let start_ts = stage.timestamp()?;
    stage.send(PrewriteRequest { min_commit_ts: 0, ..lasting(prewrite("a", start_ts)) })?;
    let commit_ts = stage.timestamp()?;
    stage.put("x")?;
    stage.pass(2 * SECOND)?;
    for stall in followers.iter().map(Follower::stall) {
        require(stall.contains(&Timestamp(start_ts).to_string()), "a watch must name the lock that holds it", stall)?;
    }
    stage.send(commit("a", start_ts, commit_ts))?;
    followers.iter().try_for_each(|follower| stage.expect(follower, &["a", "x"]))
}

/// The least commit timestamp of the transaction with the primary key `a`.
fn min_commit_ts(stage: &mut StagedCluster<'_>, lock_ts: u64) -> Played<u64> {
    let status = CheckTxnStatusRequest { primary_key: "a".into(), lock_ts, current_ts: lock_ts, ..Default::default() };
    Ok(stage.send(status)?.lock_info.map_or(0, |lock| lock.min_commit_ts))
}

/// Watches push a running transaction. It commits at the least timestamp that is left, and its secondary key follows
/// late.
pub(super) fn a_pushed_transaction_commits(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let followers = follow_both(stage, &second_region())?;
    let start_ts = stage.timestamp()?;
    ["a", "x"].into_iter().try_for_each(|key| stage.send(lasting(prewrite(key, start_ts))).map(drop))?;
    stage.put("y")?;
    followers.iter().try_for_each(|follower| stage.expect(follower, &["y"]))?;
    let commit_ts = loop {
        let least = min_commit_ts(stage, start_ts)?;
        if stage.send(commit("a", start_ts, least))?.error.is_none() {
            break least;
        }
    };
    stage.pass(MOMENT)?;
    stage.send(commit("x", start_ts, commit_ts))?;
    followers.iter().try_for_each(|follower| stage.expect(follower, &["y", "x"]))
}

/// Twelve watches push one transaction, each at its own moments. The transaction must get time for its commit.
pub(super) fn many_watches_push(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    ["a", "x"].into_iter().try_for_each(|key| stage.send(lasting(prewrite(key, start_ts))).map(drop))?;
    let mut followers = Vec::new();
    for _ in 0..12 {
        followers.push(stage.open_watch(second_region(), WatchStart::Now, slow())?);
    }
    stage.pass(SECOND / 2)?;
    let end = stage.simulation.world.now + SECOND;
    let mut pushes = BTreeSet::new();
    let mut resting = followers.iter();
    while stage.simulation.world.now < end {
        resting.next().into_iter().for_each(|follower| follower.allow(usize::MAX));
        pushes.insert(min_commit_ts(stage, start_ts)?);
        stage.pass(MOMENT / 4)?;
    }
    require((3..=7).contains(&pushes.len()), "a primary lock must move, and at most each 200 ms", pushes)
}

/// A window has given its first keys, and meets the lock of a transaction that is committed inside the window.
pub(super) fn a_window_meets_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let follower = stage.open_watch(KeyRange::all(), WatchStart::Now, one_by_one().order(Order::Key))?;
    stage.put("y")?;
    let start_ts = stage.timestamp()?;
    ["a", "x"].into_iter().try_for_each(|key| stage.send(lasting(prewrite(key, start_ts))).map(drop))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.put("b")?;
    let behind = stage.read_watch(&follower, 1)?.behind();
    let resumed = stage.open_watch(KeyRange::all(), behind, WatchOptions::default())?;
    stage.expect(&resumed, &["b", "x", "y"])
}

/// Two transactions share a commit timestamp. A watch ends between their changes, and another one resumes there.
pub(super) fn a_watch_resumes_inside_a_commit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let first = stage.open_watch(KeyRange::all(), WatchStart::Now, one_by_one())?;
    let starts = [("a", stage.timestamp()?), ("x", stage.timestamp()?)];
    for (key, start_ts) in starts {
        stage.send(PrewriteRequest { primary_lock: key.into(), ..prewrite(key, start_ts) })?;
    }
    let commit_ts = stage.timestamp()?;
    starts.into_iter().try_for_each(|(key, start_ts)| stage.send(commit(key, start_ts, commit_ts)).map(drop))?;
    let seen = stage.read_watch(&first, 1)?;
    for options in [slow(), WatchOptions::default(), WatchOptions::default().order(Order::Key)] {
        let resumed = stage.open_watch(KeyRange::all(), seen.behind(), options)?;
        stage.expect(&resumed, &["x"])?;
    }
    Ok(())
}

/// Watches rest between a put and a delete of one transaction. The safe point reaches that commit, and the delete is
/// swept.
pub(super) fn a_delete_at_the_safe_point_is_swept(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("b")?;
    let mut followers = Vec::new();
    for options in [one_by_one().slow(true), one_by_one()] {
        followers.push(stage.open_watch(KeyRange::new("", "m"), WatchStart::Now, options)?);
    }
    let start_ts = stage.timestamp()?;
    let mutations = vec![mutation(Op::Put, "a", value_of(&[start_ts], 0)), mutation(Op::Del, "b", Default::default())];
    let commit_ts = Timestamp(stage.send(PrewriteRequest { mutations, ..one_phase("a", start_ts) })?.one_pc_commit_ts);
    followers.iter().try_for_each(|follower| stage.read_watch(follower, 1).map(drop))?;
    let client = stage.client.clone();
    stage.run("a resolve-locks pass", Box::pin(async move { client.collect(commit_ts).await }))?;
    stage.gc()?;
    for follower in &followers {
        let seen = stage.try_reach(follower)?;
        require(seen.has_lost_history(), "a watch must say that its history is gone", seen)?;
    }
    Ok(())
}

/// A cursor rests while the safe point should pass it: first with a hold, and then without.
pub(super) fn a_hold_keeps_a_cursor(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let held = WatchOptions::default().hold(Hold::new("cache"));
    let seen = stage.follow(KeyRange::all(), held)?.seen();
    ["a", "a"].into_iter().try_for_each(|key| stage.put(key))?;
    let client = stage.client.clone();
    let now = Timestamp(stage.timestamp()?);
    stage.run("a resolve-locks pass", Box::pin(async move { client.collect(now).await }))?;
    stage.gc()?;
    let resumed = stage.open_watch(KeyRange::all(), seen.behind(), slow())?;
    stage.expect(&resumed, &["a", "a"])?;
    drop(resumed);

    let client = stage.client.clone();
    stage.run("the end of a hold", Box::pin(async move { client.remove_hold("cache").await }))?;
    stage.resolve_locks()?;
    let error = stage.open_watch_of(stage.client.clone(), KeyRange::all(), seen.behind(), slow())?.err();
    require(matches!(error, Some(WatchError::HistoryGone { .. })), "a cursor without a hold must end", error)
}

/// A consumer needs four life times for the changes of one moment.
pub(super) fn a_consumer_takes_long(stage: &mut StagedCluster<'_>) -> Played {
    const CHANGES: usize = 16;
    stage.open()?;
    for options in [one_by_one().slow(true), one_by_one()] {
        let follower = stage.open_watch(KeyRange::all(), WatchStart::Now, options)?;
        (0..CHANGES).try_for_each(|_| stage.put("a"))?;
        for changes in 1..=CHANGES {
            stage.read_watch(&follower, changes)?;
            stage.pass(LIFE_TIME / 4)?;
        }
        stage.expect(&follower, &["a"; CHANGES])?;
    }
    Ok(())
}

/// A watch has given a commit that only two stores had. A recovery loses both stores.
pub(super) fn a_recovery_loses_an_event(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(&[0, 1, 2])?;
    let followers = follow_both(stage, &KeyRange::all())?;
    stage.deafen("a", &[2])?;
    stage.put("a")?;
    followers.iter().try_for_each(|follower| stage.expect(follower, &["a"]))?;
    stage.lose(&[0, 1]);
    stage.let_all_pass();
    stage.recover(&["first"])?;
    for follower in &followers {
        let seen = stage.try_reach(follower)?;
        require(seen.has_lost_history(), "a recovery must end a watch", seen)?;
    }
    Ok(())
}
