//! Tests of *commands*, which are calls of stored procedures at a region's leader, and of their group commit (N1 to
//! N5). Also tests the keep-alives of leases that need no write (X12).
//!
//! A caller that has lost an answer *retires* its command, so that the command cannot run later. A *tenure* is the
//! leadership of one range in one term.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::{join, join_all};
use mvcc::{Answer, Request};
use proto::txn::command_response::Outcome;
use types::{KeyRange, Timestamp};

use super::leases::{MOMENT, begin, reaper, world};
use super::world::{Fate, SECOND, World};
use crate::{Answering, Done, Error, Footprint, LeaseId, Leases, Procedure, Transaction};

/// Appends a letter to the value of a key, and answers with all values below `k`.
pub const APPEND: Procedure = Procedure { number: 100, adds_no_data: false, run: run_append };

fn run_append<'a>(_: &'a Leases, txn: &'a Transaction, key: Bytes) -> Answering<'a> {
    Box::pin(async move {
        txn.put(&key, [&txn.get(&key).await?.unwrap_or_default()[..], b"x"].concat());
        Ok(txn.scan(KeyRange::prefix("k"), usize::MAX).await?.into_iter().flat_map(|(_, value)| value).collect())
    })
}

/// Calls `APPEND`. The call does not declare the key that it writes, so the leader must find it by a first, trial run.
pub async fn append(leases: &Leases, key: &'static str) -> Result<Option<Done>, Error> {
    leases.submit(APPEND, key.into(), &Footprint { keys: Vec::new(), ranges: vec![KeyRange::prefix("k")] }).await
}

/// Returns a world in which `k` has one letter. The leader has already fetched its first timestamp from the TSO.
fn warm_world() -> (World, Leases) {
    let (mut world, leases) = world();
    world.run(append(&leases, "k")).unwrap().unwrap();
    world.shared.sent.lock().clear();
    (world, leases)
}

fn strike_first_command(world: &World, fate: Fate) {
    let mut fate = Some(fate);
    world.rule(move |request| fate.take_if(|_| matches!(request, Request::Command(_))).unwrap_or(Fate::Serve));
}

#[test]
fn the_writers_of_one_key_share_a_group_and_see_each_other() {
    let (mut world, leases) = warm_world();
    let questions = world.shared.timestamp_questions.load(Ordering::SeqCst);
    let all = world.run(join_all((0..100).map(|_| append(&leases, "k"))));
    assert_eq!(world.count(|request| matches!(request, Request::Group(_))), 1);
    assert_eq!(world.shared.timestamp_questions.load(Ordering::SeqCst), questions + 1);
    let mut all: Vec<Done> = all.into_iter().map(|done| done.unwrap().unwrap()).collect();
    all.sort_by_key(|done| done.at);
    for (place, done) in all.into_iter().enumerate() {
        assert_eq!(done.answer.len(), place + 2);
        assert_eq!(world.run(leases.client().snapshot(done.at).get("k")).unwrap(), Some(done.answer));
    }
}

#[test]
fn a_lost_answer_is_made_anew_also_after_a_split_and_later_writes() {
    let (mut world, leases) = warm_world();
    strike_first_command(&world, Fate::LoseAnswer);
    let shared = world.shared.clone();
    let later = async {
        append(&leases, "k5").await.unwrap().unwrap();
        shared.split("k1");
    };
    let (lost, ()) = world.run(join(append(&leases, "k5"), later));
    assert_eq!(lost.unwrap().unwrap().answer, "xx");
    assert_eq!(world.data(), "k=x k5=xx");
}

#[test]
fn after_a_late_answer_a_command_waits_for_the_rest_of_its_time() {
    let (mut world, leases) = warm_world();
    world.rule(|request| if matches!(request, Request::Command(_)) { Fate::Slow } else { Fate::Serve });
    assert_eq!(world.run(append(&leases, "k")).unwrap().unwrap().answer, "xx");
    assert_eq!(world.count(|request| matches!(request, Request::Command(_))), 2);
}

#[test]
fn a_renewal_with_ttl_slack_shares_no_group_with_other_writes() {
    let (mut world, leases) = world();
    let lease = world.run(leases.clone().with_ttl_slack().grant(60 * SECOND)).unwrap();
    world.run(lease.keep_alive()).unwrap();
    world.shared.sent.lock().clear();
    let (granted, renewed) = world.run(join(leases.grant_as(LeaseId(1), SECOND), lease.keep_alive()));
    assert!(granted.is_ok() && renewed.is_ok());
    assert_eq!(world.count(|request| matches!(request, Request::Group(_))), 2);
}

#[test]
fn a_retired_command_runs_in_no_tenure() {
    let (mut world, leases) = warm_world();
    strike_first_command(&world, Fate::Delay);
    assert_eq!(world.run(append(&leases, "k")).unwrap().unwrap().answer, "xx");
    let late = world.shared.delayed.lock().pop().unwrap();
    for _ in 0..2 {
        let answer = world.serve("k", late.clone());
        assert!(matches!(answer, Answer::Command(response) if matches!(response.outcome, Some(Outcome::Fence(_)))));
        world.shared.elect("k");
    }
    assert_eq!(world.data(), "k=xx");
}

