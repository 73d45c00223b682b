//! Members of a static cluster merge the regions on which nothing happens any more, by themselves.

use std::time::Duration;

use bytes::Bytes;
use embed::Config;
use store::{SplitConfig, StoreConfig};
use testkit::wait::until;

use crate::support::Members;

const KEYS: [&str; 6] = ["a", "d", "h", "m", "r", "w"];

fn watched(config: Config) -> Config {
    let split = SplitConfig { check_interval: Duration::from_millis(20), ..SplitConfig::default() };
    config.split_keys(KEYS[1..].iter().copied()).store_config(StoreConfig { split, ..StoreConfig::default() })
}

fn regions(members: &Members) -> Vec<usize> {
    members.stores.iter().map(|store| store.regions().len()).collect()
}

fn put(members: &Members, key: &'static str) {
    members.stores[0].put(key, key).wait().unwrap();
}

#[test]
fn quiet_regions_become_one() {
    let mut members = Members::start(|config| watched(config).merge_after(Duration::from_millis(500)));
    KEYS.into_iter().for_each(|key| put(&members, key));
    // Requests go on meanwhile, and wait at the most.
    until("one region", || {
        put(&members, "w");
        (regions(&members) == [2; 3]).then_some(())
    });
    until("one region", || (regions(&members) == [1; 3]).then_some(()));
    members.restart();
    for key in KEYS {
        assert_eq!(members.stores[1].get(key).wait().unwrap(), Some(Bytes::from(key)));
    }
    assert_eq!(regions(&members), [1; 3]);
}

#[test]
fn regions_stay_where_merges_are_off() {
    let members = Members::start(|config| watched(config).merge_after(None));
    KEYS.into_iter().for_each(|key| put(&members, key));
    // Long enough for many looks at the quiet ones.
    (0..1_000).for_each(|_| put(&members, "a"));
    assert_eq!(regions(&members), [KEYS.len(); 3]);
}

/// No fault: more regions end than a region remembers, and their leaders are on all members.
#[test]
fn many_quiet_regions_become_one() {
    let members = Members::start(|config| {
        let split = SplitConfig { check_interval: Duration::from_millis(20), ..SplitConfig::default() };
        let keys = (1..600).map(|number| format!("{number:03}"));
        let config = config.split_keys(keys).store_config(StoreConfig { split, ..StoreConfig::default() });
        config.merge_after(Duration::from_secs(3))
    });
    // Each merge has its own deadline, so a slow machine only needs longer.
    let mut before = regions(&members);
    while before != [1; 3] {
        before =
            until(&format!("fewer than {before:?} regions"), || Some(regions(&members)).filter(|now| *now != before));
    }
    for region in members.stores[0].regions() {
        let key = [&region.descriptor.range.start[..], b"!"].concat();
        let written = members.stores[0].put(key, "value").wait();
        assert!(written.is_ok(), "{written:?} in {}, one of {before:?} regions", region.descriptor.range);
    }
}
