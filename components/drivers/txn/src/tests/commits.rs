//! Tests of the commit protocols (T22), of commits whose answers are lost (T23), and of the validation of reads (T24).

use std::sync::Arc;

use futures::FutureExt;
use mvcc::{Answer, Request};
use proto::kvrpcpb::{Mutation, PrewriteRequest};
use types::KeyRange;

use super::world::{Fate, SECOND, World};
use crate::{Error, Isolation, Protocol, Transaction, TxnOptions};

const PROTOCOLS: [Protocol; 3] = [Protocol::OnePhase, Protocol::Async, Protocol::TwoPhase];

fn is_prewrite(request: &Request) -> bool {
    matches!(request, Request::Prewrite(_))
}

/// Returns whether `request` is the one that commits a transaction in this protocol.
fn decides(protocol: Protocol, request: &Request) -> bool {
    if protocol == Protocol::TwoPhase { matches!(request, Request::Commit(_)) } else { is_prewrite(request) }
}

fn writer(world: &mut World, protocol: Protocol) -> Transaction {
    let txn = world.begin(protocol);
    txn.put("a", "1");
    txn.put("b", "1");
    txn
}

#[test]
fn a_commit_takes_the_fastest_protocol_that_fits() {
    let mut world = World::new(&["100"]);
    let mut protocol = |allowed, keys: std::ops::Range<u32>| {
        let txn = world.begin(allowed);
        keys.for_each(|key| txn.put(format!("{key:03}"), "1"));
        let commit_ts = world.run(txn.clone().commit()).ok();
        world.pass(SECOND);
        assert_eq!((txn.commit_ts(), world.locks()), (commit_ts, 0));
        txn.protocol()
    };
    assert_eq!(protocol(Protocol::OnePhase, 0..0), None);
    assert_eq!(protocol(Protocol::OnePhase, 100..400), Some(Protocol::OnePhase));
    assert_eq!(protocol(Protocol::OnePhase, 0..256), Some(Protocol::Async));
    assert_eq!(protocol(Protocol::OnePhase, 0..257), Some(Protocol::TwoPhase));
    PROTOCOLS.into_iter().for_each(|allowed| assert_eq!(protocol(allowed, 0..1), Some(allowed)));
}

#[test]
fn a_large_transaction_goes_in_bounded_requests() {
    let mut world = World::new(&["1"]);
    let txn = world.begin(Protocol::OnePhase);
    (0..1500).for_each(|key| txn.put(format!("{key:04}"), vec![1; 2000]));
    world.run(txn.commit()).unwrap();
    world.pass(SECOND);
    assert_eq!(
        world.count(|sent| matches!(sent, Request::Prewrite(sent) if sent.mutations.len() * 2000 > 256 << 10)),
        0
    );
    assert_eq!((world.locks(), world.data().matches('=').count()), (0, 1500));
}

#[test]
fn a_split_turns_one_phase_into_async() {
    let mut world = World::new(&[]);
    world.put(&["a"], "0");
    let txn = writer(&mut world, Protocol::OnePhase);
    world.shared.split("b");
    world.run(txn.clone().commit()).unwrap();
    assert_eq!((txn.protocol(), world.data().as_str()), (Some(Protocol::Async), "a=1 b=1"));
}

#[test]
fn a_snapshot_does_not_show_a_commit_that_was_called_after_its_beginning() {
    for protocol in PROTOCOLS {
        let mut world = World::new(&[]);
        world.put(&["c"], "0");
        let txn = writer(&mut world, protocol);
        let reader = world.begin(protocol);
        world.run(txn.commit()).unwrap();
        assert_eq!(world.run(reader.get("a")), Ok(None));
    }
}

#[test]
fn the_keys_tell_of_a_commit_whose_answers_are_lost() {
    for protocol in PROTOCOLS {
        let mut world = World::new(&[]);
        let txn = writer(&mut world, protocol);
        let mut fate = Fate::LoseAnswer;
        world.rule(move |request| match request {
            _ if decides(protocol, request) => std::mem::replace(&mut fate, Fate::Refuse),
            _ => Fate::Serve,
        });
        world.run(txn.commit()).unwrap();
        assert_eq!(world.data(), "a=1 b=1");
    }
}

