//! A peer gets and keeps a leadership only when its store can serve (B7, P8).

use std::sync::Arc;
use std::time::Duration;

use engine::memory::CrashPoint;
use region::Role;
use store::{StoreConfig, StoreState};
use types::{RegionId, RequestError, Responder, StoreId};

use crate::support::moves::lead;
use crate::support::{Answer, Cluster};

/// Two sleeping regions that the first store leads. Returns the left one.
fn asleep() -> (Cluster, RegionId) {
    let mut cluster = Cluster::new(3, 2);
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    let regions = [0, 1].map(|at| cluster.regions[at].id);
    pass(&mut cluster, 20);
    for region in regions {
        lead(&mut cluster, region, 0);
    }
    pass(&mut cluster, 120);
    (cluster, regions[0])
}

fn pass(cluster: &mut Cluster, ticks: u32) {
    (0..ticks).for_each(|_| cluster.tick());
}

fn transfer_to_second(cluster: &mut Cluster, region: RegionId) -> Answer<Result<(), RequestError>> {
    let answer: Answer<Result<(), RequestError>> = Answer::default();
    let slot = Arc::clone(&answer);
    let responder = Responder::new(move |result| *slot.lock().unwrap() = Some(result));
    cluster.handle(0).transfer_leader_when_caught_up(region, StoreId(2), responder);
    cluster.settle();
    answer
}

#[test]
fn a_sleeping_region_keeps_its_lease_while_it_waits_for_a_dead_target() {
    let (mut cluster, region) = asleep();
    cluster.kill(1);
    let answer = transfer_to_second(&mut cluster, region);
    cluster.tick_until("the answer", |cluster| {
        assert!(cluster.handle(0).lease(region).is_some());
        answer.lock().unwrap().is_some()
    });
    assert!(matches!(*answer.lock().unwrap(), Some(Err(RequestError::ServerIsBusy { .. }))));
}

#[test]
fn a_store_that_replays_the_log_of_another_region_gets_no_leadership() {
    let (mut cluster, region) = asleep();
    cluster.nodes[1].stepper.as_mut().unwrap().flush();
    // So many that the log engine knows of their commit (D1).
    for _ in 0..types::Capacities::DEFAULT.unrecorded_commits + 3 {
        cluster.put(0, "key9999", "value");
        cluster.settle();
    }
    cluster.kill(1);
    cluster.nodes[1].disk.crash_at(CrashPoint::OLDEST);
    cluster.slow.insert(1);
    cluster.open(1).unwrap();
    pass(&mut cluster, 40);
    let answer = transfer_to_second(&mut cluster, region);
    pass(&mut cluster, 20);
    assert_eq!((cluster.handle(1).state(), cluster.leader(region)), (StoreState::Starting, Some(0)));
    cluster.slow.clear();
    pass(&mut cluster, 3);
    assert_eq!((cluster.leader(region), answer.lock().unwrap().take()), (Some(1), Some(Ok(()))));
}

#[test]
fn a_store_with_a_poller_that_hangs_gets_no_leadership() {
    for hangs in [false, true] {
        let (mut cluster, region) = asleep();
        let target = cluster.nodes[1].stepper.as_mut().unwrap();
        target.set_raft_busy(0, hangs);
        (0..10).for_each(|_| target.tick());
        // The store knows of the hang until its next tick. Its poller answers meanwhile, as a second poller would.
        target.set_raft_busy(0, false);
        let answer = transfer_to_second(&mut cluster, region);
        assert_eq!(cluster.leader(region), Some(usize::from(!hangs)));
        cluster.tick_until("the answer", |_| answer.lock().unwrap().is_some());
        assert_eq!((cluster.leader(region), answer.lock().unwrap().take()), (Some(1), Some(Ok(()))));
    }
}

/// P8.
#[test]
fn clients_do_not_keep_the_leaders_of_a_store_that_hangs() {
    for is_write in [false, true] {
        let mut cluster = Cluster::with_config(3, 1, StoreConfig { raft_pollers: 2, ..StoreConfig::default() });
        cluster.network.carry_liveness(None);
        cluster.elect_all();
        let region = cluster.regions[0].id;
        pass(&mut cluster, 20);
        lead(&mut cluster, region, 0);
        // The first poller goes on serving, as it does beside a log writer that hangs.
        cluster.nodes[0].stepper.as_mut().unwrap().set_raft_busy(1, true);
        for _ in 0..80 {
            if is_write {
                cluster.put(0, "key", "value");
            } else {
                cluster.read(0, "key");
            }
            cluster.tick();
        }
        let leads = |at| cluster.handle(at).region(region).unwrap().role == Role::Leader;
        assert!(leads(1) || leads(2), "writes: {is_write}");
    }
}

/// P12. Quick stores must take the leaders of a slow one as soon as ever.
#[test]
fn only_a_store_with_slow_syncs_bears_with_a_gap_in_heartbeats() {
    let ticks_until_silent = |slow_stores: &[usize], syncs: usize| {
        let mut cluster = Cluster::with_config(3, 1, StoreConfig { raft_pollers: 2, ..StoreConfig::default() });
        cluster.network.carry_liveness(None);
        cluster.elect_all();
        let region = cluster.regions[0].id;
        pass(&mut cluster, 20);
        lead(&mut cluster, region, 0);
        for _ in 0..syncs {
            for store in slow_stores {
                cluster.stall_next_sync(*store, Duration::from_millis(510));
            }
            cluster.put(0, "key", "value");
            cluster.settle();
        }
        cluster.nodes[0].stepper.as_mut().unwrap().set_raft_busy(1, true);
        for ticks in 1..100_u32 {
            cluster.tick();
            if !cluster.handle(1).silent_neighbours().is_empty() {
                return ticks;
            }
        }
        panic!("no store has become silent")
    };
    let usual = ticks_until_silent(&[], 0);
    assert_eq!(ticks_until_silent(&[0], 2), usual, "only the silent store is slow");
    assert_eq!(ticks_until_silent(&[1], 1), usual, "one stall makes no disk slow");
    assert_eq!(ticks_until_silent(&[1], 2), usual + 20, "two syncs take 20 ticks");
    assert_eq!(ticks_until_silent(&[0, 1], 2), usual + 20 + 18, "heartbeats end after 1.2 s, and not after 300 ms");
}
