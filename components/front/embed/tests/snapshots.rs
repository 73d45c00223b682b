//! A member that was away for too long is brought forward by a snapshot, within the process.

use std::sync::Arc;
use std::time::Duration;

use embed::Config;
use engine::Family;
use store::StoreConfig;
use testkit::wait::until;
use types::ColumnFamily;

use crate::support::{MEMBERS, Members};

/// A log that keeps next to nothing for those who are away.
fn short_log(config: Config) -> Config {
    let mut store = StoreConfig { tick: Duration::from_millis(10), ..StoreConfig::default() };
    (store.region.compact_entries, store.region.max_log_bytes) = (8, 4 << 10);
    config.store_config(store)
}

#[test]
fn who_was_away_for_too_long_gets_a_snapshot() {
    let mut members = Members::start(short_log);
    let region = members.stores[0].regions()[0].descriptor.id;
    let away = (members.leader(region) + 1) % MEMBERS.len();
    members.stores.remove(away).close(&mut |_| {}).unwrap();
    for number in 0..200 {
        members.stores[0].put(format!("key-{number:03}"), vec![7; 1000]).wait().unwrap();
    }

    let back = members.open(MEMBERS[away], false).unwrap();
    let state = Arc::clone(&back.handle().engines().state);
    let has = |number| state.get(Family::User(ColumnFamily::Default), format!("key-{number:03}").as_bytes()).unwrap();
    until("the last key", || has(199));
    assert!((0..200).all(|number| has(number).is_some()));
    let log = back.handle().engines().log.region(region).unwrap().unwrap();
    let first = log.bounds.map_or(u64::MAX, |(first, _)| first.0);
    assert!(first > 100, "the log alone has brought it here: it begins at {first}");
    let is_over = || members.stores.iter().all(|store| store.handle().snapshots().is_empty());
    until("the snapshot's end", || is_over().then_some(()));
}