#[test]
fn a_command_that_cannot_be_retired_is_undetermined() {
    let (mut world, leases) = warm_world();
    world.rule(|request| match request {
        Request::Command(_) => Fate::LoseAnswer,
        Request::Retire(_) => Fate::Refuse,
        _ => Fate::Serve,
    });
    assert!(world.run(append(&leases, "k")).is_err_and(|error| error.is_undetermined()));
    assert_eq!(world.data(), "k=xx");
}

#[test]
fn a_command_leaves_its_group_alone() {
    let (mut world, leases) = warm_world();
    let holder = begin(&mut world, &leases);
    world.run(holder.get_for_update("k1")).unwrap();
    holder.put("k1", "y");
    let commit = async {
        leases.client().host().sleep(SECOND).await;
        holder.commit().await.unwrap()
    };
    let (all, committed) = world.run(join(join_all(["k1", "z", "k2"].map(|key| append(&leases, key))), commit));
    let is_later = |done: Result<Option<Done>, Error>| done.unwrap().map(|done| done.at > committed);
    assert_eq!(Vec::from_iter(all.into_iter().map(is_later)), [Some(true), None, Some(false)]);
    assert_eq!(world.data(), "k=x k1=yx k2=x");
}

#[test]
fn a_large_range_is_left_to_a_transaction() {
    let (mut world, leases) = warm_world();
    world.write(|txn| (0..1023).for_each(|number| txn.put(format!("k/{number}"), ""))).unwrap();
    assert!(world.run(append(&leases, "k1")).unwrap().is_some());
    assert!(world.run(append(&leases, "k1")).unwrap().is_none());
}

#[test]
fn a_group_commits_above_a_read_that_is_ahead_of_the_oracle() {
    let (mut world, leases) = warm_world();
    let ahead: Timestamp = world.run(leases.client().timestamp()).unwrap().plus(MOMENT);
    world.run(leases.client().snapshot(ahead).get("k")).unwrap();
    assert!(world.run(append(&leases, "k")).unwrap().unwrap().at > ahead);
}

#[test]
fn an_old_store_gets_transactions_and_one_command_in_ten_seconds() {
    let (mut world, leases) = world();
    world.shared.is_released.store(true, Ordering::SeqCst);
    let lease = world.run(leases.grant_as(LeaseId(1), 60 * SECOND)).unwrap();
    for commands in [1, 1, 2] {
        assert_eq!(world.run(lease.keep_alive()).unwrap(), 60 * SECOND);
        assert_eq!(world.count(|request| matches!(request, Request::Command(_))), commands);
        world.pass(6 * SECOND);
    }
}

/// A serializable commit within one region is sent as one command, which also validates its reads (N6).
#[test]
fn a_commit_with_a_read_of_another_key_takes_one_call_and_allows_no_write_skew() {
    for fate in [Fate::Serve, Fate::LoseAnswer, Fate::Delay] {
        let (mut world, leases) = warm_world();
        let both = [("a", "b"), ("b", "a")].map(|(read, written)| {
            let txn = begin(&mut world, &leases);
            world.run(txn.get(read)).unwrap();
            txn.put(written, "1");
            txn
        });
        strike_first_command(&world, fate);
        let results = world.run(join_all(both.clone().map(Transaction::commit)));
        let winner = usize::from(fate == Fate::Delay);
        assert_eq!(both[winner].protocol(), Some(crate::Protocol::OnePhase));
        assert!(results[winner].is_ok() && results[1 - winner].as_ref().is_err_and(Error::is_conflict), "{results:?}");
        assert_eq!(world.data(), ["b=1 k=x", "a=1 k=x"][winner]);
    }
}

/// A delayed grant must not bring back a lease that was revoked meanwhile (F4).
#[test]
fn a_late_grant_does_not_follow_the_revoke_of_its_id() {
    let (mut world, leases) = world();
    world.run(leases.grant_as(LeaseId(1), 60 * SECOND)).unwrap();
    world.rule(|request| if matches!(request, Request::Command(_)) { Fate::Delay } else { Fate::Refuse });
    assert!(world.run(leases.grant_as(LeaseId(2), 60 * SECOND)).is_err_and(|error| error.is_undetermined()));
    world.rule(|_| Fate::Serve);
    assert_eq!(world.run(leases.revoke(LeaseId(2))).unwrap(), None);
    let late = world.shared.delayed.lock().pop().unwrap();
    world.serve("z", late);
    assert_eq!(world.run(leases.list(None, 9)).unwrap(), [LeaseId(1)]);
}

#[test]
fn a_renewal_counts_from_its_arrival_also_if_it_is_refused() {
    let (mut world, leases) = world();
    let lease = world.run(leases.with_timeout(SECOND).grant(3 * SECOND)).unwrap();
    let _reaper = reaper(&world);
    world.rule(|request| if matches!(request, Request::Group(_)) { Fate::Refuse } else { Fate::Serve });
    for _ in 0..5 {
        assert!(world.run(lease.keep_alive()).is_err_and(|error| !error.is_final()));
        world.pass(SECOND);
    }
    world.pass(SECOND);
    assert_eq!(world.run(leases.list(None, 9)).unwrap(), [lease.id()]);
    world.pass(SECOND + MOMENT);
    assert_eq!(world.run(leases.list(None, 9)).unwrap(), []);
    assert!(world.count(|request| matches!(request, Request::Renewal(_))) < 8, "the reaper waits for the named time");
}
