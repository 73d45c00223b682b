//! Scenes of the holes in gaps (G7). In the simulator one deleted key is a gap, and a tenure keeps three gaps.

use proto::kvrpcpb::ScanRequest;

use super::requests::{commit, one_phase, prewrite};
use super::stage::{Played, StagedCluster};

fn scan(start: &'static str, end: &'static str, version: u64) -> ScanRequest {
    ScanRequest { start_key: start.into(), end_key: end.into(), limit: 10, version, ..Default::default() }
}

impl StagedCluster<'_> {
    /// The deleted keys `b` and `d` form a gap, so a write of `c` makes a hole.
    fn open_with_gap(&mut self) -> Played {
        self.open()?;
        ["b", "d"].into_iter().try_for_each(|key| self.delete(key))?;
        self.scan_gap_now()
    }

    fn scan_gap(&mut self, version: u64) -> Played {
        self.send(scan("b", "e", version)).map(drop)
    }

    fn scan_gap_now(&mut self) -> Played {
        let now = self.timestamp()?;
        self.scan_gap(now)
    }
}

/// A scan passes the lock of a later transaction in a hole. That one commits, and the hole stays locked.
pub(super) fn a_hole_has_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_gap()?;
    let before = stage.timestamp()?;
    let start_ts = stage.timestamp()?;
    ["a", "c"].into_iter().try_for_each(|key| stage.send(prewrite(key, start_ts)).map(drop))?;
    stage.scan_gap(before)?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.scan_gap_now()
}

/// A key in a gap is put, and deleted again. After each change, one reader comes late.
pub(super) fn late_readers_pass_a_hole(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_gap()?;
    let before_put = stage.timestamp()?;
    stage.put("c")?;
    stage.scan_gap(before_put)?;
    stage.scan_gap_now()?;
    let before_delete = stage.timestamp()?;
    stage.delete("c")?;
    stage.scan_gap_now()?;
    stage.scan_gap(before_delete)
}

/// A scan finds a hole empty while a later put waits for apply.
pub(super) fn a_hole_is_read_under_a_write(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_gap()?;
    let version = stage.timestamp()?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    let write = stage.start(one_phase("c", start_ts))?;
    stage.scan_gap(version)?;
    stage.wait(write).map(drop)?;
    stage.scan_gap_now()
}

/// Four scans leave four touching gaps with a hole each, so two gaps are joined.
pub(super) fn gaps_with_holes_are_joined(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    for [start, first, live, last, end] in [
        ["b", "b1", "b2", "b3", "c"],
        ["c", "c1", "c2", "c3", "d"],
        ["d", "d1", "d2", "d3", "e"],
        ["e", "e1", "e2", "e3", "f"],
    ] {
        [first, last].into_iter().try_for_each(|key| stage.delete(key))?;
        stage.put(live)?;
        let now = stage.timestamp()?;
        stage.send(scan(start, end, now))?;
    }
    let now = stage.timestamp()?;
    stage.send(scan("b", "f", now)).map(drop)
}
