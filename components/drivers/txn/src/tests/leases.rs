//! Tests of key leases: their keys, their revokes, and their timing (X9 to X11, F1).
//!
//! A *reaper* is the task that revokes expired leases. A *keeper* is the owner's task that sends keep-alives. The
//! leases' own keys, their *records*, lie below `z/`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use layer::Executor;
use mvcc::Request;
use observe::{LeaseMetrics, Registry};
use types::{ClusterId, KeyRange, StoreId};

use super::world::{Fate, SECOND, World, text};
use crate::{
    Error, GcConfig, Isolation, Lease, LeaseId, LeaseLoss, Leases, MAX_LEASE_TTL, Reaper, Transaction, TxnOptions,
};

pub const MOMENT: Duration = Duration::from_millis(200);

/// Returns the handle for the leases that a new process would have. In [`world`], the records have a region of their
/// own.
pub fn process(world: &World) -> Leases {
    Leases::new(&world.shared.client(), ClusterId(1), "z/".into())
}

pub fn world() -> (World, Leases) {
    let world = World::new(&["z"]);
    let leases = process(&world);
    (world, leases)
}

pub fn reaper(world: &World) -> Reaper {
    reaper_with(world, LeaseMetrics::new(&Registry::new(), StoreId(1)))
}

fn reaper_with(world: &World, metrics: LeaseMetrics) -> Reaper {
    process(world).start_reaper(metrics, &observe::discard_logger())
}

pub fn begin(world: &mut World, leases: &Leases) -> Transaction {
    world.run(leases.client().begin(TxnOptions::default())).unwrap()
}

pub fn put(world: &mut World, key: &str, value: &str, lease: &Lease) {
    let txn = begin(world, &process(world));
    world.run(txn.put_leased(key, value, lease)).unwrap();
    world.run(txn.commit()).unwrap();
}

/// Returns all pairs but the records of the leases, as text.
pub fn data(world: &mut World) -> String {
    let txn = begin(world, &process(world));
    text(world.run(txn.scan(KeyRange::new("", "z"), usize::MAX)).unwrap())
}

/// Starts an outage: all requests are refused until the caller clears the returned flag.
pub fn outage(world: &World) -> Arc<AtomicBool> {
    let is_out = Arc::new(AtomicBool::new(true));
    let shared = Arc::clone(&is_out);
    world.rule(move |_| if shared.load(Ordering::Relaxed) { Fate::Refuse } else { Fate::Serve });
    is_out
}

#[test]
fn a_revoke_deletes_only_the_keys_that_the_lease_still_has() {
    let (mut world, leases) = world();
    let [old, new] = [(); 2].map(|()| world.run(leases.grant(60 * SECOND)).unwrap());
    ["kept", "moved", "overwritten", "rewritten", "unleased"].iter().for_each(|key| put(&mut world, key, "1", &old));
    put(&mut world, "moved", "1", &new);
    world.put(&["overwritten"], "2");
    world.put(&["rewritten"], "1");
    let txn = begin(&mut world, &leases);
    world.run(txn.unlease("unleased")).unwrap();
    world.run(txn.commit()).unwrap();
    assert_eq!(world.run(old.keys(9)).unwrap(), ["kept"]);
    assert_eq!(world.run(leases.list(Some(old.id()), 9)).unwrap(), [new.id()]);

    assert_eq!(world.run(old.revoke()), Ok(true));
    assert_eq!(data(&mut world), "moved=1 overwritten=2 rewritten=1 unleased=1");
    assert_eq!(world.run(old.revoke()), Ok(false));
    assert_eq!(world.run(old.keep_alive()), Err(Error::LeaseEnded { lease: old.id() }));
    assert_eq!(world.run(old.time_to_live()), Ok(None));
    assert_eq!(world.run(new.revoke()), Ok(true));
    assert_eq!(world.data(), "overwritten=2 rewritten=1 unleased=1", "no record stays");
}

#[test]
fn a_put_that_a_revoke_overtakes_fails_under_each_isolation() {
    for isolation in [Isolation::Serializable, Isolation::Snapshot] {
        let (mut world, leases) = world();
        let lease = world.run(leases.grant(60 * SECOND)).unwrap();
        let options = TxnOptions { isolation, ..Default::default() };
        let txn = world.run(leases.client().begin(options)).unwrap();
        world.run(txn.put_leased("a", "1", &lease)).unwrap();
        world.run(lease.revoke()).unwrap();
        assert!(world.run(txn.commit()).unwrap_err().is_conflict());

        // The caller ignores the error.
        let txn = begin(&mut world, &leases);
        drop(world.run(txn.guard(&lease)));
        txn.put("b", "1");
        assert_eq!(world.run(txn.commit()), Err(Error::LeaseEnded { lease: lease.id() }));
        assert_eq!(world.data(), "");
    }
}

