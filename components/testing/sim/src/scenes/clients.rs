//! Scenes of the crate `txn` as a client: commits, waits, doubt and validation (T16, T22 to T24).

use std::time::Duration;

use proto::kvrpcpb::Op;
use txn::{Error, TxnOptions};
use types::KeyRange;

use super::actors::Mishap;
use super::requests::{EXPIRY, one_phase_of};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::check::txn::TxnEvent;

/// A client believes that two keys share a region, and commits them in one phase.
pub(super) fn a_split_divides_a_commit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.read_now("a")?;
    stage.split("b")?;
    let writer = stage.begin()?;
    stage.write(&writer, &["a", "c"]);
    let outcome = stage.commit(writer)?;
    require(outcome.is_ok(), "the commit must succeed", outcome)
}

/// A reader begins. Then an older transaction commits, and the reader reads.
pub(super) fn an_older_transaction_commits(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let writer = stage.begin()?;
    let reader = stage.begin()?;
    stage.write(&writer, &["a"]);
    let outcome = stage.commit(writer)?;
    require(outcome.is_ok(), "the commit must succeed", outcome)?;
    stage.read(&reader, "a")?;
    stage.commit(reader).map(drop)
}

/// Two transactions lock two keys of two stores in opposite orders.
pub(super) fn two_locks_close_a_cycle(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.tell(TxnEvent::Faults(false));
    let first = stage.begin()?;
    let second = stage.begin()?;
    stage.start_lock(&first, "a")?;
    stage.start_lock(&second, "x")?;
    let waits = stage.start_lock(&first, "x")?;
    let closes = stage.start_lock(&second, "a")?;
    let outcomes = (stage.wait(waits)?, stage.wait(closes)?);
    let has_one_victim = matches!(outcomes, (Ok(()), Err(Error::Deadlock { .. })));
    require(has_one_victim, "the wait that closes the cycle must fail, and no other", outcomes)
}

/// One transaction waits for a prewritten lock, and another prewrite of that lock's transaction meets the waiter's
/// lock.
pub(super) fn a_prewrite_closes_a_cycle(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.tell(TxnEvent::Faults(false));
    let holder = stage.begin()?;
    let writer = stage.begin()?;
    stage.start_lock(&holder, "x")?;
    stage.write(&writer, &["a", "x"]);
    stage.start_commit(writer)?;
    stage.pass(MOMENT)?;
    let waits = stage.start_lock(&holder, "a")?;
    let locked = stage.wait(waits)?;
    require(locked.is_ok(), "the wait must end with the lock", locked)
}

/// No prewrite of an async commit gets an answer, and a reader commits the transaction before its client gives up.
pub(super) fn a_resolver_commits_in_doubt(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let (client, tap) = stage.tapped_client();
    let options = TxnOptions { lock_ttl: Some(EXPIRY / 2), ..TxnOptions::default() };
    let writer = stage.begin_with(&client.with_timeout(Duration::from_millis(1500)), options)?;
    stage.write(&writer, &["a", "x"]);
    tap.set(Mishap::LosesAnswers);
    let commit = stage.start_commit(writer)?;
    stage.pass(EXPIRY)?;
    stage.read_now("a")?;
    let outcome = stage.wait(commit)?;
    require(outcome.is_ok(), "the client must learn of its commit", outcome)
}

/// A commit in one phase gets no answer. Its client stands still until the version is overwritten and collected.
pub(super) fn a_commit_is_swept_in_doubt(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let (client, tap) = stage.tapped_client();
    let writer = stage.begin_with(&client, TxnOptions::default())?;
    stage.write(&writer, &["a"]);
    tap.set(Mishap::LosesAnswers);
    let commit = stage.start_commit(writer)?;
    stage.pass(MOMENT)?;
    tap.set(Mishap::HoldsRequests);
    stage.put("a")?;
    stage.resolve_locks()?;
    stage.gc()?;
    tap.set(Mishap::None);
    let outcome = stage.wait(commit)?;
    require(outcome.as_ref().is_err_and(Error::is_undetermined), "the outcome must be unknown", outcome)
}

/// Two transactions find a range empty, and each puts a key into it.
pub(super) fn two_scans_miss_each_other(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let first = stage.begin()?;
    let second = stage.begin()?;
    for (transaction, key) in [(&first, "a"), (&second, "b")] {
        stage.scan(transaction, KeyRange::new("a", "c"))?;
        stage.write(transaction, &[key]);
    }
    let outcomes = (stage.commit(first)?, stage.commit(second)?);
    require(outcomes.0.is_ok(), "the first commit must succeed", outcomes)
}

/// A transaction has read a key that is then deleted and collected. It commits in a store that has an old safe point.
pub(super) fn a_read_key_is_deleted_and_swept(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.put("a")?;
    let skewed = stage.begin()?;
    stage.read(&skewed, "a")?;
    stage.write(&skewed, &["x"]);
    let start_ts = stage.timestamp()?;
    stage.send(one_phase_of(Op::Del, "a", start_ts))?;
    stage.resolve_locks()?;
    stage.gc()?;
    stage.commit(skewed).map(drop)
}

/// The prewrite of a commit in two phases is late. A reader begins meanwhile, and reads the key before and after it.
pub(super) fn a_reader_overtakes_a_prewrite(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let (client, tap) = stage.tapped_client();
    let writer = stage.begin_with(&client, TxnOptions::default())?;
    stage.read(&writer, "x")?;
    stage.write(&writer, &["a"]);
    tap.set(Mishap::HoldsRequests);
    let commit = stage.start_commit(writer)?;
    stage.pass(MOMENT)?;
    let reader = stage.begin()?;
    stage.read(&reader, "a")?;
    tap.set(Mishap::None);
    let outcome = stage.wait(commit)?;
    require(outcome.is_ok(), "the commit must succeed", outcome)?;
    stage.read(&reader, "a")?;
    stage.commit(reader).map(drop)
}

/// A transaction has read a key of another region, and that key changes before the commit.
pub(super) fn a_validation_fails(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let skewed = stage.begin()?;
    stage.read(&skewed, "a")?;
    stage.write(&skewed, &["x"]);
    stage.write_now("a")?;
    let outcome = stage.commit(skewed)?;
    require(outcome.as_ref().is_err_and(Error::is_conflict), "the commit must have a conflict", outcome)?;
    stage.read_now("x")
}
