//! Scenes of counts and of their cache (G5, G6). A cached count of the simulator has two keys.

use mvcc::Answer;
use proto::kvrpcpb::{self, Context, DeleteRangeRequest, Op, ScanRequest, ScanResponse};
use proto::txn::{RegionGcRequest, ValidateRequest};

use super::requests::{blind, commit, one_phase, one_phase_of, prewrite};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::world::transactions::with_state;

/// A count of the keys from `a` to `e`.
fn count(version: u64) -> ScanRequest {
    ScanRequest { start_key: "a".into(), end_key: "e".into(), limit: 10, skip: 100, version, ..Default::default() }
}

fn delete_range(start: &'static str, end: &'static str) -> DeleteRangeRequest {
    DeleteRangeRequest { start_key: start.into(), end_key: end.into(), ..Default::default() }
}

impl StagedCluster<'_> {
    /// The keys `a` and `c` have values, so the first cached count has `b` in its middle.
    fn open_for_counts(&mut self) -> Played {
        self.open()?;
        ["a", "c"].into_iter().try_for_each(|key| self.put(key))
    }

    fn count_now(&mut self) -> Played<ScanResponse> {
        let now = self.timestamp()?;
        self.send(count(now))
    }

    pub(super) fn delete(&mut self, key: &'static str) -> Played {
        let start_ts = self.timestamp()?;
        self.send(one_phase_of(Op::Del, key, start_ts)).map(drop)
    }

    /// Runs GC up to the present, in the same tenure. A blind write behind a newer version makes it sync (T10).
    fn gc_in_place(&mut self) -> Played {
        self.resolve_locks()?;
        let start_ts = self.timestamp()?;
        self.put("first")?;
        self.send(blind(one_phase("first", start_ts)))?;
        let collected = self.send(RegionGcRequest::default())?;
        require(collected.deleted_keys > 0, "the GC pass must delete old versions", collected)
    }

    /// The count at a timestamp rests after its snapshot, until the next call.
    fn hold_count(&mut self, version: Option<u64>) {
        with_state(&self.simulation.world, |state| state.held_scan = version);
    }
}

/// A key is put between the keys of a cached count, and deleted again. Readers come late.
pub(super) fn a_key_comes_between_counted_keys(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    let before = stage.timestamp()?;
    stage.count_now()?;
    stage.put("b")?;
    stage.count_now()?;
    stage.send(count(before))?;
    stage.delete("b")?;
    stage.count_now().map(drop)
}

/// A count passes a deleted key. A reader from before the delete follows. Then the same with a gap in its place.
pub(super) fn a_count_passes_a_deleted_key(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    for has_gap in [false, true] {
        stage.put("b")?;
        let before = stage.timestamp()?;
        stage.delete("b")?;
        // A new tenure has neither cached counts nor gaps.
        stage.lead("a", 1 + usize::from(has_gap))?;
        let now = stage.timestamp()?;
        if has_gap {
            stage.send(ScanRequest { skip: 0, ..count(now) })?;
        }
        stage.send(count(now))?;
        stage.send(count(before))?;
    }
    Ok(())
}

/// An older transaction commits behind a count. Then a count meets a commit in one phase that waits for apply.
pub(super) fn counts_meet_commits(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    stage.count_now()?;
    let (older, _) = (stage.timestamp()?, stage.timestamp()?);
    stage.count_now()?;
    stage.send(one_phase("b", older))?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    let write = stage.start(one_phase_of(Op::Del, "b", start_ts))?;
    stage.count_now()?;
    stage.wait(write).map(drop)
}

/// A count leaves its cached count while a later put waits for apply.
pub(super) fn a_tally_is_left_under_a_write(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    let version = stage.timestamp()?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    let write = stage.start(one_phase("b", start_ts))?;
    stage.send(count(version))?;
    stage.wait(write).map(drop)?;
    stage.count_now().map(drop)
}

/// The first count lies before a version that is already stored.
pub(super) fn a_count_lies_before_a_version(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    let before = stage.timestamp()?;
    stage.put("b")?;
    stage.send(count(before))?;
    stage.count_now().map(drop)
}

/// The first count passes the lock of a later transaction. That one commits, and its secondary key stays locked.
pub(super) fn a_counted_range_has_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    let before = stage.timestamp()?;
    let start_ts = stage.timestamp()?;
    ["a", "b"].into_iter().try_for_each(|key| stage.send(prewrite(key, start_ts)).map(drop))?;
    stage.send(count(before))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.count_now().map(drop)
}

/// A counted key is deleted, and GC removes all its versions.
pub(super) fn a_counted_key_is_swept(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    stage.count_now()?;
    stage.delete("a")?;
    stage.gc_in_place()?;
    stage.count_now().map(drop)
}

/// A count rests after its snapshot. One of its keys is deleted and swept, and another count leaves a cached count.
pub(super) fn a_count_is_overtaken(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    stage.put("b")?;
    let version = stage.timestamp()?;
    stage.hold_count(Some(version));
    let slow = stage.start(count(version))?;
    stage.delete("b")?;
    stage.gc_in_place()?;
    stage.count_now()?;
    stage.hold_count(None);
    let answer = stage.wait(slow)?;
    require(matches!(&answer, Ok(Answer::Scan(counted)) if counted.error.is_none()), "the count must end", answer)
}

/// A range delete follows a count. Another one comes between the snapshot of a count and its cached count.
pub(super) fn a_counted_range_is_deleted(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    stage.count_now()?;
    stage.send(delete_range("a", "b"))?;
    let counted = stage.count_now()?;
    require(counted.skipped == 1, "a count must lack the deleted range", counted)?;
    stage.put("a")?;
    let version = stage.timestamp()?;
    stage.hold_count(Some(version));
    let slow = stage.start(count(version))?;
    stage.send(delete_range("a", "b"))?;
    stage.hold_count(None);
    stage.wait(slow).map(drop)?;
    let counted = stage.count_now()?;
    require(counted.skipped == 1, "a count must lack the deleted range", counted)
}

/// A key gets a new value, which changes no count. A transaction has read the range before.
pub(super) fn a_counted_range_is_validated(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    let start_ts = stage.timestamp()?;
    stage.put("a")?;
    stage.count_now()?;
    let ranges = vec![kvrpcpb::KeyRange { start_key: "a".into(), end_key: "e".into() }];
    let commit_ts = stage.timestamp()?;
    let validated = stage.send(ValidateRequest { ranges, start_ts, commit_ts })?;
    require(validated.error.is_some(), "a validation must see the new value", validated)
}

/// A follower counts. The next put passes only the leader's memory.
pub(super) fn a_follower_counts(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_for_counts()?;
    for _ in 0..2 {
        let context = Some(Context { replica_read: true, ..Default::default() });
        let request = ScanRequest { context, ..count(stage.timestamp()?) };
        let sent = stage.post(2, request, 40 * MOMENT)?;
        let answer = stage.wait(sent)?;
        require(answer.is_ok(), "a follower must serve a count", answer)?;
        stage.put("b")?;
    }
    Ok(())
}