#[test]
fn a_dropped_guard_ends_its_transaction() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    let txn = begin(&mut world, &leases);
    assert_eq!(txn.guard(&lease).now_or_never(), None);
    txn.put("a", "1");
    assert!(world.run(txn.commit()).unwrap_err().to_string().contains("a guard was not awaited"));
    assert_eq!(data(&mut world), "");
}

#[test]
fn a_revoke_of_an_ended_lease_deletes_the_remaining_keys_and_returns_false() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    (0..40).for_each(|number| put(&mut world, &format!("{number:02}"), "1", &lease));
    let txn = begin(&mut world, &leases);
    assert_eq!(world.run(leases.revoke_in(&txn, lease.id())), Ok(false));
    world.run(txn.commit()).unwrap();
    assert_eq!(world.run(lease.revoke()), Ok(false));
    assert_eq!(world.data(), "");
}

#[test]
fn a_stream_of_puts_does_not_starve_a_revoke() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    for writer in 0..8 {
        let lease = lease.clone();
        let client = leases.client().clone();
        leases.client().host().spawn(async move {
            client.host().sleep(Duration::from_millis(writer)).await;
            let lease = &lease;
            let mut result = Ok(());
            while result.is_ok() {
                result =
                    client.transact(|txn| async move { txn.put_leased([b'a' + writer as u8], "1", lease).await }).await;
            }
        });
    }
    world.pass(MOMENT);
    let began = world.shared.now();
    assert_eq!(world.run(lease.revoke()), Ok(true));
    assert!(world.shared.now().since(began) < SECOND);
    assert_eq!(world.data(), "");
}

#[test]
fn a_stream_of_puts_does_not_starve_a_slow_expiry() {
    let (mut world, leases) = world();
    let _reaper = reaper(&world);
    let lease = world.run(leases.grant(SECOND)).unwrap();
    // After four conflicts, a revoke ends the lease without deleting a key, which the puts cannot disturb. But a reaper
    // gives up if its revoke reads the lease more than two seconds after its watch has last advanced. Each try is slow
    // here, so the four conflicts take longer than that. The limit must apply only to the first read.
    let shared = Arc::clone(&world.shared);
    let mut first_try = None;
    world.rule(move |request| {
        if !matches!(request, Request::Scan(_)) {
            return Fate::Serve;
        }
        let now = shared.now();
        let began = *first_try.get_or_insert(now);
        if now.since(began) < SECOND * 3 / 4 {
            return Fate::Refuse;
        }
        first_try = None;
        Fate::Serve
    });
    let written = lease.clone();
    let client = leases.client().clone();
    leases.client().host().spawn(async move {
        let lease = &written;
        let mut result = Ok(());
        while result.is_ok() {
            client.host().sleep(MOMENT).await;
            result = client.transact(|txn| async move { txn.put_leased("a", "1", lease).await }).await;
        }
    });
    world.pass(12 * SECOND);
    assert_eq!(world.run(lease.keep_alive()), Err(Error::LeaseEnded { lease: lease.id() }));
}

#[test]
fn a_reaper_finishes_the_revoke_of_many_keys() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant_as(LeaseId(7), 60 * SECOND)).unwrap();
    (0..40).for_each(|number| put(&mut world, &format!("{number:02}"), "1", &lease));
    let txn = begin(&mut world, &leases);
    assert_eq!(world.run(leases.revoke_in(&txn, lease.id())), Ok(false));
    world.run(txn.commit()).unwrap();
    assert_eq!(world.run(lease.keys(99)).unwrap().len(), 24);
    assert_eq!(world.run(lease.keep_alive()), Err(Error::LeaseEnded { lease: lease.id() }));
    assert!(matches!(world.run(leases.grant_as(LeaseId(7), SECOND)), Err(Error::AlreadyExists { .. })));
    let _reaper = reaper(&world);
    world.pass(MOMENT);
    assert_eq!(world.data(), "");
    world.run(leases.grant_as(LeaseId(7), MAX_LEASE_TTL)).unwrap();
    world.pass(2 * SECOND);
    assert_eq!(world.run(lease.time_to_live()).unwrap().unwrap().granted, MAX_LEASE_TTL);
}

