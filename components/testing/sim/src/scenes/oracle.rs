//! Scenes of timestamps and of the oracle (T10, T11, T17).

use std::time::Duration;

use txn::TxnOptions;
use types::Timestamp;

use super::actors::Mishap;
use super::requests::{blind, get, one_phase, prewrite};
use super::stage::{MOMENT, Played, Stage};
use crate::faults::Fault;

const AN_HOUR_BACK: Fault = Fault::WallJump { by_ms: -3_600_000 };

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

/// Two blind commits of one key and the next transaction all fall into one millisecond of the oracle.
pub(super) fn blind_writes_come_quickly(stage: &mut Stage<'_>) -> Played {
    stage.open()?;
    stage.simulation.carry_out(AN_HOUR_BACK)?;
    let (home, now) = (stage.simulation.home(), stage.simulation.now);
    stage.simulation.nodes[home].time.stop(now, Duration::from_secs(1));
    let starts = [stage.timestamp()?, stage.timestamp()?];
    stage.send(get("b", starts[1]))?;
    for start_ts in starts {
        let commit_ts = stage.send(blind(one_phase("a", start_ts)))?.one_pc_commit_ts;
        stage.acknowledge("a", start_ts, commit_ts);
    }
    stage.read_now("a")
}

/// A client reads five seconds ahead. Another one commits, and reads.
pub(super) fn a_read_lies_ahead(stage: &mut Stage<'_>) -> Played {
    stage.open()?;
    let ahead = Timestamp(stage.timestamp()?).plus(Duration::from_secs(5));
    stage.start(get("b", ahead.get()))?;
    stage.write_now("a")?;
    stage.read_now("a")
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
