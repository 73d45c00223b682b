//! The ids of new peers: a store takes only a peer whose id is larger than those of the region's earlier peers there.

use std::sync::Arc;
use std::time::Duration;

use embed::{Config, LocalNetwork, Store};
use testkit::wait::until;
use types::{RegionId, StoreId};

use crate::support::{Members, network};

fn lead(members: &Members, region: RegionId, to: u64) {
    let leader = || members.stores.iter().find(|store| store.handle().lease(region).is_some());
    until("a transfer", || leader()?.transfer_leader(region, StoreId(to)).wait().ok());
}

fn fourth(members: &Members) -> Store {
    let config = Config::new(StoreId(4), members.data.path().join("4"), network(members));
    Store::open(config.members([1, 2, 3, 4].map(StoreId)).joins(true)).unwrap()
}

fn replace(at: &Store, from: u64, to: u64) {
    let tries = (0..8).map(|_| at.replace(StoreId(from), StoreId(to)).wait());
    let failures: Vec<_> = tries.map_while(Result::err).collect();
    assert!(failures.len() < 8, "from {from} to {to}: {failures:?}");
}

#[test]
fn a_region_returns_to_a_member_under_any_leader() {
    let members = Members::start(|config| config);
    let region = members.stores[0].regions()[0].descriptor.id;
    members.stores[0].put("key", "value").wait().unwrap();
    let _fourth = fourth(&members);
    // The first member takes ids before the second member does, and needs one again afterwards.
    for (leader, from, to) in [(1, 3, 4), (2, 4, 3), (2, 3, 4), (1, 4, 3)] {
        lead(&members, region, leader);
        replace(&members.stores[0], from, to);
    }
}

/// The counter of ids is in the first region, which a member gives away first.
#[test]
fn a_member_that_leads_a_later_region_is_replaced() {
    let members = Members::start(|config| config.split_keys(["m"]));
    members.stores[0].put("n", "value").wait().unwrap();
    let fourth = fourth(&members);
    lead(&members, members.stores[0].regions()[1].descriptor.id, 3);
    replace(&members.stores[0], 3, 4);
    until("both regions", || fourth.regions().len() == 2);
}

#[test]
fn an_only_member_gives_all_regions_away() {
    let (data, network) = (tempfile::tempdir().unwrap(), Arc::new(LocalNetwork::new()));
    let config = |id: u64| Config::new(StoreId(id), data.path().join(id.to_string()), network.clone());
    let old = Store::open(config(1).members([StoreId(1)]).split_keys(["m"]).first_start(true)).unwrap();
    old.put("n", "value").wait().unwrap();
    let new = Store::open(config(2).members([1, 2].map(StoreId)).joins(true)).unwrap();
    replace(&old, 1, 2);
    until("both regions", || new.regions().len() == 2);
}

/// A region names the new member as a learner before any member has met its disk (D14).
#[test]
fn a_member_joins_after_the_replacement_has_begun() {
    let members = Members::start(|config| config.timeout(Duration::from_millis(500)));
    let first = &members.stores[0];
    until("a learner on the new member", || {
        assert!(first.replace(StoreId(3), StoreId(4)).wait().is_err(), "the new member does not run yet");
        first.regions()[0].descriptor.peer_on(StoreId(4)).is_some()
    });
    let fourth = fourth(&members);
    assert!(fourth.failure().is_none(), "{:?}", fourth.failure());
    until("the replacement", || first.replace(StoreId(3), StoreId(4)).wait());
    until("the region", || fourth.regions().len() == 1);
}