#[test]
fn a_lease_ends_just_after_the_time_of_its_last_renewal() {
    let (mut world, leases) = world();
    let metrics = LeaseMetrics::new(&Registry::new(), StoreId(1));
    let _reapers = [reaper_with(&world, metrics.clone()), reaper_with(&world, metrics.clone())];
    let lease = world.run(leases.grant(3 * SECOND)).unwrap();
    put(&mut world, "a", "1", &lease);
    world.pass(2 * SECOND);
    assert_eq!(world.run(lease.time_to_live()).unwrap().unwrap().left.as_secs_f64().round(), 1.0);
    assert_eq!(world.run(lease.keep_alive()), Ok(3 * SECOND));
    world.pass(3 * SECOND - MOMENT / 10);
    assert_eq!((data(&mut world), metrics.leases.get()), ("a=1".to_owned(), 1));
    world.pass(MOMENT);
    assert_eq!(world.data(), "");
    world.pass(MOMENT);
    assert_eq!((metrics.expired.get(), metrics.leases.get()), (1, 0));
}

#[test]
fn an_outage_does_not_count_and_is_reported() {
    let (mut world, leases) = world();
    let reaper = reaper(&world);
    // The shorter lease becomes due in the first seconds of the outage, and its revoke waits for the end.
    let both = [2, 5].map(|seconds| world.run(leases.grant(seconds * SECOND)).unwrap());
    world.pass(SECOND);
    let is_out = outage(&world);
    world.pass(4 * SECOND);
    is_out.store(false, Ordering::Relaxed);
    world.pass(SECOND * 3 / 4);
    assert_eq!(world.run(leases.list(None, 9)).unwrap(), both.each_ref().map(Lease::id));
    assert_eq!(reaper.trouble(), None);

    is_out.store(true, Ordering::Relaxed);
    world.pass(30 * SECOND);
    assert!(reaper.trouble().unwrap().contains("the watch of the leases has been stuck for"));
    is_out.store(false, Ordering::Relaxed);
    world.pass(2 * SECOND);
    assert_eq!((world.run(leases.list(None, 9)).unwrap(), reaper.trouble()), (vec![both[1].id()], None));
    world.pass(4 * SECOND);
    assert_eq!(world.data(), "");
}

#[test]
fn revokes_that_fail_are_reported() {
    let (mut world, leases) = world();
    let reaper = reaper(&world);
    let lease = world.run(leases.grant(SECOND)).unwrap();
    world.rule(|request| if matches!(request, Request::Prewrite(_)) { Fate::Refuse } else { Fate::Serve });
    world.pass(15 * SECOND);
    let trouble = reaper.trouble().unwrap();
    assert!(
        trouble.contains(&format!("lease {} should have ended", lease.id())) && trouble.contains("no quorum"),
        "{trouble}"
    );
    world.rule(|_| Fate::Serve);
    world.pass(2 * SECOND);
    assert_eq!((world.data(), reaper.trouble()), (String::new(), None));
}

#[test]
fn checkpoints_carry_a_long_lease_over_restarts_and_a_stop_does_not_count() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(130 * SECOND)).unwrap();
    for _ in 0..2 {
        let _reaper = reaper(&world);
        world.pass(61 * SECOND);
        world.restart(GcConfig::default());
        world.pass(200 * SECOND);
    }
    let _reaper = reaper(&world);
    world.pass(8 * SECOND);
    assert_eq!(world.run(process(&world).list(None, 9)).unwrap(), [lease.id()]);
    world.pass(3 * SECOND);
    assert_eq!(world.data(), "");
}

#[test]
fn keys_with_similar_ends_share_a_lease_and_none_ends_early() {
    let (mut world, leases) = world();
    let _reaper = reaper(&world);
    let put_for = |world: &mut World, keys: &[&str], commits: bool| {
        let txn = begin(world, &leases);
        keys.iter().for_each(|key| world.run(txn.put_for(key, "1", 3 * SECOND)).unwrap());
        if commits {
            world.run(txn.commit()).unwrap();
        }
        world.run(leases.list(None, 9)).unwrap().len()
    };
    assert_eq!(put_for(&mut world, &["lost"], false), 0);
    assert_eq!(put_for(&mut world, &["a", "b"], true), 1);
    world.pass(SECOND / 2);
    assert_eq!(put_for(&mut world, &["c"], true), 1);
    world.pass(SECOND);
    assert_eq!(put_for(&mut world, &["d"], true), 2);
    world.pass(2 * SECOND);
    assert_eq!(data(&mut world), "a=1 b=1 c=1 d=1");
    world.pass(SECOND);
    assert_eq!(data(&mut world), "d=1");

    // A shared lease that was revoked is replaced.
    assert_eq!(put_for(&mut world, &["e"], true), 2);
    let newest = world.run(leases.list(None, 9)).unwrap()[1];
    world.run(leases.revoke(newest)).unwrap();
    assert_eq!(put_for(&mut world, &["f"], true), 2);
}

