//! `Store::raw`, groups of keys, events and clones, as a program uses them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use futures::{FutureExt, TryStreamExt};
use raftyard::backup::{MemoryFolder, Record, RestoreOptions};
use raftyard::testing::{Node, Profile, Scenario};
use raftyard::{
    Bytes, ColumnFamily, Config, Error, KeyRange, Level, LocalNetwork, RegionEvent, ScanOptions, Store, StoreConfig,
    StoreId, WriteBatch, closure_logger,
};
use tempfile::tempdir;
use testkit::wait::until;
use types::seed::Rng;

fn lone(data: &Path) -> Config {
    Config::new(StoreId(1), data, Arc::new(LocalNetwork::new())).first_start(true)
}

/// Runs a program at a member of a simulated cluster with two regions.
fn simulate(program: impl AsyncFnOnce(&Store) -> Result<(), Error> + 'static) {
    let program = |node: Node| async move { program(node.store()).await };
    Scenario::new(1).split_keys(["m"]).run(|cluster| cluster.on(StoreId(2), program)).unwrap();
}

#[track_caller]
fn assert_says<T: std::fmt::Debug>(result: Result<T, Error>, words: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

#[expect(dead_code, reason = "the compiler is the test")]
fn released_programs_compile<K: Into<Bytes>>(store: Store, key: impl Fn() -> K) -> Result<(), Error> {
    store.put(key(), vec![1]).wait()?;
    store.delete(key()).wait()?;
    store.get(key()).wait()?;
    store.replica().get(key()).wait()?;
    store.snapshot(key()).wait()?.get(ColumnFamily::Lock, key())?;
    store.compare_and_swap(key(), None, Some("new".into())).wait()?;
    store.batch(WriteBatch::new().put(ColumnFamily::Default, key(), String::new())).wait()?;
    let _: Vec<(Bytes, Bytes)> = store.scan(KeyRange::new(key(), Bytes::new()), ScanOptions::default()).wait()?;
    store.close(&mut |_| {})
}

#[test]
fn ordinary_keys_are_read_one_by_one_and_together() {
    simulate(async |store| {
        let (kv, name) = (store.raw(), String::from("zebra"));
        let put = kv.put(name.as_str(), &name.as_bytes()[..1]);
        drop(name);
        put.await?;
        kv.put(b"ant", "").await?;
        kv.put(7_u64.to_be_bytes(), vec![b'7']).await?;
        assert_eq!(kv.get(7_u64.to_be_bytes()).await?.unwrap(), "7");
        let expected = [Some("z"), None, Some(""), Some("z"), None].map(|value| value.map(Bytes::from));
        for kv in [kv.replica(), kv.clone()] {
            assert_eq!(kv.get_many(["zebra", "m", "ant", "zebra", ""]).await?, expected);
        }
        assert_eq!(kv.family(ColumnFamily::Lock).get_many(["ant"]).await?, [None]);
        assert_says(kv.get_many(std::iter::repeat("k")).await, "up to 10240 keys");
        kv.delete_range(..).await?;
        assert_eq!(kv.get_many(["ant", "zebra"]).await?, [None, None]);
        Ok(())
    });
}

#[test]
fn a_guard_that_fails_names_its_key_and_leaves_no_trace() {
    simulate(async |store| {
        let (kv, locks) = (store.raw(), store.raw().family(ColumnFamily::Lock));
        locks.put("b", "mine").await?;
        let batch = kv.batch().put("a", "1").if_absent("b").family(ColumnFamily::Lock);
        let failed = batch.clone().if_equal("b", "yours").commit().await.unwrap_err();
        assert!(
            matches!(&failed, Error::GuardFailed { key, found: Some(found) } if key == "b" && found == "mine"),
            "{failed}"
        );
        assert_says(batch.clone().if_absent("z").commit().await, "Config::keep_together");
        assert_says(batch.clone().family(ColumnFamily::Write).if_absent("").commit().await, "the store's own");
        assert_says((0..1024).fold(batch.clone(), |batch, _| batch.if_absent("c")).commit().await, "1025 guards");
        assert_says(kv.batch().if_absent("a").commit().await, "no operation");
        assert_eq!(kv.get("a").await?, None);
        batch.if_equal("b", "mine").delete_range("a".."c").commit().await?;
        assert_eq!((kv.get("a").await?, locks.get("b").await?), (Some("1".into()), None));
        Ok(())
    });
}

#[test]
fn scans_go_to_the_end_or_say_what_is_left() {
    let data = tempdir().unwrap();
    let store = Store::open(lone(data.path()).split_keys(["k/0549", "k/9"])).unwrap();
    let (kv, range) = (store.raw(), KeyRange::prefix("k/"));
    let all: Vec<(Bytes, Bytes)> = (0..1545).map(|number| (format!("k/{number:04}").into(), "v".into())).collect();
    let keys = all.iter().map(|(key, _)| key.clone()).chain(["k".into(), "k0".into()]);
    store.import(keys.map(|key| Record::new(key, "v"))).wait().unwrap();

    let (snapshot, unlimited) =
        (store.snapshot("k/").wait().unwrap(), ScanOptions { limit: usize::MAX, ..Default::default() });
    let page = snapshot.page(range.clone(), unlimited).unwrap();
    assert_eq!((&page.pairs[..], page.rest), (&all[..549], Some(KeyRange::new("k/0549", "k0"))));
    assert_says(snapshot.page("k/1".., unlimited), "outside of the snapshot");

    let mut pairs = kv.scan(range.clone()).iter().map(Result::unwrap);
    assert_eq!(pairs.next().as_ref(), all.first());
    store.split(["k/0007", "k/0100"]).wait().unwrap();
    assert_eq!(pairs.collect::<Vec<_>>(), all[1..]);
    let back = kv.scan(range.clone()).reverse().key_only().stream().try_collect::<Vec<_>>();
    let keys: Vec<_> = all.iter().rev().map(|(key, _)| (key.clone(), Bytes::new())).collect();
    assert_eq!(futures::executor::block_on(back).unwrap(), keys);
    let whole = kv.range(range.clone());
    assert_eq!(whole.all().wait().unwrap(), all);
    assert_eq!(whole.count().wait().unwrap(), 1545);
    assert_eq!(whole.first().wait().unwrap().as_ref(), all.first());
    assert_eq!(whole.reverse().first().wait().unwrap().as_ref(), all.last());
    assert_eq!(kv.range("x"..).first().wait().unwrap(), None);

    // The last page is full, and an empty region follows it.
    for (is_reverse, expected) in [(false, &all), (true, &keys)] {
        let mut rest = Some(range.clone());
        for expected in expected.chunks(515) {
            let scan = kv.scan(rest.unwrap());
            let page = if is_reverse { scan.reverse().key_only() } else { scan }.page(515).wait().unwrap();
            assert_eq!(page.pairs, expected);
            rest = page.rest;
        }
        assert_eq!(rest, None);
    }
    assert_says(kv.scan(..).page(0).wait(), "1 or more");
}

#[test]
fn a_group_outgrows_its_region_and_is_restored_in_one_piece() {
    let (data, (log, logged), mut rng) = (tempdir().unwrap(), channel(), Rng::new(1));
    let mut small = StoreConfig::default();
    small.split = small.split.with_region_bytes(32 << 10);
    small.split.check_interval = Duration::from_millis(10);
    let logger = closure_logger(Level::Warning, move |_, line| drop(log.send(line.to_owned())));
    let config = lone(data.path()).store_config(small).logger(logger).keep_together("app/");
    let store = Store::open(config.clone()).unwrap();
    let mut add_users = || {
        let batch = (0..20).fold(store.raw().batch(), |batch, _| {
            let (id, row) = (rng.next_u64(), [(); 128].map(|()| rng.next_u64().to_be_bytes()).concat());
            batch.put(format!("app/user/{id}"), row).put(format!("app/email/{id}"), id.to_be_bytes())
        });
        batch.put("app/", "the first key of the group").commit().wait().unwrap();
    };
    until("the group has outgrown a region of its own", || {
        add_users();
        logged.try_iter().any(|line| line.contains("outgrown"))
    });
    assert_says(store.split(["app/user/"]).wait(), r#"split at "app/""#);

    let folder = MemoryFolder::default();
    store.backup(&folder, Default::default()).wait().unwrap();
    add_users();
    store.restore(&folder, RestoreOptions { replace: true, ..Default::default() }).wait().unwrap();
    add_users();
    assert_eq!(
        store.regions().iter().map(|view| &view.descriptor.range.start).collect::<Vec<_>>(),
        ["", "app/", "app0"]
    );

    drop(store);
    assert_says(Store::open(config.clone().split_keys(["app/x"])), "kept together");
    assert_says(Store::open(config.clone().transactions()), "for raw keys");
    let _store = Store::open(config.keep_together("a")).unwrap();
    assert!(logged.try_iter().any(|line| line.contains("several regions already")));
}

#[test]
fn clones_are_one_member_until_one_of_them_shuts_it_down() {
    let data = tempdir().unwrap();
    let store = Store::open(lone(data.path())).unwrap();
    let (clone, kv, mut events) = (store.clone(), store.raw(), store.events());
    drop(store);
    kv.put("k", "v").wait().unwrap();
    assert_eq!(format!("{clone:?}"), "Store { id: 1, cluster: 1, state: Serving, regions: 1, leaders: 1 }");
    clone.clone().shutdown().wait().unwrap();
    assert_says(kv.get("k").wait(), "this member is closed");
    assert_eq!(kv.scan(..).iter().map(|pair| pair.is_ok()).collect::<Vec<_>>(), [false]);
    assert_eq!([events.next().now_or_never(), clone.events().next().now_or_never()], [Some(None), Some(None)]);
    drop(kv);
    clone.shutdown().wait().unwrap();
    assert_eq!(Store::open(lone(data.path())).unwrap().raw().get("k").wait().unwrap().unwrap(), "v");
}

/// A reader that keeps a table by the events has the store's own table whenever no event waits.
#[test]
fn events_follow_elections_splits_and_removals() {
    let (tell, told) = channel();
    let follow = move |node: Node| {
        let tell = tell.clone();
        async move {
            let (mut events, mut table) = (node.store().events(), BTreeMap::new());
            let mut next = events.next().await;
            while let Some(event) = next {
                let kind = match event {
                    RegionEvent::Range { region, range } => {
                        let leader = table.get(&region).and_then(|(_, leader)| *leader);
                        table.insert(region, (range, leader)).map_or("new", |_| "range")
                    }
                    RegionEvent::Leader { region, range, leader, .. } => {
                        table.insert(region, (range, leader)).map(|_| "leader").unwrap()
                    }
                    RegionEvent::Gone { region } => table.remove(&region).map(|_| "gone").unwrap(),
                    other => panic!("{other:?}"),
                };
                tell.send(kind).unwrap();
                if node.random().is_multiple_of(4) {
                    node.sleep(Duration::from_secs(1)).await;
                }
                next = events.next().now_or_never().flatten();
                if next.is_none() && node.store().state() == raftyard::StoreState::Serving {
                    let own = node.store().regions().into_iter().map(|view| {
                        (view.descriptor.id, (view.descriptor.range.clone(), view.leader.map(|peer| peer.store_id)))
                    });
                    assert_eq!(table, own.collect());
                }
                if next.is_none() {
                    next = events.next().await;
                }
            }
        }
    };
    let played = Scenario::new(1).stores(4).replicas(3).run(|cluster| {
        cluster.everywhere(follow);
        cluster.serve()?;
        cluster.on(StoreId(1), |node| node.store().split(["c", "m", "t"]))?;
        cluster.run_for(Duration::from_secs(10))?;
        cluster.remove(StoreId(2))?;
        cluster.serve()?;
        cluster.disturb(Profile::Everything, 5_000)
    });
    played.unwrap();
    assert_eq!(std::collections::BTreeSet::from_iter(told.try_iter()), ["gone", "leader", "new", "range"].into());
}
