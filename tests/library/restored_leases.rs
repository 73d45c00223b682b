//! Leased keys in backups, restores and imports, in the simulator (X15, K19, K20).

use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::{Either, select};
use raftyard::backup::{BackupError, FollowOptions, MemoryFolder, Progress, Record, RestoreOptions, Stage};
use raftyard::testing::{Cluster, Node, Scenario};
use raftyard::watch::Start;
use raftyard::{Database, KeyRange, StoreId, Ttl};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(50);

/// Runs a program at a store with the leased keys `x/1` to `x/3`, which lie behind the records.
fn at_store<F: Future<Output = ()> + 'static>(program: fn(Node, Database, MemoryFolder) -> F) {
    let play = |cluster: &mut Cluster<'_, '_>| {
        cluster.serve()?;
        cluster.on(StoreId(1), |node| async move {
            let db = node.store().database();
            for key in ["x/1", "x/2", "x/3"] {
                db.put_for(key, "v", TTL).await.unwrap();
            }
            program(node, db, MemoryFolder::default()).await;
            Ok::<_, BackupError>(())
        })
    };
    Scenario::new(1).stores(1).transactions().leases("p/").run(play).unwrap();
}

fn replace() -> RestoreOptions {
    RestoreOptions { replace: true, ..Default::default() }
}

fn once() -> FollowOptions {
    FollowOptions { once: true, ..Default::default() }
}

/// Ends all leases, and tells which of the three keys stay.
async fn staying(db: &Database) -> Vec<bool> {
    for id in db.leases().list(None, 99).await.unwrap() {
        db.leases().get(id).unwrap().revoke().await.unwrap();
    }
    db.get_many(["x/1", "x/2", "x/3"]).await.unwrap().iter().map(Option::is_some).collect()
}

/// Compares a backup, and restores it with and without the records.
async fn check(node: &Node, db: &Database, folder: &MemoryFolder, wanted: [bool; 3]) {
    node.store().compare_backup(folder, None).await.unwrap();
    for range in [KeyRange::all(), KeyRange::prefix("x/")] {
        db.delete_range(..).await.unwrap();
        node.store().restore(folder, RestoreOptions { range, ..Default::default() }).await.unwrap();
        assert_eq!(staying(db).await, wanted);
    }
}

#[test]
fn a_key_that_was_freed_before_a_backup_stays() {
    at_store(|node, db, folder| async move {
        db.put("x/1", "v").await.unwrap();
        node.store().backup(&folder, Default::default()).await.unwrap();
        check(&node, &db, &folder, [true, false, false]).await;
    });
}

#[test]
fn a_key_that_was_freed_in_a_segment_stays() {
    at_store(|node, db, folder| async move {
        node.store().follow_backup(&folder, once()).await.unwrap();
        db.put_for("x/2", "v", TTL).await.unwrap();
        for key in ["x/1", "x/2", "x/3"] {
            db.put(key, "v").await.unwrap();
        }
        db.put_for("x/3", "v", TTL).await.unwrap();
        node.store().follow_backup(&folder, once()).await.unwrap();
        check(&node, &db, &folder, [true, true, false]).await;
    });
}

#[test]
fn a_deleted_key_comes_back_with_its_lease_and_a_log_backup_knows_that() {
    at_store(|node, db, folder| async move {
        node.store().follow_backup(&folder, once()).await.unwrap();
        db.delete("x/1").await.unwrap();
        node.store().restore(&folder, replace()).await.unwrap();
        assert!(matches!(db.ttl("x/1").await, Ok(Ttl::Left(_))));
        node.store().follow_backup(&folder, once()).await.unwrap();
        check(&node, &db, &folder, [false; 3]).await;
    });
}

