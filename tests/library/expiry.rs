//! Raw keys that expire, as a program uses them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raftyard::backup::{MemoryFolder, RestoreOptions};
use raftyard::testing::{Node, Profile, Scenario};
use raftyard::{ColumnFamily, Config, Error, KeyRange, LocalNetwork, Store, StoreId, Ttl};
use tempfile::tempdir;
use testkit::wait::until;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);

fn simulate(scenario: Scenario, program: impl AsyncFnOnce(&Node) -> Result<(), Error> + 'static) {
    let program = |node: Node| async move { program(&node).await };
    scenario.split_keys(["m"]).run(|cluster| cluster.on(*cluster.stores().last().unwrap(), program)).unwrap();
}

#[track_caller]
fn assert_says<T: std::fmt::Debug>(result: Result<T, impl std::error::Error>, words: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

#[test]
fn a_key_lives_for_its_time_and_each_write_replaces_its_end() {
    for scenario in [Scenario::new(1), Scenario::new(2).replicas(3), Scenario::new(3).stores(1)] {
        simulate(scenario.expiry(), async |node| {
            let kv = node.store().raw();
            for key in ["ends", "put", "deleted", "range", "zebra"] {
                kv.put_for(key, "old", 10 * SECOND).await?;
            }
            kv.batch().put("before", "1").put_for("huge", "2", Duration::MAX).put("after", "3").commit().await?;
            kv.put("put", "new").await?;
            kv.batch().delete("deleted").put("deleted", "new").commit().await?;
            kv.delete_range("r".."s").await?;
            assert_eq!(kv.ttl("range").await?, Ttl::Absent);
            kv.put("range", "new").await?;
            node.sleep(7 * SECOND).await;
            assert!(matches!(kv.ttl("ends").await?, Ttl::Left(left) if left <= 4 * SECOND));
            assert_eq!(kv.replica().get("zebra").await?.unwrap(), "old");

            node.sleep(4 * SECOND).await;
            assert_eq!(kv.replica().get_many(["ends", "zebra"]).await?, [None, None]);
            let keys = Vec::from_iter(kv.scan(KeyRange::all()).page(100).await?.pairs.into_iter().map(|(key, _)| key));
            assert_eq!(keys, ["after", "before", "deleted", "huge", "put", "range"]);
            for key in ["after", "before", "deleted", "put", "range"] {
                assert_eq!(kv.ttl(key).await?, Ttl::Forever, "{key}");
            }
            assert!(matches!(kv.ttl("huge").await?, Ttl::Left(left) if left > 1000 * DAY));
            assert_says(kv.family(ColumnFamily::Lock).put_for("a", "1", SECOND).await, "default");
            Ok(())
        });
    }
}

#[test]
fn a_guard_takes_an_expired_key_as_absent() {
    simulate(Scenario::new(1).expiry(), async |node| {
        let take = |owner| node.store().raw().batch().if_absent("lock").put_for("lock", owner, SECOND / 2).commit();
        take("first").await?;
        assert!(matches!(take("second").await, Err(Error::GuardFailed { .. })));
        node.sleep(SECOND * 6 / 10).await;
        take("second").await
    });
}

/// The first pass comes at once, and the region then rests for a second. So the scan must expire the keys itself, in
/// several entries.
#[test]
fn a_scan_passes_more_due_keys_than_one_entry_deletes() {
    simulate(Scenario::new(1).expiry(), async |node| {
        let kv = node.store().raw();
        let due = (0..2500).fold(kv.batch(), |batch, number| batch.put_for(format!("b{number}"), "", SECOND / 2));
        due.put("a", "").put("c", "").commit().await?;
        node.sleep(SECOND * 6 / 10).await;
        assert_eq!(kv.scan(KeyRange::new("a", "d")).reverse().page(10).await?.pairs.len(), 2);
        Ok(())
    });
}

#[test]
fn ends_outlast_faults_and_moves() {
    let scenario = Scenario::new(0).expiry().split_keys(["m"]);
    let played = scenario.run_seeds(0..3, |cluster| {
        cluster.on(StoreId(1), |node| async move {
            node.store().raw().put_for("long", "1", DAY).await?;
            node.store().raw().put_for("short", "2", SECOND).await
        })?;
        cluster.let_regions_move();
        cluster.disturb(Profile::Crash, 3000)?;
        cluster.heal();
        cluster.serve()?;
        cluster.run_for(3 * SECOND)?;
        let ttls = cluster.on(cluster.living()[0], |node| async move {
            Ok::<_, Error>([node.store().raw().ttl("long").await?, node.store().raw().ttl("short").await?])
        })?;
        if matches!(ttls, [Ttl::Left(_), Ttl::Absent]) { Ok(()) } else { Err(format!("{ttls:?}")) }
    });
    played.unwrap();
}

#[test]
fn without_the_setting_a_ttl_is_refused() {
    simulate(Scenario::new(1), async |node| {
        assert_says(node.store().raw().put_for("a", "1", SECOND).await, "Config::expiry");
        assert_says(node.store().raw().ttl("a").await, "Config::expiry");
        Ok(())
    });
    assert_says(Scenario::new(1).transactions().expiry().run(|_| Ok(())), "raw keys");
}

fn lone(data: &Path) -> Config {
    Config::new(StoreId(1), data, Arc::new(LocalNetwork::new())).first_start(true)
}

#[test]
fn the_directory_remembers_the_setting_and_a_backup_keeps_the_ends() {
    let [data, other] = [(); 2].map(|()| tempdir().unwrap());
    let store = Store::open(lone(data.path()).expiry()).unwrap();
    store.raw().batch().put_for("long", "1", DAY).put("plain", "2").commit().wait().unwrap();
    store.raw().put_for("short", "3", Duration::ZERO).wait().unwrap();
    until("the key goes without a read", || {
        store.snapshot("").wait().unwrap().get(ColumnFamily::Default, "short").unwrap().is_none()
    });
    drop(store);

    let store = Store::open(lone(data.path())).unwrap();
    let Ttl::Left(left) = store.raw().ttl("long").wait().unwrap() else { panic!("the end is lost") };
    let folder = MemoryFolder::default();
    store.backup(&folder, Default::default()).wait().unwrap();

    let target = Store::open(lone(other.path())).unwrap();
    assert_says(target.restore(&folder, RestoreOptions::default()).wait(), "Config::expiry");
    drop(target);
    let target = Store::open(lone(other.path()).expiry()).unwrap();
    assert_eq!(target.restore(&folder, RestoreOptions::default()).wait().unwrap().pairs, 2);
    assert!(matches!(target.raw().ttl("long").wait().unwrap(), Ttl::Left(rest) if rest <= left && rest > DAY / 2));
    assert_eq!(target.raw().ttl("plain").wait().unwrap(), Ttl::Forever);
}
