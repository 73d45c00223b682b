//! Tests of in-memory pessimistic locks that are lost with their leader. Each affected transaction either commits as if
//! it had kept its locks, or gets a conflict.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mvcc::Request;

use super::world::{Fate, SECOND, World};
use crate::{Error, Isolation, Protocol, Transaction, TxnOptions};

/// Returns a transaction that has locked its primary key `a`, and then `b`. It has lost the lock of the key `lost`, and
/// also that of the other key if both share a region.
fn after_a_loss(borders: &[&str], options: TxnOptions, lost: &str) -> (World, Transaction) {
    let mut world = World::new(borders);
    let client = world.client.clone();
    let txn = world.run(client.begin(options)).unwrap();
    for key in ["a", "b"] {
        world.run(txn.get_for_update(key)).unwrap();
    }
    world.shared.elect(lost);
    assert_eq!(world.locks(), borders.len());
    (world, txn)
}

/// Runs a check for each protocol and isolation, in one region and in two, with each lost key, and with and without a
/// write.
fn in_each_case(check: impl Fn(World, Transaction, &'static str, bool)) {
    for commit in [Protocol::OnePhase, Protocol::Async, Protocol::TwoPhase] {
        for isolation in [Isolation::Serializable, Isolation::Snapshot] {
            for (borders, lost) in [(&[][..], "b"), (&["b"], "a"), (&["b"], "b")] {
                for writes in [false, true] {
                    let options = TxnOptions { commit, isolation, ..TxnOptions::default() };
                    let (world, txn) = after_a_loss(borders, options, lost);
                    if writes {
                        txn.put("a", "own");
                    }
                    check(world, txn, lost, writes);
                }
            }
        }
    }
}

#[test]
fn a_lost_lock_of_an_unchanged_key_is_taken_again() {
    in_each_case(|mut world, txn, _, writes| {
        world.run(txn.commit()).unwrap();
        world.pass(SECOND / 10);
        assert_eq!((world.data().as_str(), world.locks()), (if writes { "a=own" } else { "" }, 0));
    });
}

#[test]
fn a_lost_lock_of_a_changed_key_is_a_conflict_even_without_a_write() {
    in_each_case(|mut world, txn, lost, _| {
        world.put(&[lost], "other");
        // A second request for the lock would find the new value, and the commit would then pass its check.
        world.run(txn.get_for_update(lost)).unwrap();
        assert_eq!(world.run(txn.commit()), Err(Error::Conflict { key: lost.into() }));
        world.pass(SECOND / 10);
        assert_eq!((world.data(), world.locks()), (format!("{lost}=other"), 0));
    });
}

#[test]
fn a_lost_lock_that_another_transaction_holds_is_a_conflict() {
    in_each_case(|mut world, txn, lost, _| {
        let other = world.begin(Protocol::OnePhase);
        world.run(other.get_for_update(lost)).unwrap();
        assert_eq!(world.run(txn.commit()), Err(Error::Conflict { key: lost.into() }));
        world.run(other.commit()).unwrap();
    });
}

#[test]
fn heartbeats_for_a_lost_primary_neither_fail_the_transaction_nor_keep_its_other_locks() {
    for is_wanted in [false, true] {
        let (mut world, txn) = after_a_loss(&["b"], TxnOptions::default(), "a");
        world.pass(4 * SECOND);
        assert!(world.count(|request| matches!(request, Request::HeartBeat(_))) > 0);
        if is_wanted {
            world.put(&["b"], "other");
        }
        let failure = is_wanted.then(|| Error::Conflict { key: "b".into() });
        assert_eq!(world.run(txn.commit()).err(), failure);
    }
}

#[test]
fn a_late_copy_of_a_request_takes_a_lost_lock_again_only_for_an_unchanged_key() {
    for is_changed in [false, true] {
        let (mut world, txn) = after_a_loss(&[], TxnOptions::default(), "a");
        if is_changed {
            world.put(&["a"], "other");
        }
        let first = world.shared.sent.lock().iter().find(|sent| matches!(sent, Request::PessimisticLock(_))).cloned();
        world.serve("a", first.unwrap());
        assert_eq!(world.locks(), usize::from(!is_changed));
        txn.put("a", "own");
        assert_eq!(world.run(txn.commit()).err(), is_changed.then(|| Error::Conflict { key: "a".into() }));
    }
}

#[test]
fn a_serializable_transaction_never_sees_two_moments_behind_a_lost_lock() {
    let (mut world, txn) = after_a_loss(&[], TxnOptions::default(), "a");
    world.put(&["a", "c"], "other");
    assert_eq!(world.run(txn.get_for_update("c")), Err(Error::Conflict { key: "a".into() }));
}

#[test]
fn a_commit_without_an_answer_is_found_after_a_loss() {
    let (mut world, txn) = after_a_loss(&[], TxnOptions::default(), "a");
    let mut fates = [Fate::LoseAnswer].into_iter();
    world.rule(move |request| match request {
        Request::Prewrite(_) => fates.next().unwrap_or(Fate::Serve),
        _ => Fate::Serve,
    });
    txn.put("a", "own");
    world.run(txn.commit()).unwrap();
    assert_eq!(world.data(), "a=own");
}

#[test]
fn transact_runs_again_after_a_lost_lock() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let shared = Arc::clone(&world.shared);
    let is_first = Arc::new(AtomicBool::new(true));
    let append = move |txn: Transaction| {
        let shared = Arc::clone(&shared);
        let is_first = is_first.swap(false, Ordering::Relaxed);
        async move {
            let value = txn.get_for_update("a").await?.unwrap_or_default();
            if is_first {
                shared.elect("a");
                let other = shared.client().begin(TxnOptions::default()).await?;
                other.put("a", "other,");
                other.commit().await?;
            }
            txn.put("a", [&value[..], b"own"].concat());
            Ok::<_, Error>(())
        }
    };
    world.run(client.transact(append)).unwrap();
    assert_eq!(world.data(), "a=other,own");
}
