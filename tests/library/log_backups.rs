//! Log backups of embedded members, in the simulator: crashes, outages, generations, and folders that are spoiled.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{Either, select};
use raftyard::backup::{
    self, Backup, BackupError, BackupOptions, Encrypted, Folder, FollowEvent, FollowOptions, Key, MemoryFolder,
    RestoreOptions, Stored,
};
use raftyard::testing::{Cluster, Node, Scenario};
use raftyard::watch::{Start, WatchError};
use raftyard::{Bytes, KeyRange, StoreId, Timestamp};
use sim::clients::intercepted::{Intercepted, Interceptor};

const SECOND: Duration = Duration::from_secs(1);

type Pairs = Vec<(Bytes, Bytes)>;
/// The pairs after each commit.
type History = Vec<(Timestamp, Pairs)>;

/// Runs a program at a transactional store with three regions. Old versions stay for 30 s.
fn at_store<F: Future<Output = ()> + 'static>(program: fn(Node) -> F) {
    let play = |cluster: &mut Cluster<'_, '_>| {
        cluster.serve()?;
        cluster.on(StoreId(1), |node| async move {
            program(node).await;
            Ok::<_, BackupError>(())
        })
    };
    Scenario::new(1).stores(1).transactions().split_keys(["key/3", "key/6"]).run(play).unwrap();
}

fn keys() -> KeyRange {
    KeyRange::prefix("key/")
}

fn options() -> FollowOptions {
    let base = BackupOptions { range: keys(), ..Default::default() };
    FollowOptions { base, period: SECOND, chunk_bytes: 100, ..Default::default() }
}

fn once() -> FollowOptions {
    FollowOptions { once: true, ..options() }
}

async fn pairs(node: &Node) -> Pairs {
    node.store().transact(|txn| async move { txn.scan(keys(), usize::MAX).await }).await.unwrap()
}

/// Commits puts and deletes, with a pause after each transaction.
async fn write(node: &Node, count: usize, pause: Duration) -> History {
    let mut history = History::new();
    for _ in 0..count {
        let txn = node.store().begin(Default::default()).await.unwrap();
        for _ in 0..3 {
            let key = format!("key/{}", node.random() % 10);
            if node.random().is_multiple_of(4) {
                txn.delete(key)
            } else {
                txn.put(key, format!("secret {}", node.random()))
            }
        }
        history.push((txn.commit().await.unwrap(), pairs(node).await));
        node.sleep(pause).await;
    }
    history
}

fn at(at: Timestamp) -> RestoreOptions {
    RestoreOptions { at: Some(at), replace: true, ..Default::default() }
}

/// Restores the moment of each commit, and the moment before it. Every second restore has many sets of changes, and
/// every third one finds an empty range.
async fn check(node: &Node, folder: &dyn Folder, history: &History) {
    for (number, pair) in history.windows(2).enumerate() {
        let commit = pair[1].0;
        for (time, wanted) in [(Timestamp(commit.get() - 1), &pair[0].1), (commit, &pair[1].1)] {
            let set_bytes = Some(1).filter(|_| number % 2 == 1);
            for (key, _) in pairs(node).await.into_iter().filter(|_| number % 3 == 1) {
                node.store().kv().delete(key).await.unwrap();
            }
            let contents = node.store().restore(folder, RestoreOptions { set_bytes, ..at(time) }).await.unwrap();
            assert_eq!((&pairs(node).await, contents.pairs), (wanted, wanted.len() as u64), "at {time}");
        }
    }
}

/// Does some work beside a follower that stays. Gives the result and the follower's news.
async fn beside<T>(
    node: &Node,
    folder: &dyn Folder,
    options: FollowOptions,
    work: impl Future<Output = T>,
) -> (T, Vec<FollowEvent>) {
    let events = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&events);
    let options = FollowOptions { events: Some(Arc::new(move |event| told.lock().unwrap().push(event))), ..options };
    match select(Box::pin(node.store().follow_backup(folder, options)), Box::pin(work)).await {
        Either::Left((outcome, _)) => panic!("the follower has ended: {outcome:?}"),
        Either::Right((result, _)) => (result, events.lock().unwrap().clone()),
    }
}

