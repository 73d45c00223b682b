//! Scenes of a store that resolves for watches: floor, pending prewrites, cover and journal (W1 to W6, W9 to W12).
//!
//! Most scripts poll a store themselves, at exact moments. The checker `resolved` judges each answer.

use std::time::Duration;

use bytes::Bytes;
use mvcc::{Answer, JournalBounds};
use proto::kvrpcpb::PrewriteRequest;
use proto::txn::{NewsRequest, PollRequest, PollResponse};
use txn::watch::WatchOptions;
use types::{KeyRange, RequestError};

use super::followers::slow;
use super::lost::store;
use super::requests::{commit, one_phase, prewrite};
use super::stage::{MOMENT, Played, Sent, StagedCluster, require};
use crate::clients::txn::observed::WatchStart;
use crate::faults::{self, Fault};
use crate::phases::sleep;
use crate::world::transactions::with_state;

const SECOND: Duration = Duration::from_secs(1);

/// A reader of all keys at one store.
#[derive(Clone)]
struct Reader {
    node: usize,
    after_ts: u64,
    token: Bytes,
}

fn call(stage: &mut StagedCluster<'_>, node: usize, request: mvcc::Request) -> Played<Sent> {
    let host = stage.client.host().clone();
    stage.spawn(Box::pin(async move { host.call_store(store(node), request, host.now() + 2 * SECOND).await }))
}

impl Reader {
    /// Subscribes, and polls once.
    fn begin(stage: &mut StagedCluster<'_>, node: usize) -> Played<Self> {
        let sent = call(stage, node, NewsRequest::default().into())?;
        stage.wait(sent)?.map_err(|error| format!("scene: a subscription fails: {error}"))?;
        let mut reader = Self { node, after_ts: stage.timestamp()?, token: Bytes::new() };
        reader.poll(stage).map(|_| reader)
    }

    fn start(&self, stage: &mut StagedCluster<'_>) -> Played<Sent> {
        let request = PollRequest { after_ts: self.after_ts, token: self.token.clone(), ..Default::default() };
        call(stage, self.node, request.into())
    }

    fn take(&mut self, answer: Result<Answer, RequestError>) -> Played<PollResponse> {
        let Ok(Answer::Poll(answer)) = answer else { return Err(format!("scene: a poll gets {answer:?}")) };
        self.token = answer.token.clone();
        Ok(answer)
    }

    fn poll(&mut self, stage: &mut StagedCluster<'_>) -> Played<PollResponse> {
        let sent = self.start(stage)?;
        self.take(stage.wait(sent)?)
    }

    /// A transaction begins before a poll, and commits in one phase behind the poll.
    fn commit_behind_poll(&mut self, stage: &mut StagedCluster<'_>, key: &'static str) -> Played {
        // The leader has its sync now, so only a floor can move the commit.
        stage.put(key)?;
        let start_ts = stage.timestamp()?;
        self.poll(stage)?;
        stage.send(one_phase(key, start_ts)).map(drop)
    }

    /// The same in two phases: the commit timestamp is taken before the poll.
    fn commit_around_poll(&mut self, stage: &mut StagedCluster<'_>, key: &'static str) -> Played<PollResponse> {
        let start_ts = stage.timestamp()?;
        stage.send(unpushable(key, start_ts))?;
        let commit_ts = stage.timestamp()?;
        let answer = self.poll(stage)?;
        stage.send(commit(key, start_ts, commit_ts)).map(|_| answer)
    }

    /// A real watch from the same start must give these keys.
    fn expect(&self, stage: &mut StagedCluster<'_>, keys: &[&'static str]) -> Played {
        let from = WatchStart::After(types::Timestamp(self.after_ts));
        let follower = stage.open_watch(KeyRange::all(), from, WatchOptions::default())?;
        stage.expect(&follower, keys)
    }
}

fn unpushable(key: &'static str, start_ts: u64) -> PrewriteRequest {
    PrewriteRequest { min_commit_ts: 0, primary_lock: key.into(), ..prewrite(key, start_ts) }
}

