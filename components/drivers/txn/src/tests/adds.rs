//! Tests of atomic adds to counters, which lock their keys only during the commit (T33).

use std::cell::Cell;

use bytes::Bytes;
use futures::future::{join, try_join_all};
use mvcc::Request;
use types::KeyRange;

use super::world::{SECOND, World};
use crate::{Error, Protocol, Transaction};

fn number(number: i64) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

#[test]
fn adders_run_once_in_any_order_of_their_keys() {
    let mut world = World::new(&["b"]);
    let client = world.client.clone();
    let runs = &Cell::new(0);
    let adder = |at: usize| {
        client.transact(move |txn: Transaction| async move {
            runs.set(runs.get() + 1);
            txn.get("unchanged").await?;
            txn.add(["a", "b"][at % 2], 3);
            txn.add(["b", "a"][at % 2], -1);
            Ok::<_, Error>(())
        })
    };
    world.run(try_join_all((0..16).map(adder))).unwrap();
    let txn = world.begin(Protocol::OnePhase);
    assert_eq!(world.run(txn.batch_get(["a", "b"])), Ok(vec![Some(number(16)); 2]));
    assert_eq!(runs.get(), 16);
}

#[test]
fn each_kind_of_read_sees_the_newest_sum() {
    for read in 0..5 {
        let mut world = World::new(&[]);
        let txn = world.begin(Protocol::OnePhase);
        txn.add("a", 1);
        txn.add("a", 2);
        world.write(|other| other.add("a", 10)).unwrap();
        let value = match read {
            0 => world.run(txn.get("a")).unwrap(),
            1 => world.run(txn.batch_get(["a"])).unwrap().remove(0),
            2 => world.run(txn.scan(KeyRange::all(), 1)).unwrap().pop().map(|pair| pair.1),
            3 => world.run(txn.range(..).first()).unwrap().map(|pair| pair.1),
            _ => world.run(txn.range(..).skip_locked().first()).unwrap().map(|pair| pair.1),
        };
        assert_eq!(value, Some(number(13)), "{read}");
    }
}

#[test]
fn adds_and_writes_count_in_their_order() {
    let mut world = World::new(&[]);
    world.write(|txn| ["a", "b", "c"].into_iter().for_each(|key| txn.add(key, 100))).unwrap();
    let mixed = |txn: &Transaction| {
        txn.add("a", 1);
        txn.put("a", number(5));
        txn.add("a", 2);
        txn.delete("b");
        txn.add("b", 3);
        txn.add("c", 4);
        txn.delete("c");
    };
    world.write(mixed).unwrap();
    let txn = world.begin(Protocol::OnePhase);
    assert_eq!(world.run(txn.batch_get(["a", "b", "c"])), Ok(vec![Some(number(7)), Some(number(3)), None]));
    txn.add("d", 1);
    txn.insert("d", "x");
    assert_eq!(world.run(txn.commit()), Err(Error::AlreadyExists { key: "d".into() }));
}

#[test]
fn an_overflow_or_a_wrong_length_ends_the_transaction_without_an_effect() {
    for (value, words) in [(number(i64::MAX), "does not fit i64"), ("12".into(), "has 2 bytes")] {
        let mut world = World::new(&[]);
        world.write(|txn| txn.put("b", value)).unwrap();
        let before = world.data();
        let error = world.write(|txn| ["a", "b"].into_iter().for_each(|key| txn.add(key, 1))).unwrap_err();
        assert!(
            matches!(&error, Error::CannotAdd { key, reason } if key == "\"b\"" && reason.contains(words)),
            "{error}"
        );
        assert_eq!((world.data(), world.locks()), (before, 0));
    }
}

#[test]
fn an_add_behind_a_lost_lock_overwrites_no_other_add() {
    let mut world = World::new(&[]);
    let txn = world.begin(Protocol::OnePhase);
    txn.add("a", 1);
    world.run(txn.get("a")).unwrap();
    world.shared.elect("a");
    world.write(|other| other.add("a", 10)).unwrap();
    assert_eq!(world.run(txn.commit()), Err(Error::Conflict { key: "a".into() }));
}

#[test]
fn a_stream_over_the_sum_conflicts_only_at_other_keys() {
    for is_reverse in [false, true] {
        for (written, conflicts) in [("a", true), ("c", true), ("y", false)] {
            let mut world = World::new(&[]);
            let txn = world.begin(Protocol::OnePhase);
            txn.add("b", 1);
            world.write(|other| other.add("b", 10)).unwrap();
            let scan = if is_reverse { txn.range(.."x").reverse() } else { txn.range(.."x") };
            assert_eq!(world.run(scan.all()), Ok(vec![(Bytes::from("b"), number(11))]));
            world.put(&[written], "1");
            let expected = conflicts.then(|| Error::Conflict { key: written.into() });
            assert_eq!(world.run(txn.commit()).err(), expected, "{is_reverse} {written}");
        }
    }
}

fn counters() -> Vec<String> {
    Vec::from_iter((0..1000).map(|at| format!("k{at:03}")))
}

#[test]
fn a_thousand_counters_take_few_requests_also_past_a_busy_one() {
    for (is_busy, most) in [(false, 10), (true, 40)] {
        let mut world = World::new(&["k300"]);
        world.write(|txn| txn.add("k700", 10)).unwrap();
        let (other, txn) = (world.begin(Protocol::OnePhase), world.begin(Protocol::OnePhase));
        if is_busy {
            other.add("k500", 100);
            world.run(other.get("k500")).unwrap();
        }
        counters().into_iter().for_each(|key| txn.add(key, 1));
        let pause = world.client.host().sleep(SECOND / 2);
        let late = async {
            pause.await;
            other.commit().await
        };
        let (first, second) = world.run(join(txn.commit(), late));
        assert_eq!((first.err(), second.err()), (None, None));
        let requests = world.count(|sent| matches!(sent, Request::PessimisticLock(_)));
        assert!(requests <= most, "{requests}");
        let mut expected = vec![Some(number(1)); 1000];
        (expected[500], expected[700]) = (Some(number(if is_busy { 101 } else { 1 })), Some(number(11)));
        let reader = world.begin(Protocol::OnePhase);
        assert_eq!(world.run(reader.get_many(counters())), Ok(expected));
    }
}

#[test]
fn an_overflow_among_many_counters_leaves_no_lock() {
    let mut world = World::new(&[]);
    world.write(|txn| txn.add("k100", i64::MAX)).unwrap();
    let error = world.write(|txn| counters().into_iter().for_each(|key| txn.add(key, 1))).unwrap_err();
    assert!(matches!(error, Error::CannotAdd { .. }), "{error}");
    assert_eq!(world.locks(), 0);
}
