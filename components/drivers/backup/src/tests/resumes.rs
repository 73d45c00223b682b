//! A backup or a restore goes on after an interruption (K21).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::executor::block_on;
use types::seed::Rng;
use types::{ClusterId, ColumnFamily, KeyRange};

use super::model::{Model, State, numbered, replacing, some_model};
use crate::create::create_with;
use crate::{BackupError, BackupOptions, Failure, Folder, MemoryFolder, RestoreOptions, Run};

fn resuming() -> BackupOptions {
    BackupOptions { resumes: true, ..BackupOptions::default() }
}

/// Refuses all requests behind so many. Gives their count.
fn die_after(model: &Model, requests: u64) -> Arc<AtomicU64> {
    let count = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&count);
    model.state().hook = Some(Box::new(move |_| {
        (counted.fetch_add(1, Ordering::Relaxed) >= requests).then(|| Failure::Refused("killed".to_owned()))
    }));
    count
}

fn interrupted() -> (Model, MemoryFolder) {
    let source = Model::with(numbered(100, "value"), &["a10", "a20", "a30", "a40", "a50", "a60", "a70", "a80", "a90"]);
    let folder = MemoryFolder::default();
    die_after(&source, 40);
    source.backup_into(&folder, &resuming()).unwrap_err();
    source.state().hook = None;
    (source, folder)
}

#[test]
fn any_number_of_interruptions_leaves_a_whole_backup_and_no_other_file() {
    for seed in 0..200 {
        let rng = &mut Rng::new(seed);
        let source = some_model(rng);
        let folder = MemoryFolder::default();
        for turn in 0.. {
            die_after(&source, rng.below(20 + 10 * turn));
            match source.backup_into(&folder, &resuming()) {
                Ok(_) => break,
                Err(error) => assert_eq!(error, BackupError::Refused("killed".to_owned()), "seed {seed}"),
            }
            source.state().borders.pop_first();
        }
        let target = Model::default();
        target.restore(&folder, RestoreOptions::default()).unwrap();
        assert_eq!(target.data(), source.data(), "seed {seed}");
        let files = folder.files();
        let listed = String::from_utf8_lossy(&files["manifest.jsonl"]).matches("\"packed\"").count();
        assert_eq!(files.len(), listed + 1, "seed {seed}");
    }
}

#[test]
fn a_backup_that_is_killed_at_half_reads_the_other_half() {
    let (source, folder) = interrupted();
    let [rest, all] = [folder, MemoryFolder::default()].map(|folder| {
        let requests = die_after(&source, u64::MAX);
        assert_eq!(source.backup_into(&folder, &resuming()).unwrap().pairs, 100);
        requests.load(Ordering::Relaxed)
    });
    assert!(all == 70 && 10 * rest <= 6 * all, "{rest} of {all} requests");
}

/// 1,000 pairs, their backup in chunks of 45, and a cluster whose restore was killed after half of them.
fn half_restored() -> (Model, MemoryFolder, Model) {
    let source = Model::with(numbered(1000, "value"), &["a3", "a7"]);
    let folder = MemoryFolder::default();
    let run = Run { id: 7, began_ms: 0 };
    block_on(create_with(&source.cluster(), ClusterId(1), &folder, &resuming(), run, 670)).unwrap();
    let target = Model::default();
    // So the kill leaves a part of a chunk.
    target.state().entry_pairs = Some(10);
    let kill = |state: &mut State| (state.written_pairs >= 500).then(|| Failure::Refused("killed".to_owned()));
    target.state().hook = Some(Box::new(kill));
    target.restore(&folder, RestoreOptions::default()).unwrap_err();
    target.state().hook = None;
    (source, folder, target)
}

#[test]
fn a_restore_that_is_killed_at_half_writes_the_other_half_and_reads_each_pair_once() {
    let (source, folder, target) = half_restored();
    assert_eq!(target.restore(&folder, replacing()).unwrap().pairs, 1000);
    assert_eq!(target.data(), source.data());
    let state = target.state();
    assert_eq!(state.written_pairs, 1000);
    assert!((1000..1100).contains(&state.read_pairs), "{}", state.read_pairs);
}

#[test]
fn a_pair_that_was_equal_before_the_last_write_is_compared_again() {
    let (source, folder, target) = half_restored();
    let key = |key: &'static str| (ColumnFamily::Default, key.into());
    target.state().data = source.data();
    target.state().data.insert(key("a998"), "other".into());
    let writes = target.state().writes;
    target.state().hook = Some(Box::new(move |state| {
        if state.writes > writes {
            state.data.insert(key("a00"), "of a client".into());
        }
        None
    }));
    let differs = BackupError::Differs { family: ColumnFamily::Default, key: "a00".into() };
    assert_eq!(target.restore(&folder, replacing()), Err(differs));
}

#[test]
fn only_the_same_backup_goes_on() {
    let (source, folder) = interrupted();
    let before = folder.files();
    let refusal = |cluster: u64, options: &BackupOptions, hours: u64| {
        let run = Run { id: 7, began_ms: 1_700_000_000_000 + hours * 3_600_000 };
        match block_on(create_with(&source.cluster(), ClusterId(cluster), &folder, options, run, 64)).map(drop) {
            Err(error @ BackupError::NotEmpty(_)) => error.to_string(),
            other => panic!("{other:?}"),
        }
    };
    assert!(refusal(2, &resuming(), 0).contains("another cluster"));
    assert!(refusal(1, &BackupOptions { range: KeyRange::new("a", "b"), ..resuming() }, 0).contains("range"));
    assert!(refusal(1, &resuming(), 25).contains("more than a day"));
    refusal(1, &BackupOptions::default(), 0);
    assert_eq!(folder.files(), before);
    source.backup_into(&folder, &resuming()).unwrap();
    refusal(1, &resuming(), 0);
}

#[test]
fn a_lost_or_damaged_file_of_the_earlier_run_is_named_before_any_work() {
    let lose: fn(&[u8]) -> Option<Vec<u8>> = |_| None;
    let cut = |content: &[u8]| Some(content[1..].to_vec());
    let change = |content: &[u8]| Some([&content[1..], &content[..1]].concat());
    for (ending, damage) in [(".zst", lose), (".zst", cut), (".zst", change), ("1.jsonl", cut)] {
        let (source, folder) = interrupted();
        let (file, content) = folder.files().into_iter().find(|(file, _)| file.ends_with(ending)).unwrap();
        block_on(folder.remove(&file)).unwrap();
        if let Some(damaged) = damage(&content) {
            block_on(folder.put(&file, damaged.into())).unwrap();
        }
        let before = folder.files();
        let error = source.backup_into(&folder, &resuming()).unwrap_err();
        assert!(matches!(&error, BackupError::NotEmpty(cause) if cause.contains(&file)), "{error}");
        assert_eq!(folder.files(), before);
    }
}
