//! Scenes of timestamps and of the oracle (T10, T11, T17).

use std::time::Duration;

use txn::TxnOptions;
use types::Timestamp;

use super::actors::Mishap;
use super::requests::{blind, commit, get, one_phase, prewrite};
use super::stage::{MOMENT, Played, Stage, require};
use crate::faults::Fault;

const AN_HOUR_BACK: Fault = Fault::WallJump { by_ms: -3_600_000 };
/// The gate passes a timestamp that lies so far ahead.
const WITHIN_SLACK: Duration = Duration::from_millis(80);

/// The answer to a client's question is late. Another client commits, and then the first one begins a second transaction.
pub(super) fn a_question_is_in_flight(stage: &mut Stage<'_>) -> Played {
    stage.open()?;
    let (client, tap) = stage.tapped_client();
    tap.set(Mishap::HoldsTimestamps);
    let _first = stage.start_begin(&client, TxnOptions::default())?;
    stage.pass(MOMENT)?;
    stage.write_now("a")?;
    let second = stage.start_begin(&client, TxnOptions::default())?;
    tap.set(Mishap::None);
    stage.wait(second).map(drop)
}

/// The oracle's time stands still for a second.
fn stop_the_oracle(stage: &mut Stage<'_>) -> Played {
    stage.simulation.carry_out(AN_HOUR_BACK)?;
    let (home, now) = (stage.simulation.home(), stage.simulation.now);
    stage.simulation.nodes[home].time.stop(now, Duration::from_secs(1));
    Ok(())
}

/// A read has moved a commit ahead of the oracle. A blind write of the same key follows in two phases.
pub(super) fn blind_writes_come_quickly(stage: &mut Stage<'_>) -> Played {
    stage.open()?;
    stop_the_oracle(stage)?;
    let (first, second) = (stage.timestamp()?, stage.timestamp()?);
    stage.send(get("b", Timestamp(second).plus(WITHIN_SLACK).get()))?;
    let moved = stage.start(one_phase("a", first))?;
    stage.send(blind(prewrite("a", second)))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", second, commit_ts))?;
    stage.acknowledge("a", second, commit_ts);
    stage.read_now("a")?;
    stage.wait(moved).map(drop)
}

/// A client reads a little ahead, and then five seconds ahead. Each time another one commits, and reads.
pub(super) fn a_read_lies_ahead(stage: &mut Stage<'_>) -> Played {
    stage.open()?;
    for ahead in [WITHIN_SLACK, Duration::from_secs(5)] {
        let ahead = Timestamp(stage.timestamp()?).plus(ahead);
        let began = stage.simulation.now;
        stage.post_to_leader(get("b", ahead.get()).into())?;
        stage.pass(WITHIN_SLACK / 8)?;
        stage.write_now("a")?;
        let took = stage.simulation.now.since(began);
        require(took < Duration::from_secs(1), "a commit must not wait for a read far ahead", took)?;
        stage.read_now("a")?;
    }
    Ok(())
}

/// The oracle's clock is set back an hour, and a client dies with a lock.
pub(super) fn the_clock_is_set_back(stage: &mut Stage<'_>) -> Played {
    stage.open()?;
    stage.simulation.carry_out(AN_HOUR_BACK)?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    stage.write_now("a")
}

/// A coordinator is asked for the safe points before it has replayed its log.
pub(super) fn the_coordinator_restarts(stage: &mut Stage<'_>) -> Played {
    stage.open()?;
    stage.walk()?;
    let (home, client) = (stage.simulation.home(), stage.client.clone());
    stage.simulation.rest_apply(home, MOMENT * 4);
    stage.restart(home)?;
    stage.run("the oracle", Box::pin(async move { client.safe_points().await })).map(drop)
}
