//! Scenes of timestamps and of the oracle (T10, T11, T17).

use std::time::Duration;

use txn::TxnOptions;
use types::Timestamp;

use super::actors::Mishap;
use super::requests::{blind, commit, get, one_phase, prewrite};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::{self, Fault};

const AN_HOUR_BACK: Fault = Fault::WallJump { by_ms: -3_600_000 };

/// The answer to a client's question is late. Another client commits, and then the first one begins a second
/// transaction.
pub(super) fn a_question_is_in_flight(stage: &mut StagedCluster<'_>) -> Played {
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

/// The oracle's time falls a second behind the stores' estimates, so the gate passes a read from the future.
fn read_ahead_of_a_slow_oracle(stage: &mut StagedCluster<'_>) -> Played {
    faults::carry_out(&mut stage.simulation.world, AN_HOUR_BACK)?;
    stage.pass(Duration::from_secs(2))?;
    let ahead = Timestamp(stage.timestamp()?).plus(Duration::from_millis(500));
    stage.send(get("b", ahead.get())).map(drop)
}

/// A read has moved a commit ahead of the oracle. A blind write of the same key follows in two phases.
pub(super) fn blind_writes_come_quickly(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    read_ahead_of_a_slow_oracle(stage)?;
    let first = stage.timestamp()?;
    let second = stage.timestamp()?;
    let moved = stage.start(one_phase("a", first))?;
    stage.send(blind(prewrite("a", second)))?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", second, commit_ts))?;
    stage.acknowledge("a", second, commit_ts);
    stage.read_now("a")?;
    stage.wait(moved).map(drop)
}

/// A client reads five seconds ahead, and then within the gate's estimate. Each time another one commits, and reads.
pub(super) fn a_read_lies_ahead(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let ahead = Timestamp(stage.timestamp()?).plus(Duration::from_secs(5));
    let began = stage.simulation.world.now;
    stage.start(get("b", ahead.get()))?;
    stage.write_now("a")?;
    let took = stage.simulation.world.now.since(began);
    require(took < Duration::from_secs(1), "a commit must not wait for a read far ahead", took)?;
    stage.read_now("a")?;
    read_ahead_of_a_slow_oracle(stage)?;
    stage.write_now("a")?;
    stage.read_now("a")
}

/// The oracle's clock is set back an hour, and a client dies with a lock.
pub(super) fn the_clock_is_set_back(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    faults::carry_out(&mut stage.simulation.world, AN_HOUR_BACK)?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    stage.write_now("a")
}

/// A coordinator is asked for the safe points before it has replayed its log.
pub(super) fn the_coordinator_restarts(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.resolve_locks()?;
    let home = stage.simulation.world.home();
    let client = stage.client.clone();
    faults::rest_apply(&mut stage.simulation.world, home, MOMENT * 4);
    stage.restart(home)?;
    stage.run("the oracle", Box::pin(async move { client.safe_points().await })).map(drop)
}