#[test]
fn an_interrupted_restore_is_reported_until_it_is_repeated() {
    at_store(|node, db, folder| async move {
        node.store().backup(&folder, Default::default()).await.unwrap();
        let (tell, mut told) = mpsc::unbounded();
        let progress = move |progress: Progress| {
            if progress.stage == Stage::Comparing {
                tell.unbounded_send(()).unwrap();
            }
        };
        let options = RestoreOptions { progress: Some(Arc::new(progress)), ..replace() };
        let restore = Box::pin(node.store().restore(&folder, options));
        assert!(matches!(select(restore, futures::StreamExt::next(&mut told)).await, Either::Right(_)));
        node.sleep(3 * SECOND).await;
        assert!(db.leases().last_error().unwrap().contains("unfinished"));
        node.store().restore(&folder, replace()).await.unwrap();
        node.sleep(3 * SECOND).await;
        assert_eq!(db.leases().last_error(), None);
    });
}

#[test]
fn the_age_of_a_backup_does_not_lower_a_ttl() {
    at_store(|node, db, folder| async move {
        node.store().backup(&folder, Default::default()).await.unwrap();
        node.sleep(10 * SECOND).await;
        node.store().restore(&folder, replace()).await.unwrap();
        assert!(matches!(db.ttl("x/1").await, Ok(Ttl::Left(left)) if left > TTL - 5 * SECOND));
    });
}

#[test]
fn an_import_writes_countdowns_last() {
    at_store(|node, db, _| async move {
        let pairs = db.transact(|txn| async move { txn.scan(KeyRange::all(), 99).await }).await.unwrap();
        let countdown = pairs.iter().find(|(key, _)| key.starts_with(b"p/r/")).unwrap().0.clone();
        let mut watch = db.watch(.., Start::Now, Default::default()).await.unwrap();
        node.store().import(pairs.into_iter().map(|(key, value)| Record::new(key, value))).await.unwrap();
        let mut commits = Vec::new();
        while commits.len() < 2 {
            let changes = watch.next().await.unwrap().unwrap().changes;
            let wanted = changes.into_iter().filter(|change| change.key == countdown || change.key == "x/3");
            commits.extend(wanted.map(|change| (change.key, change.commit)));
        }
        commits.sort();
        assert!(commits[0].1 > commits[1].1, "{commits:?}");
    });
}

/// J14
#[test]
fn the_records_of_each_space_are_treated_like_the_own_ones() {
    const KEYS: [&str; 3] = ["y/freed", "y/freed later", "y/leased"];
    at_store(|node, db, folder| async move {
        let client = db.client().unwrap();
        let space = txn::Leases::new(&client, types::ClusterId(0), "raftyard/spaces/shop/".into());
        let lease = space.grant(TTL).await.unwrap().id();
        let countdown = space.records().countdown(lease);
        for key in KEYS {
            space.client().transact(|txn| async move { txn.put_leased(key, "v", lease).await }).await.unwrap();
        }
        db.put(KEYS[0], "v").await.unwrap();
        node.store().follow_backup(&folder, once()).await.unwrap();
        db.put(KEYS[1], "v").await.unwrap();
        node.store().follow_backup(&folder, once()).await.unwrap();
        node.store().compare_backup(&folder, None).await.unwrap();

        let is_countdown_last = async || {
            let snapshot = client.snapshot(client.timestamp().await.unwrap());
            let key = snapshot.get_versioned(KEYS[2].into()).await.unwrap().unwrap();
            snapshot.get_versioned(countdown.clone()).await.unwrap().unwrap().commit > key.commit
        };
        let pairs = db.transact(|txn| async move { txn.scan(KeyRange::all(), 99).await }).await.unwrap();
        node.store().import(pairs.into_iter().map(|(key, value)| Record::new(key, value))).await.unwrap();
        assert!(is_countdown_last().await);
        for (range, has_records) in [(KeyRange::all(), true), (KeyRange::prefix("y/"), false)] {
            db.delete_range(..).await.unwrap();
            node.store().restore(&folder, RestoreOptions { range, ..Default::default() }).await.unwrap();
            assert!(!has_records || is_countdown_last().await);
            space.revoke(lease).await.unwrap();
            assert_eq!(db.get_many(KEYS).await.unwrap(), [Some("v".into()), Some("v".into()), None]);
        }
    });
}