#[test]
fn a_late_copy_cannot_commit_a_transaction_that_has_failed() {
    for protocol in PROTOCOLS {
        let mut world = World::new(&[]);
        let txn = writer(&mut world, protocol);
        world.rule(move |request| if decides(protocol, request) { Fate::Delay } else { Fate::Serve });
        assert!(matches!(world.run(txn.commit()), Err(Error::Request(_))));
        let late = world.shared.delayed.lock().remove(0);
        match world.serve("a", late) {
            Answer::Prewrite(response) => assert_ne!(response.errors, []),
            other => assert!(matches!(other, Answer::Commit(response) if response.error.is_some())),
        }
        assert_eq!(world.data(), "");
    }
}

#[test]
fn only_a_lost_answer_makes_a_commit_undetermined() {
    for (protocol, fate) in PROTOCOLS.into_iter().flat_map(|one| [(one, Fate::Refuse), (one, Fate::Delay)]) {
        let mut world = World::new(&[]);
        let txn = writer(&mut world, protocol);
        let mut is_cut = false;
        world.rule(move |request| {
            is_cut |= decides(protocol, request);
            if is_cut { fate } else { Fate::Serve }
        });
        assert_eq!(world.run(txn.commit()).unwrap_err().is_undetermined(), fate == Fate::Delay);
    }
}

#[test]
fn below_the_safe_point_a_missing_record_proves_nothing() {
    for protocol in PROTOCOLS {
        let mut world = World::new(&[]);
        let txn = writer(&mut world, protocol);
        let shared = Arc::clone(&world.shared);
        let start_ts = txn.start_ts().unwrap();
        world.rule(move |request| {
            if !decides(protocol, request) {
                return Fate::Serve;
            }
            // Raise only the txn safe point. After a recovery, the coordinator likewise does not know the GC safe
            // point.
            shared.safe_points.lock().txn = start_ts;
            Fate::Delay
        });
        assert!(world.run(txn.commit()).unwrap_err().is_undetermined());
    }
}

#[test]
fn a_commit_outlives_its_future() {
    let mut world = World::new(&["b"]);
    assert_eq!(writer(&mut world, Protocol::TwoPhase).commit().now_or_never(), None);
    world.pass(SECOND);
    assert_eq!((world.locks(), world.data().as_str()), (0, "a=1 b=1"));
}

#[test]
fn a_serializable_commit_checks_exactly_what_it_has_read() {
    let outcome = |isolation, change| {
        let mut world = World::new(&["c", "e"]);
        world.put(&["b", "d", "f"], "0");
        let client = world.client.clone();
        let txn = world.run(client.begin(TxnOptions { isolation, ..Default::default() })).unwrap();
        world.run(txn.scan(KeyRange::new("b", ""), 2)).unwrap();
        world.run(txn.batch_get(["b", "g", "h"])).unwrap();
        world.put(&[change], "1");
        world.run(txn.get_for_update("h"))?;
        world.run(txn.get_for_update("i"))?;
        world.run(txn.commit()).map(drop)
    };
    for read in ["b", "c", "d", "g", "h"] {
        assert_eq!(outcome(Isolation::Serializable, read), Err(Error::Conflict { key: read.into() }));
        assert_eq!(outcome(Isolation::Snapshot, read), Ok(()));
    }
    ["a", "d0", "f", "i"].into_iter().for_each(|unread| assert_eq!(outcome(Isolation::Serializable, unread), Ok(())));
}

#[test]
fn of_two_commits_that_lock_each_others_reads_one_wins() {
    let mut world = World::new(&["m"]);
    let [older, younger] = [("a", "z"), ("z", "a")].map(|(read, written)| {
        let txn = world.begin(Protocol::TwoPhase);
        world.run(txn.get(read)).unwrap();
        txn.put(written, "1");
        txn
    });
    let (older, younger) = world.run(futures::future::join(older.commit(), younger.commit()));
    assert_eq!((older, younger.map(drop)), (Err(Error::Conflict { key: "a".into() }), Ok(())));
    assert_eq!(world.data(), "a=1");
}

