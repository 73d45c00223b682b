//! When a started store has caught up.

use std::collections::BTreeSet;

use store::{Backlog, CatchUp};
use types::{MemberChange, PeerId, RegionId, StoreId};

use crate::support::moves::{change, config, lead, leave_behind, split};
use crate::support::{Cluster, pairs};

/// Two regions with short logs. The first store leads them, and the third one is away.
fn cluster(old_store: Option<StoreId>) -> Cluster {
    let mut config = config();
    config.region.max_log_bytes = 500;
    let mut cluster = Cluster::with_spare(3, 1, 2, config);
    cluster.network.carry_liveness(old_store);
    cluster.elect_all();
    cluster.regions.clone().iter().for_each(|region| lead(&mut cluster, region.id, 0));
    cluster.put_all(&pairs(40, "before"));
    cluster.kill(2);
    (0..40).for_each(|_| cluster.tick());
    cluster
}

fn start(cluster: &mut Cluster, at: usize) -> CatchUp {
    cluster.open(at).unwrap();
    CatchUp::new(cluster.handle(at))
}

/// Lets ticks pass, in none of which the store may count as caught up.
fn stays_behind(cluster: &mut Cluster, catch_up: &mut CatchUp, ticks: usize) -> Backlog {
    for tick in 0..ticks {
        catch_up.step();
        cluster.tick();
        assert!(catch_up.backlog().is_some(), "caught up after {tick} ticks");
    }
    catch_up.backlog().unwrap()
}

fn catches_up(cluster: &mut Cluster, catch_up: &mut CatchUp) {
    cluster.tick_until("an empty backlog", |_| {
        catch_up.step();
        catch_up.backlog().is_none()
    });
}

#[test]
fn a_store_has_caught_up_when_it_has_applied_what_it_missed() {
    let mut cluster = cluster(None);
    leave_behind(&mut cluster, "missed");
    cluster.network.hold_shipments(true);
    let mut catch_up = start(&mut cluster, 2);
    let backlog = stays_behind(&mut cluster, &mut catch_up, 150);
    let behind = cluster.regions.iter().map(|region| region.id).collect();
    assert_eq!(backlog, Backlog { behind, ..Backlog::default() }, "both have leaders, and wait for snapshots");
    cluster.network.hold_shipments(false);
    catches_up(&mut cluster, &mut catch_up);
    assert!(catch_up.is_over());
    assert_eq!(cluster.content(2), cluster.content(0));
}

#[test]
fn a_store_waits_for_the_children_of_splits_that_it_missed() {
    let mut cluster = cluster(None);
    split(&mut cluster, "key0000", &[("key2500", 7)]);
    leave_behind(&mut cluster, "missed");
    cluster.lost.insert(RegionId(7));
    let mut catch_up = start(&mut cluster, 2);
    let child_alone = Backlog { missing_ranges: 1, ..Backlog::default() };
    cluster.tick_until("the parent's snapshot", |_| {
        catch_up.step();
        catch_up.backlog().unwrap() == child_alone
    });
    cluster.network.hold_shipments(true);
    cluster.lost.clear();
    assert_eq!(stays_behind(&mut cluster, &mut catch_up, 100), child_alone);
    cluster.network.hold_shipments(false);
    catches_up(&mut cluster, &mut catch_up);
    assert_eq!(cluster.content(2), cluster.content(0));
}

#[test]
fn a_store_does_not_wait_for_regions_that_have_left_it() {
    let mut cluster = cluster(None);
    let region = cluster.regions[0].clone();
    let old = region.peer_on(StoreId(3)).unwrap();
    let changes = [MemberChange::vote(PeerId(900), StoreId(4)), MemberChange::remove(old.id, old.store_id)];
    change(&mut cluster, region.id, &changes);
    let mut catch_up = start(&mut cluster, 2);
    catches_up(&mut cluster, &mut catch_up);
    assert!(catch_up.is_over());
}

#[test]
fn a_region_without_a_quorum_counts_only_when_it_has_a_leader_again() {
    let mut cluster = cluster(None);
    leave_behind(&mut cluster, "missed");
    let region = cluster.regions[0].id;
    cluster.lost.insert(region);
    let mut catch_up = start(&mut cluster, 2);
    assert_eq!(stays_behind(&mut cluster, &mut catch_up, 50).without_leader, BTreeSet::from([region]));
    catches_up(&mut cluster, &mut catch_up);
    assert_eq!(cluster.handle(2).leaderless(), [region]);

    cluster.network.hold_shipments(true);
    cluster.lost.clear();
    cluster.tick_until("a leader", |cluster| cluster.handle(2).leaderless().is_empty());
    assert!(stays_behind(&mut cluster, &mut catch_up, 20).behind.contains(&region));
}

#[test]
fn stores_that_all_start_together_catch_up() {
    let mut cluster = cluster(None);
    (0..2).for_each(|at| cluster.kill(at));
    for mut catch_up in [0, 1, 2].map(|at| start(&mut cluster, at)) {
        catches_up(&mut cluster, &mut catch_up);
        assert!(catch_up.is_over());
    }
}

#[test]
fn a_store_catches_up_with_leaders_of_a_release_without_beats() {
    let mut cluster = cluster(Some(StoreId(1)));
    leave_behind(&mut cluster, "missed");
    let mut catch_up = start(&mut cluster, 2);
    catches_up(&mut cluster, &mut catch_up);
    assert_eq!(cluster.content(2), cluster.content(0));
}
