//! Scenes of commands: what happens before, during and after a group's wait for its timestamps (N3 to N6). And one
//! of range locks (A1).

use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use mvcc::Answer;
use proto::kvrpcpb::Op;
use proto::txn::command_response::Outcome;
use proto::txn::{CommandRequest, CommandResponse, GroupRequest, RetireRequest};
use txn::{Client, TxnOptions};
use types::{KeyRange, Timestamp};

use super::requests::{command, commit, get, one_phase, prewrite};
use super::stage::{MOMENT, Played, Sent, StagedCluster, require};
use crate::faults::{self, Fault};
use crate::node::txn::procedure::{LIST, listed};
use crate::world::transactions::with_state;

const SECOND: Duration = Duration::from_secs(1);

fn ranges() -> Vec<proto::kvrpcpb::KeyRange> {
    let KeyRange { start: start_key, end: end_key } = listed();
    vec![proto::kvrpcpb::KeyRange { start_key, end_key }]
}

fn put(start_ts: u64) -> CommandRequest {
    command(Op::Put, "a", start_ts)
}

impl StagedCluster<'_> {
    /// Starts a command that lists keys. Its group's question to the oracle, and the answer, come late by so much.
    fn start_list(&mut self, delays: [Duration; 2]) -> Played<Sent> {
        let start_ts = self.timestamp()?;
        // With a read first, the gate needs no question for the command.
        self.send(get("first", start_ts))?;
        with_state(&self.simulation.world, |state| state.oracle_delays = Some(delays));
        let sent =
            self.start(CommandRequest { procedure: LIST.number, start_ts, ranges: ranges(), ..Default::default() });
        with_state(&self.simulation.world, |state| state.oracle_delays = None);
        sent
    }

    /// If the command has run, it has seen what a scan at its timestamp shows now. Returns whether it has run.
    fn check_list(&mut self, sent: Sent) -> Played<bool> {
        let Ok(Answer::Command(CommandResponse { outcome: Some(Outcome::Done(done)) })) = self.wait(sent)? else {
            return Ok(false);
        };
        let snapshot = self.client.snapshot(Timestamp(done.commit_ts));
        let pairs = self.run("a scan", Box::pin(async move { snapshot.scan(listed(), usize::MAX).await }))?;
        let keys: Bytes = pairs.into_iter().flat_map(|(key, _)| key).collect();
        require(done.answer == keys, "a command must see the keys of its timestamp", (done, keys)).map(|()| true)
    }
}

/// A read lies ahead of the oracle, as far as the gate allows. A command for its key follows at once.
pub(super) fn a_command_follows_a_read_in_the_future(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(get("a", Timestamp(start_ts).plus(Duration::from_millis(9)).get()))?;
    let response = stage.send(put(start_ts))?;
    require(matches!(response.outcome, Some(Outcome::Done(_))), "the command must run", response)
}

/// One key commits between a group's look and its timestamps, and one behind its timestamps. The last key is an old
/// transaction's one-phase commit, after the group.
pub(super) fn keys_are_written_around_a_group(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    for (key, delays) in
        [("a", [SECOND / 2, Duration::ZERO]), ("b", [Duration::ZERO, SECOND / 2]), ("c", [Duration::ZERO; 2])]
    {
        let before = stage.timestamp()?;
        let sent = stage.start_list(delays)?;
        let start_ts = if key == "c" { before } else { stage.timestamp()? };
        stage.send(one_phase(key, start_ts))?;
        let has_run = stage.check_list(sent)?;
        require(has_run, "the command must run beside a write", key)?;
    }
    Ok(())
}

/// A transaction has its commit timestamp, and its key is still locked when a group reads the range.
pub(super) fn a_group_meets_a_lock_in_its_range(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    let commit_ts = stage.timestamp()?;
    let sent = stage.start_list([Duration::ZERO; 2])?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.check_list(sent).map(drop)
}

/// A leader stands still with a group's question on its way. Its successor commits before the oracle gets it.
pub(super) fn a_leader_is_deposed_under_a_group(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let sent = stage.start_list([SECOND * 9 / 10, Duration::ZERO])?;
    stage.isolate(4 * SECOND)?;
    faults::carry_out(&mut stage.simulation.world, Fault::Pause { node: 0, lasts: SECOND * 8 / 10 })?;
    stage.await_successor()?;
    stage.put("a")?;
    stage.check_list(sent).map(drop)
}

/// A group repeats its commands for a full disk. The second command lists the key that the first one would put.
pub(super) fn a_disk_refuses_a_command(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let refused = put(stage.timestamp()?);
    let start_ts = stage.timestamp()?;
    let list = CommandRequest { procedure: LIST.number, start_ts, ranges: ranges(), ..Default::default() };
    let responses = stage.send(GroupRequest { commands: vec![refused, list], is_disk_full: true })?.responses;
    let is_empty = matches!(&responses[1].outcome, Some(Outcome::Done(done)) if done.answer.is_empty());
    require(responses[0].outcome.is_none() && is_empty, "a command must see no refused write", responses)
}

/// One command is retired while its batch waits for apply, and another one before it arrives.
pub(super) fn commands_are_retired(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let start_ts = stage.timestamp()?;
    stage.stall_apply();
    stage.start(put(start_ts))?;
    stage.pass(MOMENT)?;
    let found = stage.send(RetireRequest { start_ts, ranges: ranges() })?;
    require(found.commit_ts > start_ts, "a retire must wait for its command's batch", found)?;

    let start_ts = stage.timestamp()?;
    let found = stage.send(RetireRequest { start_ts, ranges: ranges() })?;
    let late = stage.send(put(start_ts))?;
    require(
        found.commit_ts == 0 && matches!(late.outcome, Some(Outcome::Fence(_))),
        "a retired command must not run",
        late,
    )
}

/// Two transactions in one region each write the key that the other one has read.
pub(super) fn two_commit_commands_cross(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let both = [stage.begin()?, stage.begin()?];
    for (watched, (read, written)) in both.iter().zip([("a", "b"), ("b", "a")]) {
        stage.read(watched, read)?;
        stage.write(watched, &[written]);
    }
    both.into_iter().try_for_each(|watched| stage.commit(watched).map(drop))
}

/// Holds a range lock for a time.
async fn hold_range(client: &Client, time: Duration) -> bool {
    let mut runs = client.runs(TxnOptions::default());
    runs.lock(vec![listed()]);
    let stands = runs.begin().await.is_ok();
    client.host().sleep(time).await;
    stands
}

/// Callers with a short deadline share a range. One slow owner makes them all give up. Then they must be served again.
pub(super) fn callers_give_up_behind_a_range_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let client = stage.client.clone();
    let outcomes = stage.spawn(Box::pin(async move {
        let host = client.host();
        let began = host.now();
        let caller = |_| async {
            let mut outcomes = Vec::new();
            while host.now() < began + 7 * SECOND {
                host.sleep(Duration::from_millis(100 + host.executor().seed() % 500)).await;
                let is_served = host.before(host.now() + SECOND / 2, hold_range(&client, Duration::ZERO)).await;
                outcomes.push((host.now().since(began), is_served == Some(true)));
            }
            outcomes
        };
        join(join_all((0..8u8).map(caller)), hold_range(&client, 2 * SECOND)).await.0.concat()
    }))?;
    let outcomes = stage.wait(outcomes)?;
    require(outcomes.iter().any(|(_, is_served)| !is_served), "some caller must give up", &outcomes)?;
    let late = Vec::from_iter(outcomes.iter().filter(|(at, is_served)| !is_served && *at > 4 * SECOND));
    require(late.is_empty(), "callers that gave up must leave no range lock", late)
}
