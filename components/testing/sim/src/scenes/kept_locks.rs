//! Scenes of pessimistic locks in a leader's memory: each planned end of a tenure keeps them (T27), and each loss is
//! harmless.

use std::time::Duration;

use txn::Error;
use types::Responder;

use super::actors::Watched;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::{self, Fault};
use crate::node::txn::kept::{HandoverFault, LockCounts, LockLoss};
use crate::world::transactions::with_state;

/// Time for an election.
const INTERREGNUM: Duration = Duration::from_secs(3);

/// Something that ends the tenure over a key.
type Ending = fn(&mut StagedCluster<'_>) -> Played;

/// A transfer, the source of a merge, a split, and the target of a merge, each with a key of its tenure.
const CHANGES: [(&str, Ending); 4] = [
    ("a", |stage| stage.lead("a", 2)),
    ("x", |stage| stage.merge()),
    ("a", |stage| stage.split("m")),
    ("a", |stage| stage.merge()),
];

/// Leaders move, and regions split and merge, each time under a lock. No transaction is aborted.
pub(super) fn locks_are_handed_over(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    for (key, change) in CHANGES {
        let holder = hold(stage, key)?;
        change(stage)?;
        let other = stage.begin()?;
        stage.write(&other, &[key]);
        let outcome = stage.commit(other)?;
        require(outcome.as_ref().is_err_and(Error::is_conflict), "the lock must keep a writer out", outcome)?;
        stage.write(&holder, &[key]);
        let outcome = stage.commit(holder)?;
        require(outcome.is_ok(), "the holder must commit", outcome)?;
    }
    let counts = counts(stage);
    require(counts.handed_over == 4 && counts.lost.iter().all(|lost| *lost == 0), "no lock may get lost", counts)
}

/// The leader's process ends and starts again at once. Then all processes do. Then the leader stops without a transfer.
pub(super) fn a_crash_loses_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    lose(stage, "a", LockLoss::Crash, |stage| stage.restart(0))?;
    lose(stage, "a", LockLoss::Crash, |stage| (0..3).try_for_each(|node| stage.restart(node)))?;
    lose(stage, "a", LockLoss::Crash, |stage| {
        let (node, _) = stage.leader(b"a")?;
        faults::carry_out(&mut stage.simulation.world, Fault::StopInOrder { node })?;
        stage.pass(INTERREGNUM)
    })
}

/// The leader is cut off. Later a store builds the leader's peer anew.
pub(super) fn an_election_loses_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    lose(stage, "a", LockLoss::Election, |stage| {
        stage.isolate(INTERREGNUM * 2)?;
        stage.await_successor()?;
        stage.pass(INTERREGNUM * 2)
    })?;
    lose(stage, "a", LockLoss::Election, |stage| {
        let (leader, view) = stage.leader(b"a")?;
        stage.simulation.world.run(leader, true, |running, _| {
            running.stepper.handle().rebuild(view.descriptor.id, Responder::new(drop));
        })?;
        stage.pass(INTERREGNUM)
    })
}

pub(super) fn a_failed_handover_loses_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    lose_at_each_change(stage, HandoverFault::Fails, LockLoss::FailedHandover)
}

pub(super) fn a_late_handover_loses_a_lock(stage: &mut StagedCluster<'_>) -> Played {
    lose_at_each_change(stage, HandoverFault::Waits(INTERREGNUM * 2), LockLoss::LateHandover)
}

/// Two transactions lose their locks, and write nothing. Another one changes the key of the second.
pub(super) fn transactions_without_writes_lose_locks(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let first = hold(stage, "a")?;
    let second = hold(stage, "b")?;
    stage.restart(0)?;
    stage.write_now("b")?;
    let outcomes = (stage.commit(first)?, stage.commit(second)?);
    require(matches!(outcomes, (Ok(()), Err(Error::Conflict { .. }))), "only the second must fail", outcomes)
}

fn lose_at_each_change(stage: &mut StagedCluster<'_>, fault: HandoverFault, loss: LockLoss) -> Played {
    stage.open()?;
    with_state(&stage.simulation.world, |state| state.handover_fault = Some(fault));
    CHANGES.into_iter().try_for_each(|(key, change)| lose(stage, key, loss, change))
}

/// A transaction loses its lock in this way, another one writes the key, and the first one tries to overwrite that.
fn lose(stage: &mut StagedCluster<'_>, key: &'static str, loss: LockLoss, ending: Ending) -> Played {
    let holder = hold(stage, key)?;
    let mut lost = counts(stage).lost;
    lost[loss as usize] += 1;
    ending(stage)?;
    stage.write_now(key)?;
    stage.write(&holder, &[key]);
    let outcome = stage.commit(holder)?;
    require(outcome == Err(Error::Conflict { key: key.into() }), "the holder must fail", outcome)?;
    stage.until("the loss is counted", |simulation| {
        with_state(&simulation.world, |state| state.lock_counts().lost) == Some(lost)
    })
}

/// A transaction with a lock that is only in memory.
fn hold(stage: &mut StagedCluster<'_>, key: &'static str) -> Played<Watched> {
    stage.put(key)?;
    // A merge needs members that have caught up.
    stage.pass(MOMENT * 10)?;
    let before = counts(stage).kept;
    let holder = stage.begin()?;
    stage.lock(&holder, key)?;
    require(counts(stage).kept == before + 1, "the lock must stay in memory", counts(stage)).map(|()| holder)
}

fn counts(stage: &StagedCluster<'_>) -> LockCounts {
    with_state(&stage.simulation.world, |state| state.lock_counts()).unwrap_or_default()
}
