//! Scenes in which the primary key must decide (T14).

use proto::kvrpcpb::{CleanupRequest, PrewriteRequest};

use super::requests::{EXPIRY, blind, commit, lock, prewrite, prewrite_async, rollback};
use super::stage::{Played, StagedCluster, require};

/// A client learns of its async commit, commits the secondary key, and dies. An old client cleans the primary key up.
pub(super) fn a_cleanup_meets_an_async_commit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_version = stage.timestamp()?;
    let locks = [stage.send(prewrite_async("a", start_version))?, stage.send(prewrite_async("x", start_version))?];
    stage.send(commit("x", start_version, locks[0].min_commit_ts.max(locks[1].min_commit_ts)))?;
    stage.pass(EXPIRY)?;
    let current_ts = stage.timestamp()?;
    stage.send(CleanupRequest { key: "a".into(), start_version, current_ts, context: None }).map(drop)
}

/// A reader commits the secondary key of an async commit. The client has missed an answer, and rolls the primary key
/// back.
pub(super) fn a_client_rolls_back_behind_a_resolver(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite_async("a", start_ts))?;
    stage.send(prewrite_async("x", start_ts))?;
    stage.pass(EXPIRY)?;
    stage.read_now("x")?;
    stage.send(rollback("a", start_ts)).map(drop)
}

/// A client misses the answer to its commit, and rolls the secondary key back.
pub(super) fn a_client_rolls_back_behind_its_commit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    stage.send(prewrite("x", start_ts))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.send(rollback("x", start_ts)).map(drop)
}

/// A pessimistic lock names `a` as its primary key, but the transaction commits by `b`. A writer meets the stale lock.
pub(super) fn the_primary_has_changed(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(lock("x", start_ts))?;
    for key in ["a", "b"] {
        stage.send(PrewriteRequest { primary_lock: "b".into(), ..blind(prewrite(key, start_ts)) })?;
    }
    let commit_ts = stage.timestamp()?;
    stage.send(commit("b", start_ts, commit_ts))?;
    stage.pass(EXPIRY)?;
    stage.write_now("x")
}

/// The secondary key of an async commit has fallen back to two phases. A reader meets the expired locks before the
/// client commits.
pub(super) fn half_a_commit_is_async(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite_async("a", start_ts))?;
    stage.send(PrewriteRequest { max_commit_ts: start_ts, ..prewrite_async("x", start_ts) })?;
    stage.pass(EXPIRY)?;
    stage.read_now("a")?;
    let commit_ts = stage.timestamp()?;
    if stage.send(commit("a", start_ts, commit_ts))?.error.is_none() {
        stage.send(commit("x", start_ts, commit_ts))?;
    }
    Ok(())
}

/// Heartbeats keep the primary lock alive. A reader meets the secondary lock, whose own time is over.
pub(super) fn only_the_secondary_has_expired(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(PrewriteRequest { lock_ttl: 60_000, ..prewrite("a", start_ts) })?;
    stage.send(prewrite("x", start_ts))?;
    stage.pass(EXPIRY)?;
    stage.read_now("x")?;
    let commit_ts = stage.timestamp()?;
    let answer = stage.send(commit("a", start_ts, commit_ts))?;
    require(answer.error.is_none(), "a transaction with a living primary lock must commit", answer)
}

/// A client dies after the prewrite of the secondary key of an async commit. A reader meets that lock.
pub(super) fn the_primary_never_comes(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite_async("x", start_ts))?;
    stage.pass(EXPIRY)?;
    stage.read_now("x")
}