#[test]
fn keys_that_are_put_side_by_side_share_a_lease() {
    let (mut world, leases) = world();
    let txn = begin(&mut world, &leases);
    let results = world.run(join_all(["a", "b", "c"].map(|key| txn.put_for(key, "1", 3 * SECOND))));
    assert!(results.iter().all(Result::is_ok));
    world.run(txn.commit()).unwrap();
    assert_eq!(world.run(leases.list(None, 9)).unwrap().len(), 1);
}

#[test]
fn a_keeper_tells_of_a_doubt_and_keeps_its_lease_through_an_outage() {
    let (mut world, leases) = world();
    let _reaper = reaper(&world);
    let lease = world.run(leases.grant(6 * SECOND)).unwrap();
    let keeper = world.run(lease.keep()).unwrap();
    world.pass(20 * SECOND + MOMENT);
    assert_eq!(keeper.loss(), None);

    let began = world.shared.now();
    let is_out = outage(&world);
    assert_eq!(world.run(keeper.lost()), LeaseLoss::Unconfirmed);
    assert!((5 * SECOND..6 * SECOND - MOMENT).contains(&world.shared.now().since(began)));
    world.pass(20 * SECOND);
    is_out.store(false, Ordering::Relaxed);
    world.pass(10 * SECOND);
    assert_eq!((keeper.loss(), keeper.ended().now_or_never()), (None, None));

    world.run(lease.revoke()).unwrap();
    assert_eq!(world.run(keeper.lost()), LeaseLoss::Ended);
    assert_eq!(world.run(keeper.ended()), Error::LeaseEnded { lease: lease.id() });
}

#[test]
fn a_renewal_is_one_write_and_a_dropped_keeper_sends_none() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(3 * SECOND)).unwrap();
    // Warm up: a new leader refuses the first call of a stored procedure, which is then sent again (N5).
    world.run(lease.keep_alive()).unwrap();
    let writes = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&writes);
    world.rule(move |request| {
        counted.fetch_add(
            usize::from(matches!(request, Request::Prewrite(_) | Request::Commit(_) | Request::Group(_))),
            Ordering::Relaxed,
        );
        Fate::Serve
    });
    let keeper = world.run(lease.keep()).unwrap();
    world.pass(2 * SECOND + MOMENT);
    drop(keeper);
    world.pass(5 * SECOND);
    assert_eq!(writes.load(Ordering::Relaxed), 3);
}

#[test]
fn mistakes_are_named() {
    let (mut world, leases) = world();
    for ttl in [Duration::ZERO, SECOND / 2, Duration::MAX] {
        assert!(world.run(leases.grant(ttl)).unwrap_err().to_string().contains("give 1s to"));
    }
    let long = "k".repeat(8192);
    for (key, ttl, said) in
        [("a", Duration::MAX, "give 1ms to"), ("z/a", SECOND, "prefix"), (&long, SECOND, "at most 8180")]
    {
        let txn = begin(&mut world, &leases);
        let error = world.run(txn.put_for(key, "1", ttl)).unwrap_err();
        assert!(error.to_string().contains(said), "{error}");
    }
    let client = world.client.clone();
    let error = world.run(client.transact(|txn| async move { txn.unlease("a").await })).unwrap_err();
    assert!(error.to_string().contains("Config::leases"));
    assert!(world.run(leases.lock(b"", SECOND)).unwrap_err().to_string().contains("give 1 to 1024"));
}

/// Returns a world with a lease that has reserved the keys `a`, `b` and `c`: they are deleted, and come back when the
/// lease ends.
fn after_reservations() -> (World, Leases, Lease) {
    let (mut world, leases) = world();
    world.put(&["a", "b", "c"], "job");
    let lease = world.run(leases.grant(SECOND)).unwrap();
    let txn = begin(&mut world, &leases);
    for key in ["a", "b", "c"] {
        world.run(txn.reserve(key, &lease)).unwrap();
    }
    world.run(txn.commit()).unwrap();
    (world, leases, lease)
}

#[test]
fn a_reserved_key_comes_back_unless_it_is_acknowledged_or_has_a_new_value() {
    let (mut world, leases, lease) = after_reservations();
    assert_eq!((data(&mut world).as_str(), world.run(lease.keys(9)).unwrap().len()), ("", 0));
    let txn = begin(&mut world, &leases);
    world.run(txn.acknowledge("b", &lease)).unwrap();
    txn.put("c", "new");
    world.run(txn.commit()).unwrap();
    let _reaper = reaper(&world);
    world.pass(4 * SECOND);
    assert_eq!(world.data(), "a=job c=new");
}

