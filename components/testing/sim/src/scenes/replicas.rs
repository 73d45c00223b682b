//! Scenes of reads at followers (V9 to V12). The first store leads key `a`, and the second store is the follower that
//! serves.

use std::time::Duration;

use etcd::Cursor;
use mvcc::{Answer, Request};
use proto::etcdserverpb::RangeRequest;
use proto::kvrpcpb::{Context, GetRequest, GetResponse, IsolationLevel, Op, ScanRequest};
use types::{RequestError, Timestamp};

use super::actors::Mishap;
use super::requests::{commit, get, one_phase, one_phase_of, prewrite};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::{self, Fault};
use crate::fronts::ANY_MEMORY;

const FOLLOWER: usize = 1;
const SECOND: Duration = Duration::from_secs(1);

fn at_replica() -> Option<Context> {
    Some(Context { replica_read: true, ..Default::default() })
}

fn replica_get(key: &'static str, version: u64) -> GetRequest {
    GetRequest { context: at_replica(), ..get(key, version) }
}

fn replica_scan(version: u64) -> ScanRequest {
    ScanRequest { context: at_replica(), limit: 10, version, ..Default::default() }
}

impl StagedCluster<'_> {
    fn ask_follower(&mut self, request: impl Into<Request>) -> Played<Result<Answer, RequestError>> {
        let sent = self.post(FOLLOWER, request, 3 * SECOND)?;
        self.wait(sent)
    }

    /// A get that the follower must serve itself.
    fn get_at_follower(&mut self, key: &'static str, version: u64) -> Played<GetResponse> {
        match self.ask_follower(replica_get(key, version))? {
            Ok(Answer::Get(response)) => Ok(response),
            other => Err(format!("scene: a follower must serve the read of key {key}, and here is {other:?}")),
        }
    }

    fn require_leader_for(&mut self, request: GetRequest) -> Played {
        let answer = self.ask_follower(request)?;
        require(matches!(answer, Err(RequestError::NotLeader { .. })), "only the leader may serve this read", answer)
    }
}

/// A commit in one phase waits for apply when a follower reads. An older transaction commits after the read.
pub(super) fn a_follower_reads_beside_commits(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let early = stage.timestamp()?;
    let late = stage.timestamp()?;
    let version = stage.timestamp()?;
    stage.get_at_follower("c", version)?;
    stage.send(one_phase("c", late))?;
    stage.stall_apply();
    let write = stage.start(one_phase("b", early))?;
    let version = stage.timestamp()?;
    let response = stage.get_at_follower("b", version)?;
    require(!response.not_found, "the follower must wait for the commit", response)?;
    stage.wait(write).map(drop)
}

/// A follower has a statement, and applies a GC pass before it hears of the safe point.
pub(super) fn a_follower_applies_a_sweep(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("a")?;
    let old = stage.timestamp()?;
    stage.get_at_follower("a", old)?;
    stage.put("a")?;
    stage.resolve_locks()?;
    stage.gc()?;
    stage.flush()?;
    stage.require_leader_for(replica_get("a", old))?;
    let now = stage.timestamp()?;
    stage.get_at_follower("a", now).map(drop)
}

/// A follower with a statement has not applied an absorb. A client that knows the merged region scans there.
pub(super) fn a_follower_misses_an_absorb(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.lead("x", 0)?;
    let version = stage.timestamp()?;
    stage.get_at_follower("first", version)?;
    faults::rest_apply(&mut stage.simulation.world, FOLLOWER, 5 * SECOND);
    stage.merge()?;
    stage.send(get("second", version))?;
    stage.ask_follower(replica_scan(version)).map(drop)
}

/// A follower's scan passes a deleted key. The next put of the key passes only the leader's memory.
pub(super) fn a_follower_scans_a_deleted_key(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(one_phase_of(Op::Del, "b", start_ts))?;
    for _ in 0..2 {
        let now = stage.timestamp()?;
        let answer = stage.ask_follower(replica_scan(now))?;
        require(answer.is_ok(), "a follower must serve a scan", answer)?;
        stage.put("b")?;
    }
    Ok(())
}

/// A follower's statement has a lock, and the lock's commit comes later.
pub(super) fn a_follower_has_an_old_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    let commit_ts = stage.timestamp()?;
    let response = stage.get_at_follower("a", commit_ts)?;
    require(response.error.is_some(), "the follower must show the lock", response)?;
    faults::rest_apply(&mut stage.simulation.world, FOLLOWER, 3 * MOMENT);
    stage.send(commit("a", start_ts, commit_ts))?;
    let response = stage.get_at_follower("a", commit_ts)?;
    require(response.error.is_none(), "the follower must not show a lock that is gone", response)
}

/// Two gates pass an invented timestamp, because their clocks have jumped. Then a transaction commits below it in two
/// phases.
pub(super) fn a_follower_is_read_in_the_future(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let now = stage.timestamp()?;
    stage.get_at_follower("b", now)?;
    for node in [0, FOLLOWER] {
        faults::carry_out(&mut stage.simulation.world, Fault::Jump { node, by: 3 * SECOND })?;
    }
    stage.ask_follower(replica_get("b", Timestamp(now).plus(2 * SECOND).get())).map(drop)?;
    faults::rest_apply(&mut stage.simulation.world, FOLLOWER, 4 * MOMENT);
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.ask_follower(replica_get("a", commit_ts)).map(drop)
}

/// A follower loses the other stores. It serves at its statement, and leaves all other reads to the leader.
pub(super) fn a_follower_is_cut_off(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let old = stage.timestamp()?;
    stage.get_at_follower("first", old)?;
    stage.require_leader_for(replica_get("first", u64::MAX))?;
    let context = Some(Context { isolation_level: IsolationLevel::Rc.into(), stale_read: true, ..Default::default() });
    stage.require_leader_for(GetRequest { context, ..get("first", old) })?;
    let cut = Fault::CutOff { node: FOLLOWER, from_all: false, incoming: true, outgoing: true, lasts: 8 * SECOND };
    faults::carry_out(&mut stage.simulation.world, cut)?;
    stage.put("first")?;
    stage.pass(2 * SECOND)?;
    stage.get_at_follower("first", old)?;
    let now = stage.timestamp()?;
    stage.require_leader_for(replica_get("first", now))
}

/// A RangeStream passes eleven regions in four steps. It turns to the replicas after its first step. Its second step is
/// slow, so it returns to the leaders for good.
pub(super) fn a_slow_stream_returns_to_the_leaders(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let (client, tap) = stage.tapped_client();
    let front = stage.etcd_front(&client)?;
    (0..10).try_for_each(|border| stage.split(&format!("etcd/k/{border}")))?;
    stage.pass(2 * SECOND)?;
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
    let mut next = Some(Cursor::new(all));
    let mut asked_replicas = Vec::new();
    while let Some(cursor) = next {
        tap.take_sent();
        let front = front.clone();
        let step = stage.spawn(Box::pin(async move { front.range_stream(cursor, ANY_MEMORY).await }))?;
        if asked_replicas.len() == 1 {
            tap.set(Mishap::HoldsRequests);
            stage.pass(SECOND)?;
            tap.set(Mishap::None);
        }
        next = stage.wait(step)?.map_err(|error| format!("scene: a step of the stream fails: {error:?}"))?.next;
        let asks_replica = |request: &Request| matches!(request, Request::Scan(scan) if scan.context == at_replica());
        asked_replicas.push(tap.take_sent().iter().any(asks_replica));
    }
    require(asked_replicas == [false, true, false, false], "only the second step may ask replicas", asked_replicas)
}
