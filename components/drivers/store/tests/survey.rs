//! What a store can tell a coordinator that is made anew.

use engine::memory::{CrashPoint, Fault, FaultPoint, MemDisk};
use engine::{HeartbeatAnswer, meta};
use store::{Engines, StoreState, Survey, survey};
use types::{Bounds, InstanceId, MemberChange, PeerId, StoreId};

use crate::support::Cluster;
use crate::support::moves::{change, config, split};

fn look(cluster: &Cluster, at: usize) -> Survey {
    survey(cluster.handle(at).engines()).unwrap().unwrap()
}

#[test]
fn a_store_tells_its_regions_and_the_largest_id_that_it_ever_met() {
    let mut cluster = Cluster::with_spare(3, 1, 1, config());
    cluster.elect_all();
    assert_eq!(look(&cluster, 0), look(&cluster, 0));
    let born = cluster.regions[0].peers.iter().map(|peer| peer.id.0).max().unwrap();
    assert_eq!((look(&cluster, 0).largest_id, look(&cluster, 3).largest_id), (born, 4), "a spare store knows itself");

    // Of a peer that came and went, its store and the others keep the number.
    let region = cluster.regions[0].id;
    change(&mut cluster, region, &[MemberChange::vote(PeerId(7777), StoreId(4))]);
    assert_eq!(look(&cluster, 0).largest_id, 7777);
    change(&mut cluster, region, &[MemberChange::remove(PeerId(7777), StoreId(4))]);
    cluster.tick_until("the end of the peer", |cluster| {
        let engines = cluster.handle(3).engines().clone();
        let log = engines.log.region(region).unwrap().unwrap();
        log.lifecycle.unwrap().peer.is_none() && meta::read_gone(&*engines.state).unwrap().is_empty()
    });
    let left = look(&cluster, 3);
    assert_eq!((left.largest_id, left.regions.len()), (7777, 0));

    split(&mut cluster, "key0000", &[("key5", 9000)]);
    let split = look(&cluster, 0);
    assert_eq!(split.largest_id, 90_002, "the peers of the new region");
    assert_eq!(split.regions.iter().map(|region| region.id.0).collect::<Vec<_>>(), [region.0, 9000]);
    assert_eq!((split.ident, split.told), (cluster.ident(0), None));

    // L alone names the new region and its own peer of it: the split is not replayed yet.
    cluster.kill(0);
    cluster.nodes[0].disk.crash_at(CrashPoint::OLDEST);
    let fallen_back = survey(&cluster.engines(0)).unwrap().unwrap();
    assert_eq!((fallen_back.largest_id, fallen_back.regions.len()), (90_000, 1));
}

#[test]
fn nobody_is_there_before_the_bootstrap() {
    assert_eq!(survey(&Engines::in_memory(&MemDisk::default()).unwrap()).unwrap(), None);
}

#[test]
fn what_the_coordinator_told_is_kept_and_its_bounds_only_grow() {
    let mut cluster = Cluster::new(1, 1);
    let told = |ids, timestamps_ms, state| HeartbeatAnswer { bounds: Bounds { ids, timestamps_ms }, state };
    cluster.handle(0).remember_told(told(10, 5, types::StoreState::Up)).unwrap();
    cluster.handle(0).remember_told(told(9, 6, types::StoreState::Offline)).unwrap();
    cluster.kill(0);
    cluster.nodes[0].disk.crash_at(CrashPoint::OLDEST);
    cluster.open(0).unwrap();
    let known = told(10, 6, types::StoreState::Offline);
    assert_eq!((cluster.handle(0).told().unwrap(), look(&cluster, 0).told), (Some(known), Some(known)));

    // What is known already costs no write: the fault waits for the next one.
    cluster.nodes[0].disk.inject(FaultPoint::LogSync, 1, Fault::Io);
    cluster.handle(0).remember_told(known).unwrap();
    cluster.handle(0).remember_instance(StoreId(9), InstanceId(1)).unwrap_err();
    cluster.handle(0).remember_told(told(11, 7, types::StoreState::Up)).unwrap_err();
    assert_eq!(cluster.handle(0).state(), StoreState::Failed);
}