async fn names(folder: &dyn Folder) -> Vec<String> {
    backup::list(folder).await.unwrap().into_iter().map(|generation| generation.name).collect()
}

#[test]
fn each_moment_is_restored_across_generations_and_old_generations_go() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let work = async {
            node.sleep(3 * SECOND).await;
            let history = write(&node, 12, 2 * SECOND).await;
            let end = *backup::list(&folder).await.unwrap().iter().rev().find_map(|one| one.span()).unwrap().end();
            assert!(history.last().unwrap().0 <= end, "the backup is more than two periods behind");
            history
        };
        let (history, _) = beside(&node, &folder, FollowOptions { renew: 8 * SECOND, ..options() }, work).await;
        let all = names(&folder).await;
        assert!(all.len() >= 3, "{all:?}");
        check(&node, &folder, &history).await;
        for outside in [Timestamp(1), Timestamp::MAX] {
            let refusal = node.store().restore(&folder, at(outside)).await;
            assert!(matches!(refusal, Err(BackupError::NotCovered { spans, .. }) if spans.len() >= 3));
        }

        node.store().follow_backup(&folder, FollowOptions { keep: Some(3600 * SECOND), ..once() }).await.unwrap();
        assert_eq!(names(&folder).await, all);
        node.store().follow_backup(&folder, FollowOptions { keep: Some(Duration::ZERO), ..once() }).await.unwrap();
        assert!(
            !names(&folder).await.contains(&all[1]) && !folder.files().keys().any(|file| file.starts_with(&all[0]))
        );
        Backup::open(&folder).await.unwrap().verify(None).await.unwrap();
    });
}

#[test]
fn a_restore_of_a_range_leaves_other_keys_alone() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        node.store().follow_backup(&folder, once()).await.unwrap();
        let history = write(&node, 10, Duration::ZERO).await;
        node.store().follow_backup(&folder, once()).await.unwrap();
        let range = KeyRange::new("key/2", "key/7");
        node.store().restore(&folder, RestoreOptions { range: range.clone(), ..at(history[2].0) }).await.unwrap();
        let inside = history[2].1.iter().filter(|(key, _)| range.contains(key));
        let outside = history[9].1.iter().filter(|(key, _)| !range.contains(key));
        assert!(pairs(&node).await.into_iter().eq(inside.chain(outside).cloned().collect::<BTreeMap<_, _>>()));
    });
}

/// Takes so many files, and then fails. The first file that fails may arrive all the same.
struct Failing {
    left: Arc<AtomicUsize>,
    is_late: bool,
    /// Only the files with this beginning count, and fail.
    only: &'static str,
}

impl Interceptor for Failing {
    fn put<'a>(&'a self, file: &'a str, put: Stored<'a, ()>) -> Stored<'a, ()> {
        Box::pin(async move {
            let is_served = !file.starts_with(self.only)
                || self.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
            if is_served || self.is_late {
                put.await?;
            }
            if is_served { Ok(()) } else { Err(io::Error::other("the service is away")) }
        })
    }

    fn remove<'a>(&'a self, _: Stored<'a, ()>) -> Stored<'a, ()> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// This folder removes nothing, so an error leaves the same files as a crash.
#[test]
fn a_run_that_ends_at_any_file_loses_nothing() {
    at_store(|node| async move {
        write(&node, 3, Duration::ZERO).await;
        let mut crashes = 0;
        // The first run makes a base, the second one a segment, and the third one a segment and a new generation.
        for run in 0..3 {
            for (files, is_late) in (0..).flat_map(|files| [(files, false), (files, true)]) {
                let folder = MemoryFolder::default();
                let mut history = History::new();
                if run > 0 {
                    node.store().follow_backup(&folder, once()).await.unwrap();
                    history = write(&node, 2, SECOND).await;
                }
                let failing =
                    Intercepted::new(folder.clone(), Failing { left: Arc::new(files.into()), is_late, only: "" });
                let renew = if run == 2 { SECOND } else { 3600 * SECOND };
                let outcome = node.store().follow_backup(&failing, FollowOptions { renew, ..once() }).await;
                node.store().follow_backup(&folder, once()).await.unwrap();
                history.extend(write(&node, 2, Duration::ZERO).await);
                node.store().follow_backup(&folder, once()).await.unwrap();
                check(&node, &folder, &history).await;
                match outcome {
                    Ok(_) => break,
                    Err(error) => assert!(matches!(error, BackupError::Io { .. }), "{error}"),
                }
                crashes += 1;
            }
        }
        assert!(crashes >= 20, "{crashes}");
    });
}