#[test]
fn a_moving_snapshot_waits_for_no_lock() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let start_version = world.run(client.timestamp()).unwrap().get();
    let txn = world.begin(Protocol::OnePhase);
    world.run(txn.get("a")).unwrap();
    let mutations = vec![Mutation { key: "a".into(), ..Default::default() }];
    let older =
        PrewriteRequest { mutations, primary_lock: "a".into(), start_version, lock_ttl: 3000, ..Default::default() };
    world.serve("a", older);
    world.put(&["b"], "1");
    assert_eq!(world.run(txn.get_for_update("b")), Err(Error::Conflict { key: "a".into() }));
}

#[test]
fn a_read_of_a_written_key_needs_no_validation() {
    let mut world = World::new(&[]);
    let txn = world.begin(Protocol::OnePhase);
    world.run(txn.get("a")).unwrap();
    txn.put("a", "1");
    world.run(txn.commit()).unwrap();
    assert_eq!(world.shared.sent.lock().len(), 2);
}

#[test]
fn unique_commits_share_no_timestamp_after_one_read_of_two_regions() {
    let mut world = World::new(&["m"]);
    world.client = world.client.with_unique_commits();
    let writers = ["a", "z"].map(|key| {
        let txn = world.begin(Protocol::OnePhase);
        txn.put(key, "1");
        txn
    });
    // After a read with a later timestamp, the store would compute the same timestamp for both commits: the read's plus
    // one.
    let client = world.client.clone();
    let ahead = world.run(client.timestamp()).unwrap().plus(SECOND / 10);
    world.run(client.snapshot(ahead).batch_get(["a", "z"])).unwrap();
    let [first, second] = writers.clone().map(|txn| world.run(txn.commit()).unwrap());
    assert_ne!(first, second);
    assert_eq!(writers.map(|txn| txn.protocol()), [Some(Protocol::TwoPhase); 2]);

    world.pass(SECOND);
    let spanning = world.begin(Protocol::OnePhase);
    ["b", "y"].iter().for_each(|key| spanning.put(key, "2"));
    let alone = world.begin(Protocol::OnePhase);
    alone.put("c", "3");
    let commits = [&spanning, &alone].map(|txn| world.run(txn.clone().commit()).unwrap());
    assert_eq!([spanning.protocol(), alone.protocol()], [Some(Protocol::TwoPhase), Some(Protocol::OnePhase)]);

    let snapshot = client.snapshot(world.run(client.timestamp()).unwrap());
    let scan = crate::VersionScan { limit: 9, is_backward: false, keys_only: false };
    let (pairs, _) = world.run(snapshot.scan_versioned(KeyRange::all(), scan)).unwrap();
    let found: Vec<_> = pairs.iter().map(|pair| pair.commit).collect();
    assert_eq!(found, [first, commits[0], commits[1], commits[0], second]);
    assert_eq!(world.run(snapshot.get_versioned("z".into())).unwrap().as_ref(), pairs.last());
}

#[test]
fn unique_commits_take_no_timestamp_that_shares_a_revision() {
    let mut world = World::new(&[]);
    let plain = world.client.clone();
    let unique = plain.with_unique_commits();
    let many = futures::future::try_join_all((0..crate::LOGICAL_BOUND).map(|_| plain.timestamp()));
    let last = world.run(many).unwrap().into_iter().max().unwrap();
    assert!(last.logical() >= crate::LOGICAL_BOUND, "other clients of the same oracle get each timestamp");
    assert!(world.run(unique.timestamp()).unwrap().physical_ms() > last.physical_ms());
}

#[test]
fn a_commit_at_the_leader_raises_the_newest_timestamp() {
    let mut world = World::new(&[]);
    world.client = world.client.with_unique_commits();
    world.put(&["read"], "");
    let txn = world.begin(Protocol::OnePhase);
    world.run(txn.get("read")).unwrap();
    txn.put("written", "");
    let commit_ts = world.run(txn.clone().commit()).unwrap();
    assert_eq!((txn.protocol(), world.client.newest_timestamp()), (Some(Protocol::OnePhase), commit_ts));
}
