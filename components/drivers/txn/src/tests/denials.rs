//! Tests of how the client behaves when it lacks permissions (J12), and when it finds malformed records that none of
//! our clients would write (J14).

use std::sync::atomic::Ordering;
use std::time::Duration;

use layer::Executor;
use mvcc::Request;
use observe::{LeaseMetrics, Registry};
use types::error::DENIED;
use types::{ClusterId, ErrorKind, KeyRange, StoreId, Timestamp};

use super::leases::{data, put, reaper, world};
use super::world::{Fate, SECOND, World, denial};
use crate::lease_records::Countdown;
use crate::watch::{Hold, Start, WatchOptions};
use crate::{Error, LeaseId, LongRead, Protocol};

#[test]
fn a_denied_scan_is_sent_once() {
    let mut world = World::new(&[]);
    let txn = world.begin(Protocol::OnePhase);
    world.rule(|_| Fate::Deny);
    let error = world.run(txn.scan(KeyRange::all(), 100)).unwrap_err();
    assert!(error.kind() == ErrorKind::Denied && error.to_string().starts_with(DENIED), "{error}");
    assert_eq!(world.count(|sent| matches!(sent, Request::Scan(_))), 1);
}

#[test]
fn a_denial_leaves_a_commit_unknown_only_after_a_lost_answer() {
    for protocol in [Protocol::OnePhase, Protocol::Async, Protocol::TwoPhase] {
        for (first, kind, stored) in
            [(Fate::LoseAnswer, ErrorKind::Undetermined, "a=1"), (Fate::Deny, ErrorKind::Denied, "")]
        {
            let mut world = World::new(&[]);
            let txn = world.begin(protocol);
            txn.put("a", "1");
            let mut is_revoked = false;
            world.rule(move |request| {
                if is_revoked {
                    return Fate::Deny;
                }
                is_revoked = matches!(request, Request::Commit(_))
                    || matches!(request, Request::Prewrite(_)) && protocol != Protocol::TwoPhase;
                if is_revoked { first } else { Fate::Serve }
            });
            let began = world.shared.now();
            let error = world.run(txn.commit()).unwrap_err();
            assert!(error.kind() == kind && error.to_string().contains(DENIED), "{protocol:?}: {error}");
            assert!(world.shared.now().since(began) < SECOND);
            world.pass(5 * SECOND);
            world.rule(|_| Fate::Serve);
            assert_eq!(world.data(), stored, "{protocol:?}");
        }
    }
}

#[test]
fn a_watch_ends_when_its_hold_is_denied_and_a_long_read_needs_none() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let options = WatchOptions { hold: Some(Hold::new("one").lasting(4 * SECOND)), ..WatchOptions::default() };
    let mut watch = world.run(client.watch(ClusterId(1), KeyRange::all(), Start::Now, options)).unwrap();
    world.shared.denies_barriers.store(true, Ordering::SeqCst);
    let error = (0..20).find_map(|_| world.run(watch.next()).unwrap().err()).unwrap();
    assert!(error.kind() == ErrorKind::Denied && world.run(watch.next()).is_none());

    let read = world.run(LongRead::begin(&client)).unwrap();
    assert_eq!(read.check_may_hold(), Err(Error::Request(denial())));
    world.run(read.end());
}

#[test]
fn a_reaper_reports_too_many_leases_and_counts_them_later() {
    let (mut world, leases) = world();
    for _ in 0..20 {
        world.run(leases.grant(5 * SECOND)).unwrap();
    }
    let metrics = LeaseMetrics::new(&Registry::new(), StoreId(1));
    leases.records().limit.store(10, Ordering::Relaxed);
    let reaper = leases.start_reaper(metrics, &observe::discard_logger());
    world.pass(2 * SECOND);
    assert_eq!(leases.records().counted.load(Ordering::Relaxed), 11);
    assert!(reaper.trouble().unwrap().contains("more than 10 leases"));
    world.pass(60 * SECOND);
    assert_eq!((world.run(leases.list(None, 99)).unwrap().len(), reaper.trouble()), (0, None));
}

#[test]
fn a_reaper_outlasts_forged_records() {
    let (mut world, leases) = world();
    let _reaper = reaper(&world);
    let records = leases.records();
    let times = [0, 1, u64::MAX].map(Duration::from_millis);
    let pairs = times.into_iter().flat_map(|ttl| times.map(|left| (ttl, left)));
    for (id, (ttl, left)) in (0..).map(LeaseId).zip(pairs) {
        let countdown = Countdown { ttl, left, renewal: Timestamp::MAX, written: Timestamp::MAX };
        let written = world.write(|txn| {
            txn.put(records.countdown(id), countdown.encode());
            txn.put([&records.countdown(id)[..], &b"more"[..]].concat(), "junk");
            txn.put(records.listed(id, b""), "junk");
            txn.put(records.listed(id, b"a"), [2_u8; 9]);
            txn.put(records.ownership(b"a"), "junk");
        });
        written.unwrap();
    }
    world.put(&["a"], "1");
    let lease = world.run(leases.grant(2 * SECOND)).unwrap();
    put(&mut world, "b", "1", &lease);
    world.pass(6 * SECOND);
    assert_eq!(data(&mut world), "a=1");
}