#[test]
fn a_follower_outlasts_its_folder_while_its_hold_lasts_and_then_makes_a_new_base() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let left = Arc::new(AtomicUsize::new(usize::MAX));
        let failing = Intercepted::new(folder.clone(), Failing { left: Arc::clone(&left), is_late: false, only: "" });
        let outage = async {
            node.sleep(3 * SECOND).await;
            left.store(0, Ordering::Relaxed);
            let history = write(&node, 4, 20 * SECOND).await;
            left.store(usize::MAX, Ordering::Relaxed);
            node.sleep(5 * SECOND).await;
            history
        };
        let hold = 90 * SECOND;
        let (history, events) = beside(&node, &failing, FollowOptions { hold, ..options() }, outage).await;
        assert!(events.iter().any(|event| matches!(event, FollowEvent::Trouble(words) if words.contains("is away"))));
        assert_eq!(names(&folder).await.len(), 1);
        check(&node, &folder, &history).await;

        node.sleep(2 * hold).await;
        let until = node.store().follow_backup(&folder, once()).await.unwrap();
        assert_eq!(names(&folder).await.len(), 2);
        node.store().restore(&folder, at(until)).await.unwrap();
        assert!(matches!(
            node.store().restore(&folder, at(until.minus(hold))).await,
            Err(BackupError::NotCovered { .. })
        ));
    });
}

#[test]
fn a_follower_goes_on_with_a_base_that_is_whole_in_spite_of_an_error() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let left = Arc::new(AtomicUsize::new(1));
        let failing = Intercepted::new(folder.clone(), Failing { left, is_late: true, only: "manifest" });
        let work = node.sleep(40 * SECOND);
        let ((), events) = beside(&node, &failing, FollowOptions { renew: 5 * SECOND, ..options() }, work).await;
        assert!(!format!("{events:?}").contains("another follower"), "{events:?}");
        assert!(names(&folder).await.len() >= 3);
    });
}

#[test]
fn a_follower_that_was_away_catches_up_before_it_begins_a_new_base() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        for _ in 0..2 {
            node.store().follow_backup(&folder, once()).await.unwrap();
            node.sleep(10 * SECOND).await;
        }
        let commit = write(&node, 1, SECOND).await[0].0;
        let work = node.sleep(5 * SECOND);
        let ((), events) = beside(&node, &folder, FollowOptions { renew: 5 * SECOND, ..options() }, work).await;
        let began = events.iter().position(|event| matches!(event, FollowEvent::Began(_))).unwrap();
        let is_saved =
            events[..began].iter().any(|event| matches!(event, FollowEvent::Saved { until, .. } if *until >= commit));
        assert!(is_saved, "{events:?}");
    });
}

/// K14
#[test]
fn the_hold_stays_behind_changes_whose_manifest_was_not_written() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        node.store().follow_backup(&folder, once()).await.unwrap();
        let history = write(&node, 3, SECOND).await;
        let failing =
            Intercepted::new(folder.clone(), Failing { left: Arc::default(), is_late: false, only: "segment" });
        node.store().follow_backup(&failing, once()).await.unwrap_err();
        // Without the hold, the safe point would pass the changes in this time.
        node.sleep(180 * SECOND).await;
        node.store().follow_backup(&folder, once()).await.unwrap();
        assert_eq!(names(&folder).await.len(), 1);
        check(&node, &folder, &history).await;
    });
}