fn open_with(stage: &mut StagedCluster<'_>, bounds: JournalBounds) -> Played<Reader> {
    with_state(&stage.simulation.world, |state| state.watchers.journal_bounds = bounds);
    stage.open()?;
    Reader::begin(stage, 0)
}

fn open(stage: &mut StagedCluster<'_>) -> Played<Reader> {
    open_with(stage, JournalBounds::default())
}

/// A store closes its ranges. Then a transaction takes its commit timestamp from the oracle.
pub(super) fn two_phases_follow_a_close(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open(stage)?;
    reader.commit_around_poll(stage, "a")?;
    reader.expect(stage, &["a"])
}

/// A store closes its ranges. Then an older transaction computes its commit timestamp.
pub(super) fn one_phase_follows_a_close(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open(stage)?;
    reader.commit_behind_poll(stage, "a")?;
    reader.expect(stage, &["a", "a"])
}

/// A commit in one phase has computed its timestamp, and waits for apply. The store's first subscription comes only
/// now.
pub(super) fn a_poll_meets_a_pending_commit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    let write = stage.start(one_phase("a", start_ts))?;
    let reader = Reader::begin(stage, 0)?;
    stage.wait(write).map(drop)?;
    Reader { after_ts: start_ts, ..reader }.expect(stage, &["a"])
}

/// A poll waits for a worker. Meanwhile a commit in one phase leaves the pending set, and stays in the tap's queue.
pub(super) fn a_poll_overtakes_the_tap(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open(stage)?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    stage.start(one_phase("a", start_ts))?;
    stage.stall_workers(SECOND);
    // A poll without a token never runs in the thread of its request.
    reader.token.clear();
    let answer = reader.poll(stage)?;
    require(answer.changes.len() == 1, "a poll must have the commit", answer)
}

/// A commit is in the engine, and has not passed the tap. `Changes` asks the journal for its rows.
pub(super) fn changes_meet_an_untapped_commit(stage: &mut StagedCluster<'_>) -> Played {
    open(stage)?;
    let follower = stage.open_watch(KeyRange::all(), WatchStart::Now, slow())?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    let commit_ts = stage.timestamp()?;
    with_state(&stage.simulation.world, |state| state.watchers.holds_taps = true);
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.expect(&follower, &["a"])
}

/// A follower has a lock, and does not hear of its commit. Its store leads the other region.
pub(super) fn a_follower_lags_with_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let mut reader = Reader::begin(stage, 1)?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    stage.flush()?;
    stage.deafen("a", &[1])?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    let answer = reader.poll(stage)?;
    require(answer.resolved_ts > commit_ts, "a follower's lock must hold nothing", answer)
}

/// A store is polled after it has lost keys: by a transfer, a merge, and a split with a transfer.
pub(super) fn a_former_leader_is_polled(stage: &mut StagedCluster<'_>) -> Played {
    let mut first = open(stage)?;
    let mut second = Reader::begin(stage, 1)?;
    stage.lead("a", 2)?;
    first.commit_behind_poll(stage, "a")?;
    stage.merge()?;
    second.commit_behind_poll(stage, "x")?;
    let mut third = Reader::begin(stage, 2)?;
    stage.split("g")?;
    stage.lead("h", 0)?;
    third.commit_behind_poll(stage, "h")?;
    first.expect(stage, &["a", "a", "x", "x", "h", "h"])
}

/// A leader is cut off with a pending commit, and is polled while another store leads. Then it leads again.
pub(super) fn a_deposed_leader_is_polled(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open(stage)?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    stage.start(one_phase("a", start_ts))?;
    stage.isolate(4 * SECOND)?;
    reader.poll(stage)?;
    stage.await_successor()?;
    reader.commit_behind_poll(stage, "b")?;
    stage.pass(4 * SECOND)?;
    stage.lead("a", 0)?;
    reader.commit_behind_poll(stage, "c")?;
    reader.expect(stage, &["a", "b", "b", "c", "c"])
}

