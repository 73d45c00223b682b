//! Watches of embedded stores, as a program without a runtime uses them.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftyard::watch::{Change, Cursor, Hold, Start, Watch, WatchError, WatchOptions};
use raftyard::{Bytes, KeyRange, Settings, Store, StoreId, Timestamp};
use runtime::spawn::{Spawner, ThreadSpawner};

use crate::transactions::{count, lone, members, members_with};

/// Follows the two counters until both have a value. At each mark they are equal, and each has risen by single steps.
fn follow(store: &Store, start: Start, copy: &mut BTreeMap<Bytes, u8>, until: u8) -> Cursor {
    let watch = store.watch(KeyRange::all(), start, WatchOptions::default().previous(true)).wait().unwrap();
    for batch in watch.wait().take(1000) {
        let batch = batch.unwrap();
        for change in batch.changes {
            let value = change.value.unwrap()[0];
            let before = copy.insert(change.key, value);
            assert_eq!(before, change.previous.map(|previous| previous.value[0]));
            assert!(batch.is_snapshot || value == before.unwrap() + 1);
        }
        if batch.resolved.is_some() {
            assert_eq!(copy[&b"a"[..]], copy[&b"z"[..]]);
            if copy[&b"a"[..]] >= until {
                return batch.cursor;
            }
        }
    }
    panic!("the watch has not reached {until}: {copy:?}");
}

#[test]
fn a_copy_follows_two_regions_through_splits_and_resumes_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let stores = members(data.path()).map(Arc::new);
    stores[0].transact(count).wait().unwrap();
    let mut copy = BTreeMap::new();
    let cursor = follow(&stores[1], Start::Snapshot, &mut copy, 1);
    let writer = Arc::clone(&stores[0]);
    let write = move || {
        for border in ["c", "p", "x"] {
            (0..10).for_each(|_| writer.transact(count).wait().unwrap());
            writer.split([border]).wait().unwrap();
        }
    };
    let thread = ThreadSpawner.spawn("counter", Box::new(write)).unwrap();
    let cursor = follow(&stores[2], Start::Resume(cursor), &mut copy, 25);
    thread.join().unwrap();
    stores[1].set_hold(Hold::new("copy"), cursor.timestamp()).wait().unwrap();
    drop(stores);

    let stores = members(data.path());
    stores[1].transact(count).wait().unwrap();
    follow(&stores[0], Start::Resume(cursor.to_string().parse().unwrap()), &mut copy, 32);
    stores[2].remove_hold("copy").wait().unwrap();
}

/// The changes up to a commit.
fn changes_until(watch: Watch, commit: Timestamp) -> Vec<Change> {
    let mut changes = Vec::new();
    for batch in watch.wait().take(1000).map(Result::unwrap) {
        changes.extend(batch.changes);
        if batch.resolved >= Some(commit) {
            return changes;
        }
    }
    panic!("the watch has not reached {commit}");
}

#[test]
fn the_quick_feed_equals_the_slow_one_while_leaders_move_with_and_without_read_leases() {
    for lease_reads in [true, false] {
        let data = tempfile::tempdir().unwrap();
        let stores =
            members_with(data.path(), |config| config.settings(Settings { lease_reads, ..Default::default() }));
        let options = WatchOptions::default().previous(true);
        let mut quick = stores[0].watch(KeyRange::all(), Start::Now, options.clone()).wait().unwrap();
        let slow = stores[1].watch(KeyRange::all(), Start::After(quick.start()), options.slow(true)).wait().unwrap();
        let mut seen = Vec::new();
        for step in 0..12 {
            stores[2].transact(count).wait().unwrap();
            if step % 3 == 1 {
                // A transfer may be refused while another change runs.
                drop(
                    stores[0]
                        .transfer_leader(stores[0].regions()[step % 2].descriptor.id, StoreId(1 + step as u64 / 3 % 3))
                        .wait(),
                );
            }
            let mut batches = futures::executor::block_on_stream(&mut quick).take(100).map(Result::unwrap);
            seen.extend(batches.find(|batch| !batch.changes.is_empty()).unwrap().changes);
        }
        assert_eq!(seen.len(), 24);
        assert_eq!(changes_until(slow, seen[23].commit), seen);
        let is_count = |line: &&str| line.starts_with("raftyard_txn_poll_duration_seconds_count");
        let pages = stores.each_ref().map(|store| store.metrics().gather_text());
        assert!(pages.iter().flat_map(|page| page.lines().filter(is_count)).any(|line| !line.ends_with(" 0")));
    }
}

#[test]
fn a_watch_shows_a_commit_before_its_first_read_and_ends_with_its_store() {
    let data = tempfile::tempdir().unwrap();
    let store = Store::open(lone(data.path()).transactions()).unwrap();
    let watch = store.watch(KeyRange::prefix("z"), Start::Now, WatchOptions::default()).wait().unwrap();
    store.transact(count).wait().unwrap();
    let mut batches = watch.wait();
    let batch = batches.by_ref().take(100).map(Result::unwrap).find(|batch| !batch.changes.is_empty()).unwrap();
    assert_eq!((batch.changes.len(), &batch.changes[0].key[..]), (1, &b"z"[..]));

    drop(store);
    let error = batches.by_ref().take(100).find_map(Result::err).unwrap();
    assert!(matches!(error, WatchError::Failed(_)) && error.to_string().contains("closed"), "{error}");
    assert!(batches.next().is_none());
}

#[test]
fn a_store_without_transactions_refuses_a_watch() {
    let data = tempfile::tempdir().unwrap();
    let store = Store::open(lone(data.path())).unwrap();
    let error =
        store.watch(KeyRange::all(), Start::After(Timestamp::ZERO), WatchOptions::default()).wait().unwrap_err();
    assert!(error.to_string().contains("Config::transactions"), "{error}");
}