#[test]
fn a_follower_refuses_a_folder_that_is_not_its_own() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let store = node.store();
        let two = select(
            Box::pin(store.follow_backup(&folder, options())),
            Box::pin(store.follow_backup(&folder, options())),
        );
        assert!(matches!(two.await.factor_first().0, Err(BackupError::OtherFollower(_))));
        let all_keys = store.follow_backup(&folder, FollowOptions::default()).await;
        assert!(matches!(all_keys, Err(BackupError::Usage(words)) if words.contains("has a backup of the range")));
        let encrypted = Encrypted::new(Box::new(folder), Key::new([1; 32]));
        assert!(matches!(store.follow_backup(&encrypted, options()).await, Err(BackupError::Key { .. })));
        let full = MemoryFolder::default();
        store.backup(&full, BackupOptions::default()).await.unwrap();
        assert!(matches!(store.follow_backup(&full, options()).await, Err(BackupError::NotEmpty(_))));
    });
}

#[test]
fn a_wrong_key_and_each_missing_swapped_or_damaged_file_are_refused_before_any_write() {
    at_store(|node| async move {
        let encrypted = |files: &MemoryFolder, key| Encrypted::new(Box::new(files.clone()), Key::new([key; 32]));
        let [files, others] = [MemoryFolder::default(), MemoryFolder::default()];
        let mut until = Timestamp::ZERO;
        for _ in 0..3 {
            write(&node, 2, Duration::ZERO).await;
            node.store().follow_backup(&encrypted(&others, 1), once()).await.unwrap();
            until = node.store().follow_backup(&encrypted(&files, 1), once()).await.unwrap();
        }
        write(&node, 3, Duration::ZERO).await;
        let before = pairs(&node).await;
        let restore = async |folder: &dyn Folder| {
            let outcome = node.store().restore(folder, at(until)).await;
            assert_eq!(pairs(&node).await, before);
            outcome.unwrap_err()
        };
        assert!(matches!(restore(&files).await, BackupError::Key { .. }));
        assert!(matches!(restore(&encrypted(&files, 2)).await, BackupError::Key { .. }));

        let whole = files.files();
        assert!(whole.len() >= 8, "{whole:?}");
        for (name, content) in &whole {
            // Keys stand in manifests as hex.
            for secret in [&b"secret"[..], b"key/", b"6B65792F"] {
                assert!(!content.windows(secret.len()).any(|part| part == secret), "{name}");
            }
            // No pair depends on this file.
            if name.ends_with("lineage.jsonl") {
                continue;
            }
            let mut flipped = content.to_vec();
            flipped[node.random() as usize % content.len()] ^= 1;
            let neighbour = whole.iter().find(|(other, _)| *other != name).map(|(_, content)| content.clone());
            let twin = others.files().remove(name).or(Some(content.slice(1..)));
            for spoiled in [None, Some(flipped.into()), Some(content.slice(..content.len() - 1)), neighbour, twin] {
                let mut files = whole.clone();
                files.remove(name);
                files.extend(spoiled.map(|content| (name.clone(), content)));
                let error = restore(&encrypted(&files.into(), 1)).await;
                // Only the span shows that the newest segment is missing.
                let is_refused = matches!(
                    error,
                    BackupError::Damaged { .. } | BackupError::Key { .. } | BackupError::NotCovered { .. }
                );
                assert!(is_refused, "{name}: {error}");
            }
        }
        node.store().restore(&encrypted(&files, 1), at(until)).await.unwrap();
    });
}

#[test]
fn a_missing_segment_is_no_shorter_history_and_spoils_no_earlier_time() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let mut ends = Vec::new();
        for _ in 0..4 {
            write(&node, 1, Duration::ZERO).await;
            ends.push((node.store().follow_backup(&folder, once()).await.unwrap(), pairs(&node).await));
        }
        let segments: Vec<_> = folder.files().into_keys().filter(|file| file.contains("segment-")).collect();
        let lost = &segments[segments.len() - 2];
        folder.remove(lost).await.unwrap();
        for options in [RestoreOptions { at: None, ..at(ends[3].0) }, at(ends[3].0)] {
            let error = node.store().restore(&folder, options).await.unwrap_err();
            assert!(matches!(&error, BackupError::Damaged { file, .. } if file.ends_with(lost)), "{error}");
        }
        node.store().restore(&folder, at(ends[1].0)).await.unwrap();
        assert_eq!(pairs(&node).await, ends[1].1);
        node.store().follow_backup(&folder, once()).await.unwrap();
        assert_eq!(names(&folder).await.len(), 2);
    });
}

