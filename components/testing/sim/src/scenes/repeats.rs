//! Scenes of requests that come twice, or late.

use proto::kvrpcpb::prewrite_request::{ForUpdateTsConstraint, PessimisticAction};
use proto::kvrpcpb::{
    Assertion, CheckTxnStatusRequest, Context, PessimisticLockRequest, PessimisticLockWakeUpMode,
    PessimisticRollbackRequest, PrewriteRequest,
};

use super::requests::{EXPIRY, blind, commit, lock, prewrite, prewrite_async, rollback, status, undo};
use super::stage::{Played, StagedCluster, require};

/// Copies of a blind prewrite follow its commit: a repeat, the late first copy, and a copy that meets another lock.
pub(super) fn a_prewrite_comes_after_its_commit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    let first = blind(prewrite("a", start_ts));
    let repeat =
        PrewriteRequest { context: Some(Context { is_retry_request: true, ..Default::default() }), ..first.clone() };
    stage.send(repeat.clone())?;
    let commit_ts = stage.timestamp()?;
    let other = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.send(repeat.clone())?;
    stage.send(first)?;
    stage.send(prewrite("a", other))?;
    stage.send(repeat).map(drop)
}

/// A resolver rolls an expired transaction back. The client has missed an answer, repeats its prewrite, and commits.
pub(super) fn a_prewrite_comes_after_its_expiry(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    commit_behind_a_resolver(stage, start_ts)
}

/// The same when the primary key had no lock yet.
pub(super) fn a_primary_comes_after_its_rollback(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    commit_behind_a_resolver(stage, start_ts)
}

fn commit_behind_a_resolver(stage: &mut StagedCluster<'_>, start_ts: u64) -> Played {
    stage.send(prewrite("x", start_ts))?;
    stage.pass(EXPIRY)?;
    let now = stage.timestamp()?;
    stage.send(status(start_ts, now))?;
    stage.send(undo("x", start_ts))?;
    stage.send(prewrite("a", start_ts))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts)).map(drop)
}

/// An async prewrite comes after a status check beyond its largest commit timestamp, and is repeated.
pub(super) fn a_prewrite_falls_back(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    let max_commit_ts = stage.timestamp()?;
    let now = stage.timestamp()?;
    stage.send(CheckTxnStatusRequest { rollback_if_not_exist: false, ..status(start_ts, now) })?;
    let late = PrewriteRequest { max_commit_ts, ..prewrite_async("a", start_ts) };
    let answer = stage.send(late.clone())?;
    require(answer.min_commit_ts == 0, "a late async prewrite must fall back to two phases", answer)?;
    stage.send(late).map(drop)
}

/// A pessimistic lock is asked for again: with a new condition, and after its rollback. Another one is committed
/// without a prewrite.
pub(super) fn a_lock_comes_again(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("a")?;
    let first = stage.timestamp()?;
    let second = stage.timestamp()?;
    let commit_ts = stage.timestamp()?;
    stage.send(lock("a", first))?;
    let mut insert = lock("a", first);
    insert.mutations[0].set_assertion(Assertion::NotExist);
    let answer = stage.send(insert)?;
    let is_refused = answer.errors.iter().any(|error| error.already_exist.is_some());
    require(is_refused, "a held key with a value must not count as new", answer)?;
    stage.send(rollback("a", first))?;
    stage.send(lock("a", first))?;
    stage.send(lock("b", second))?;
    stage.send(commit("b", second, commit_ts)).map(drop)
}

/// A transaction loses its lock, and another one writes the key. A late copy of the forced request takes the lock
/// again.
pub(super) fn a_forced_lock_comes_late(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_version = stage.timestamp()?;
    let wake_up_mode = PessimisticLockWakeUpMode::WakeUpModeForceLock.into();
    let forced = PessimisticLockRequest { wake_up_mode, return_values: true, ..lock("a", start_version) };
    stage.send(forced.clone())?;
    stage.send(PessimisticRollbackRequest { start_version, for_update_ts: u64::MAX, ..Default::default() })?;
    stage.put("a")?;
    stage.send(forced)?;
    let answer = stage.send(PrewriteRequest {
        pessimistic_actions: vec![PessimisticAction::DoPessimisticCheck.into()],
        for_update_ts_constraints: vec![ForUpdateTsConstraint { index: 0, expected_for_update_ts: start_version }],
        ..blind(prewrite("a", start_version))
    })?;
    require(!answer.errors.is_empty(), "a prewrite must fail if its key has changed since the locked read", answer)
}