#[test]
fn an_acknowledgement_loses_against_the_end_of_its_lease() {
    let (mut world, leases, lease) = after_reservations();
    let txn = begin(&mut world, &leases);
    world.run(txn.acknowledge("a", &lease)).unwrap();
    world.run(lease.revoke()).unwrap();
    assert!(world.run(txn.commit()).unwrap_err().is_conflict());
    let txn = begin(&mut world, &leases);
    assert_eq!(world.run(txn.acknowledge("a", &lease)), Err(Error::LeaseEnded { lease: lease.id() }));
    assert_eq!(world.data(), "a=job b=job c=job");
}

#[test]
fn a_reserved_key_leaves_its_own_lease() {
    let (mut world, leases, lease) = after_reservations();
    put(&mut world, "d", "job", &lease);
    let txn = begin(&mut world, &leases);
    world.run(txn.reserve("d", &lease)).unwrap();
    world.run(txn.commit()).unwrap();
    world.run(lease.revoke()).unwrap();
    assert_eq!(world.data(), "a=job b=job c=job d=job");
}

#[test]
fn mistakes_with_reservations_are_named() {
    let (mut world, leases, lease) = after_reservations();
    world.write(|txn| txn.put("large", vec![0; (64 << 10) + 1])).unwrap();
    for (key, words) in [("a", "it has no value"), ("large", "64 KiB")] {
        let txn = begin(&mut world, &leases);
        assert!(world.run(txn.reserve(key, &lease)).unwrap_err().to_string().contains(words));
    }
    let txn = begin(&mut world, &leases);
    assert!(world.run(txn.acknowledge("large", &lease)).unwrap_err().to_string().contains("has not reserved"));
    world.put(&["a"], "again");
    let txn = begin(&mut world, &leases);
    world.run(txn.reserve("a", &lease)).unwrap();
    assert!(matches!(world.run(txn.commit()), Err(Error::AlreadyExists { .. })));
}

#[test]
fn renewals_with_ttl_slack_seldom_write_and_the_lease_ends_in_time() {
    for ttl in [6 * SECOND, 200 * SECOND] {
        let (mut world, leases) = world();
        let leases = leases.with_ttl_slack();
        let _reaper = reaper(&world);
        let lease = world.run(leases.grant(ttl)).unwrap();
        put(&mut world, "key", "1", &lease);
        let mut records = std::collections::BTreeSet::new();
        for _ in 0..20 {
            world.pass(4 * SECOND);
            assert_eq!(world.run(lease.keep_alive()).unwrap(), ttl);
            let txn = begin(&mut world, &leases);
            records.insert(world.run(txn.get(leases.records().countdown(lease.id()))).unwrap());
        }
        assert_eq!(records.len(), 2, "a TTL slack is open for 50 s");
        world.pass(ttl - SECOND);
        let left = world.run(lease.time_to_live()).unwrap().unwrap().left;
        assert!(left.abs_diff(SECOND) < MOMENT, "{left:?}");
        world.pass(2 * SECOND + MOMENT);
        assert_eq!(data(&mut world), "");
    }
}

#[test]
fn a_reaper_asks_for_many_leases_at_a_time_and_revokes_fewer() {
    let (mut world, leases) = world();
    let leases = leases.with_ttl_slack();
    let _reaper = reaper(&world);
    let all: Vec<_> = world.run(join_all((0..900).map(|_| leases.grant(4 * SECOND).map(Result::unwrap))));
    // For each moment, count the reaper's requests about unwritten keep-alives, and the reads of its revokes.
    let moments = Arc::new(parking_lot::Mutex::new(std::collections::BTreeMap::<_, [usize; 2]>::new()));
    let (clock, seen) = (Arc::clone(&world.shared), Arc::clone(&moments));
    world.rule(move |request| {
        let mut seen = seen.lock();
        let [questions, reads] = seen.entry(clock.now()).or_default();
        *questions += usize::from(matches!(request, Request::Renewal(_)));
        *reads += usize::from(matches!(request, Request::Get(_)));
        Fate::Serve
    });
    for _ in 0..4 {
        world.run(join_all(all.iter().map(|lease| lease.keep_alive().map(Result::unwrap))));
        world.pass(2 * SECOND);
    }
    world.pass(5 * SECOND);
    let [questions, reads] = [0, 1].map(|kind| moments.lock().values().map(|counts| counts[kind]).max().unwrap());
    assert!((200..=512).contains(&questions) && (128..=256).contains(&reads), "{questions} and {reads}");
    assert_eq!(world.data(), "");
}