#[test]
fn a_damaged_last_segment_spoils_no_earlier_time_and_stops_no_follower() {
    at_store(|node| async move {
        let encrypted = |files: &MemoryFolder| Encrypted::new(Box::new(files.clone()), Key::new([1; 32]));
        let files = MemoryFolder::default();
        let mut ends = Vec::new();
        for _ in 0..3 {
            write(&node, 1, Duration::ZERO).await;
            let until = node.store().follow_backup(&encrypted(&files), once()).await.unwrap();
            ends.push((until, pairs(&node).await));
        }
        let whole = files.files();
        let last = whole.keys().rfind(|file| file.contains("segment-")).unwrap();
        // Damage at the start of a file looks like a wrong key.
        for place in [0, whole[last].len() - 1] {
            let mut content = whole[last].to_vec();
            content[place] ^= 1;
            let mut spoiled = whole.clone();
            spoiled.insert(last.clone(), Bytes::from(content));
            let folder = encrypted(&MemoryFolder::from(spoiled));
            assert!(Backup::open(&folder).await.is_err());
            node.store().restore(&folder, at(ends[1].0)).await.unwrap();
            assert_eq!(pairs(&node).await, ends[1].1);
            node.store().follow_backup(&folder, once()).await.unwrap();
            assert_eq!(names(&folder).await.len(), 2);
        }
    });
}

#[test]
fn the_generation_from_before_a_long_pause_is_kept() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let options = || FollowOptions { keep: Some(100 * SECOND), hold: 60 * SECOND, ..once() };
        let good = node.store().follow_backup(&folder, options()).await.unwrap();
        node.sleep(180 * SECOND).await;
        node.store().follow_backup(&folder, options()).await.unwrap();
        assert_eq!(names(&folder).await.len(), 2);
        node.store().restore(&folder, at(good)).await.unwrap();
    });
}

#[test]
fn a_follower_makes_a_new_base_when_its_folder_is_emptied_and_outlasts_single_runs() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let work = async {
            write(&node, 3, SECOND).await;
            for file in folder.files().keys() {
                folder.remove(file).await.unwrap();
            }
            for _ in 0..3 {
                node.sleep(5 * SECOND).await;
                Backup::open(&folder).await.unwrap();
                drop(node.store().follow_backup(&folder, once()).await);
            }
            write(&node, 3, 2 * SECOND).await
        };
        let (history, events) = beside(&node, &folder, options(), work).await;
        assert!(format!("{events:?}").contains("manifest.jsonl is gone"), "{events:?}");
        check(&node, &folder, &history).await;
    });
}

#[test]
fn a_generation_of_the_last_release_is_renewed_without_a_gap() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        node.store().follow_backup(&folder, once()).await.unwrap();
        folder.remove("generation-000001/lineage.jsonl").await.unwrap();
        let history = write(&node, 3, SECOND).await;
        for _ in 0..2 {
            node.store().follow_backup(&folder, once()).await.unwrap();
        }
        let generations = backup::list(&folder).await.unwrap();
        assert_eq!(Vec::from_iter(generations.iter().map(|one| one.may_have_gaps())), [true, false]);
        check(&node, &folder, &history).await;
    });
}

#[test]
fn an_undo_writes_only_the_keys_that_differ() {
    at_store(|node| async move {
        let folder = MemoryFolder::default();
        let store = node.store();
        store.follow_backup(&folder, once()).await.unwrap();
        write(&node, 10, Duration::ZERO).await;
        let good = store.follow_backup(&folder, once()).await.unwrap();
        store.kv().put("key/5", "spoiled").await.unwrap();
        let mut watch = store.watch(keys(), Start::Now, Default::default()).await.unwrap();
        store.restore(&folder, RestoreOptions { set_bytes: Some(1), ..at(good) }).await.unwrap();
        store.kv().put("key/last", "").await.unwrap();
        let mut changed = Vec::new();
        while changed.last().is_none_or(|key| key != "key/last") {
            changed.extend(watch.next().await.unwrap().unwrap().changes.into_iter().map(|change| change.key));
        }
        assert_eq!(changed, ["key/5", "key/last"]);
    });
}