/// A region leaves a store, and the answer that tells of it is lost. Then another region comes.
pub(super) fn a_change_of_the_cover_is_lost(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open(stage)?;
    stage.lead("a", 2)?;
    reader.clone().poll(stage)?;
    stage.lead("x", 0)?;
    stage.put("x")?;
    reader.commit_behind_poll(stage, "a")
}

/// Another store sweeps a version that the journal lists. The region returns before the next question for the safe
/// points.
pub(super) fn a_swept_region_joins_the_cover(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open(stage)?;
    ["a", "a"].into_iter().try_for_each(|key| stage.put(key))?;
    stage.resolve_locks()?;
    stage.gc()?;
    stage.lead("a", 0)?;
    stage.pass(MOMENT)?;
    let answer = reader.poll(stage)?;
    require(answer.oldest_ts > reader.after_ts, "a poll must say that the history is gone", answer)
}

/// A follower gets a version and a lock by a snapshot, and then leads.
pub(super) fn a_snapshot_passes_the_tap(stage: &mut StagedCluster<'_>) -> Played {
    let config = &mut stage.simulation.world.shape.store;
    config.upkeep_interval = MOMENT;
    config.region.max_log_bytes = 256;
    config.region.compact_entries = 4;
    stage.open()?;
    let mut reader = Reader::begin(stage, 2)?;
    stage.deafen("a", &[2])?;
    ["a"; 12].into_iter().try_for_each(|key| stage.put(key))?;
    let start_ts = stage.timestamp()?;
    stage.send(PrewriteRequest { lock_ttl: 60_000, ..unpushable("b", start_ts) })?;
    let commit_ts = stage.timestamp()?;
    stage.pass(SECOND)?;
    stage.let_all_pass();
    stage.lead("a", 2)?;
    stage.pass(MOMENT)?;
    let answer = reader.poll(stage)?;
    require(!answer.behind.is_empty(), "a journal must not reach behind a snapshot", answer)?;
    Reader::begin(stage, 2)?;
    stage.send(commit("b", start_ts, commit_ts)).map(drop)
}

/// One region writes more than the journal holds. Its store also leads a cold region.
pub(super) fn the_journal_overflows(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open_with(stage, JournalBounds { journal_bytes: 400, ..JournalBounds::default() })?;
    stage.lead("x", 0)?;
    ["a"; 6].into_iter().chain(["x"]).try_for_each(|key| stage.put(key))?;
    let answer = reader.poll(stage)?;
    require(answer.behind.len() == 1 && answer.changes.len() == 1, "only the hot region must be behind", answer)?;
    reader.expect(stage, &["a", "a", "a", "a", "a", "a", "x"])
}

/// The tap's queue has no room for a lock.
pub(super) fn the_queue_overflows(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open_with(stage, JournalBounds { queue_bytes: 0, ..JournalBounds::default() })?;
    reader.commit_around_poll(stage, "a")?;
    reader.expect(stage, &["a"])
}

/// The journal has no room for a lock.
pub(super) fn the_locks_overflow(stage: &mut StagedCluster<'_>) -> Played {
    let mut reader = open_with(stage, JournalBounds { lock_bytes: 0, ..JournalBounds::default() })?;
    reader.commit_around_poll(stage, "a")?;
    reader.expect(stage, &["a"])
}

/// A region has a version for a watch, and then no leader for a while.
pub(super) fn a_round_finds_no_leader(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let follower = stage.open_watch(KeyRange::all(), WatchStart::Now, WatchOptions::default())?;
    ["x", "a"].into_iter().try_for_each(|key| stage.put(key))?;
    faults::carry_out(&mut stage.simulation.world, Fault::Pause { node: 1, lasts: 10 * SECOND })?;
    stage.expect(&follower, &["x", "a"])
}

/// A watch has all keys, and no client writes.
pub(super) fn regions_sleep_under_a_watch(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    sleep::check_silence(stage.simulation)
}
