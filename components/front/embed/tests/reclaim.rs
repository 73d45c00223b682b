//! Every member frees the space of deleted data and of its log, also when few writes follow.

use std::sync::Arc;
use std::time::Duration;

use embed::{Config, LocalNetwork, Store, WriteBatch};
use engine::conformance::sample::noise;
use engine_rocks::{LogEngineConfig, StateEngineConfig};
use store::{SplitConfig, StoreConfig};
use testkit::wait::until;
use types::{ColumnFamily, KeyRange, StoreId};

use crate::support::Members;

const PHOTOS: u64 = 20;
const PHOTO_BYTES: u64 = 200_000;

/// A store whose minutes are fractions of a second.
fn hurried(config: Config) -> Config {
    let split = SplitConfig { check_interval: Duration::from_millis(5), ..SplitConfig::default() };
    let (upkeep_interval, max_unflushed_age) = (Duration::from_millis(100), Duration::from_millis(500));
    config.store_config(StoreConfig { split, upkeep_interval, max_unflushed_age, ..StoreConfig::default() })
}

/// Brings photos to the last level of each store, and deletes them. Small writes to another region keep RocksDB from
/// taking the deletes for a reason to compact.
fn write_and_delete(stores: &[Store]) {
    let key = |number: u64| format!("photo {number:02}");
    for number in 0..PHOTOS {
        stores[0].put(key(number), noise(number, PHOTO_BYTES as usize)).wait().unwrap();
    }
    for store in stores {
        let state = Arc::clone(&store.handle().engines().state);
        until("the photos", || state.get(ColumnFamily::Default.into(), key(PHOTOS - 1).as_bytes()).unwrap());
        state.compact(&KeyRange::all());
        assert!(state.statistics().disk_bytes > PHOTOS * PHOTO_BYTES);
    }
    let journal = (0..3 * PHOTOS).map(|number| stores[0].put(format!("journal {number}"), "deleted"));
    journal.collect::<Vec<_>>().into_iter().for_each(|write| write.wait().unwrap());
    // One batch: a look between two deletes could leave too little for another compaction.
    let deletes = (0..PHOTOS).fold(WriteBatch::new(), |batch, number| batch.delete(ColumnFamily::Default, key(number)));
    stores[0].batch(deletes).wait().unwrap();
}

fn wait_for_room(store: &Store) {
    let engines = store.handle().engines().clone();
    until("the disk space of the data", || (engines.state.statistics().disk_bytes < PHOTO_BYTES).then_some(()));
    // The log engine leaves less than a mebibyte of deleted entries alone.
    until("the disk space of the log", || (engines.log.statistics().disk_bytes < 2 << 20).then_some(()));
}

#[test]
fn leaders_and_followers_free_the_space_of_deleted_keys() {
    let members = Members::start(|config| hurried(config).split_keys(["m"]));
    write_and_delete(&members.stores);
    members.stores.iter().for_each(wait_for_room);
}

#[test]
fn deleted_values_free_their_space_beside_many_small_keys() {
    let data = tempfile::tempdir().unwrap();
    let config = Config::new(StoreId(1), data.path(), Arc::new(LocalNetwork::new())).members([StoreId(1)]);
    let stores = [Store::open(hurried(config).split_keys(["m"]).first_start(true)).unwrap()];
    let flag = |batch: WriteBatch, number| batch.put(ColumnFamily::Write, format!("seen {number}"), "");
    stores[0].batch((0..50 * PHOTOS).fold(WriteBatch::new(), flag)).wait().unwrap();
    write_and_delete(&stores);
    wait_for_room(&stores[0]);
}

#[test]
fn a_restart_does_not_forget_deleted_keys() {
    let data = tempfile::tempdir().unwrap();
    let config =
        || Config::new(StoreId(1), data.path(), Arc::new(LocalNetwork::new())).members([StoreId(1)]).split_keys(["m"]);
    let stores = [Store::open(config().first_start(true)).unwrap()];
    write_and_delete(&stores);
    stores[0].handle().engines().state.flush().unwrap();
    drop(stores);
    wait_for_room(&Store::open(hurried(config())).unwrap());
}

/// Before the restart, the first store makes no pass over its regions.
#[test]
fn the_blobs_of_a_region_that_has_moved_away_go_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let network = Arc::new(LocalNetwork::new());
    let config = |id: u64| {
        let state = StateEngineConfig { format_version: 2, ..StateEngineConfig::default() };
        let config = Config::new(StoreId(id), data.path().join(id.to_string()), network.clone());
        config.engines(LogEngineConfig::default(), state)
    };
    let split = SplitConfig { check_interval: Duration::from_secs(3600), ..SplitConfig::default() };
    let idle = config(1).store_config(StoreConfig { split, ..StoreConfig::default() });
    let old = Store::open(idle.members([StoreId(1)]).first_start(true)).unwrap();
    for number in 0..PHOTOS {
        old.put(format!("photo {number:02}"), noise(number, PHOTO_BYTES as usize)).wait().unwrap();
    }
    let state = Arc::clone(&old.handle().engines().state);
    state.compact(&KeyRange::all());
    assert!(state.statistics().blob_bytes >= PHOTOS * PHOTO_BYTES);
    let _new = Store::open(config(2).members([1, 2].map(StoreId)).joins(true)).unwrap();
    until("the move", || old.replace(StoreId(1), StoreId(2)).wait());
    until("the removal", || state.get(ColumnFamily::Default.into(), b"photo 00").unwrap().is_none());
    state.flush().unwrap();
    drop((state, old));

    let old = Store::open(hurried(config(1)).members([1, 2].map(StoreId))).unwrap();
    until("the disk space of the blobs", || old.handle().engines().state.statistics().disk_bytes < PHOTO_BYTES);
}

#[test]
fn a_few_deletes_free_their_space_at_each_member_if_their_quota_is_near() {
    let members = Members::start(|config| hurried(config).split_keys(["m"]));
    // So many values stay in the region that nothing else would compact it.
    let kept = (0..4 * PHOTOS).map(|number| (format!("video {number}"), noise(!number, PHOTO_BYTES as usize / 4)));
    kept.for_each(|(key, value)| members.stores[0].put(key, value).wait().unwrap());
    let photos = KeyRange::prefix("photo ");
    members.stores.iter().for_each(|store| store.handle().set_near_quotas(vec![photos.clone()]));
    write_and_delete(&members.stores);
    for store in &members.stores {
        let state = Arc::clone(&store.handle().engines().state);
        until("the space of the photos", || (state.approximate_bytes(&photos).unwrap() < PHOTO_BYTES).then_some(()));
    }
}