fn open(directory: &tempfile::TempDir) -> raftyard::Store {
    let config = raftyard::Config::new(StoreId(1), directory.path(), Arc::new(raftyard::LocalNetwork::new()));
    raftyard::Store::open(config.transactions().leases("leases/").reserve(10, 64 << 20).first_start(true)).unwrap()
}

/// W21
#[test]
fn a_cluster_takes_no_cursor_and_no_folder_of_another_one_with_its_id() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = open(&directories[0]);
    let early = first.watch(keys(), Start::Now, Default::default()).wait().unwrap().start();
    let second = open(&directories[1]);
    second.kv().put("key/1", "of the second").wait().unwrap();
    first.kv().put("key/1", "of the first").wait().unwrap();
    let cursor = first.watch(keys(), Start::Now, Default::default()).wait().unwrap().cursor().unwrap().to_string();
    let folder = MemoryFolder::default();
    let until = first.follow_backup(&folder, once()).wait().unwrap();

    let refusal = |store: &raftyard::Store, start| store.watch(keys(), start, Default::default()).wait().err();
    assert_eq!(refusal(&first, Start::Resume(cursor.parse().unwrap())), None);
    assert!(matches!(refusal(&second, Start::Resume(cursor.parse().unwrap())), Some(WatchError::OtherCluster { .. })));
    assert!(matches!(refusal(&second, Start::After(early)), Some(WatchError::HistoryGone { .. })));
    assert_eq!(refusal(&second, Start::After(Timestamp::ZERO)), None);
    let followed = second.follow_backup(&folder, once()).wait();
    assert!(matches!(&followed, Err(BackupError::Usage(words)) if words.contains("another cluster")), "{followed:?}");

    first.kv().put("key/2", "after the backup").wait().unwrap();
    assert_eq!(first.compare_backup(&folder, None).wait().unwrap().pairs, 1);
    assert_eq!(
        second.compare_backup(&folder, None).wait(),
        Err(BackupError::Mismatch { key: "key/1".into(), at: until })
    );
}

/// K19
#[test]
fn a_restore_of_a_prefix_brings_no_key_of_an_ended_lease_back() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(&directory);
    let leased = store.transact(async |txn| {
        txn.put("key/plain", "v");
        txn.put_for("key/gone", "v", 3600 * SECOND).await
    });
    leased.wait().unwrap();
    let ending = store.list_leases(None, 1).wait().unwrap()[0];
    store.transact(async |txn| txn.put_for("key/living", "v", 7200 * SECOND).await).wait().unwrap();
    let folder = MemoryFolder::default();
    store.backup(&folder, BackupOptions::default()).wait().unwrap();
    store.lease_by_id(ending).unwrap().revoke().wait().unwrap();
    let restored = |range| {
        ["key/plain", "key/living"].into_iter().for_each(|key| store.kv().delete(key).wait().unwrap());
        store.restore(&folder, RestoreOptions { range, replace: true, ..Default::default() }).wait().unwrap();
        ["key/plain", "key/gone", "key/living"].map(|key| store.kv().get(key).wait().unwrap().is_some())
    };
    assert_eq!([restored(keys()), restored(KeyRange::all())], [[true, false, true], [true; 3]]);
}

#[test]
fn an_unreadable_old_generation_stops_nothing_else() {
    let [data, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let store = open(&data);
    let folder = backup::Directory::new(files.path());
    let old = store.follow_backup(&folder, once()).wait().unwrap();
    let first = files.path().join("generation-000001");
    std::fs::write(first.join("ended.txt"), "a late version").unwrap();
    store.follow_backup(&folder, once()).wait().unwrap();
    std::fs::remove_file(first.join("manifest.jsonl")).unwrap();
    std::os::unix::fs::symlink("lineage.jsonl", first.join("manifest.jsonl")).unwrap();
    store.follow_backup(&folder, once()).wait().unwrap();
    store.restore(&folder, RestoreOptions::default()).wait().unwrap();
    assert!(matches!(store.restore(&folder, at(old)).wait(), Err(BackupError::Io { .. })));
}
