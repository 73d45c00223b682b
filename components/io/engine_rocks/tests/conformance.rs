//! Both engines under the suite that every engine must pass. What happens before a crash runs in a child process that
//! kills itself.

use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};

use engine::conformance::{crash, log, random, sample, state};
use engine::{Family, IterRange, StateEngine, StateRead};
use engine_rocks::{Keys, RocksStateEngine, StateEngineConfig};
use tempfile::TempDir;
use types::{ColumnFamily, KeyRange};

use crate::common::{
    blob_state_config, child_part, die, logger, open_log, open_state, small_state_config, spawn_child,
};

const LOG_CRASHES: &str = "conformance::log_engine_over_a_crash";
const STATE_CRASHES: &str = "conformance::state_engine_over_a_crash";

/// Where a state engine lies, and where the files for its ingest do: on the same disk.
fn state_directories(directory: &Path) -> (PathBuf, PathBuf) {
    let files = directory.join("files");
    std::fs::create_dir_all(&files).unwrap();
    (directory.join("state"), files)
}

/// Lets a child write and die.
fn crash(test: &str, directory: &Path, check: &str) {
    let output = spawn_child(test, directory, check).wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.signal(), Some(libc::SIGKILL), "{check}: the child ended otherwise: {said}");
}

#[test]
fn log_engine() {
    for check in log::CHECKS.iter().chain(random::LOG_CHECKS) {
        println!("log engine: {}", check.name);
        let directory = TempDir::new().unwrap();
        (check.run)(&open_log(directory.path()));
    }
}

#[test]
fn state_engine() {
    for check in state::CHECKS.iter().chain(random::STATE_CHECKS) {
        println!("state engine: {}", check.name);
        let directory = TempDir::new().unwrap();
        let (engine, files) = state_directories(directory.path());
        (check.run)(&open_state(&engine), &files);
    }
}

#[test]
fn state_engine_with_the_filters_for_rows() {
    for check in state::CHECKS.iter().chain(random::STATE_CHECKS) {
        println!("state engine for rows: {}", check.name);
        let directory = TempDir::new().unwrap();
        let (engine, files) = state_directories(directory.path());
        (check.run)(&RocksStateEngine::open_for(Keys::Rows, &engine, &small_state_config(), logger()).unwrap(), &files);
    }
}

#[test]
fn state_engine_with_blob_files() {
    let config = StateEngineConfig { min_blob_bytes: 4, ..blob_state_config() };
    for check in state::CHECKS.iter().chain(random::STATE_CHECKS) {
        println!("state engine with blob files: {}", check.name);
        let directory = TempDir::new().unwrap();
        let (engine, files) = state_directories(directory.path());
        (check.run)(&RocksStateEngine::open(&engine, &config, logger()).unwrap(), &files);
    }
}

/// An open cluster becomes raw, and its stores start again; or a snapshot comes from a store with the other choice.
#[test]
fn files_with_and_without_the_filters_for_rows_mix() {
    let (directory, write) = (TempDir::new().unwrap(), Family::User(ColumnFamily::Write));
    let rows = ["b-123456789", "a-123456789", "d-123456789", "c-123456789"];
    for (count, keys) in (1..).zip([Keys::Raw, Keys::Rows, Keys::Raw, Keys::Rows]) {
        let engine = RocksStateEngine::open_for(keys, directory.path(), &small_state_config(), logger()).unwrap();
        sample::put_all(&engine, write, &[(rows[count - 1], "value")]);
        engine.flush().unwrap();
        for key in &rows[..count] {
            let first = format!("{}000000000", &key[..2]);
            let range = KeyRange::new(first, format!("{}~", &key[..2]));
            let mut iter = engine.iter(write, IterRange { is_one_row: true, ..IterRange::new(range) }).unwrap();
            assert!(iter.seek_to_first().unwrap() && iter.key() == key.as_bytes(), "{key} with {keys:?}");
        }
        assert_eq!(sample::scan(&engine, write, KeyRange::all()).len(), count);
    }
}

#[test]
fn log_engine_over_a_crash() {
    if let Some((directory, name)) = child_part() {
        let check = crash::LOG_CHECKS.iter().find(|check| check.name == name).unwrap();
        let engine = open_log(&directory);
        (check.before)(&engine);
        die();
    }
    for check in crash::LOG_CHECKS {
        println!("log engine, crash: {}", check.name);
        let directory = TempDir::new().unwrap();
        crash(LOG_CRASHES, directory.path(), check.name);
        (check.after)(&open_log(directory.path()));
    }
}

#[test]
fn state_engine_over_a_crash() {
    if let Some((directory, name)) = child_part() {
        let check = crash::STATE_CHECKS.iter().find(|check| check.name == name).unwrap();
        let (engine, files) = state_directories(&directory);
        let engine = open_state(&engine);
        (check.before)(&engine, &files);
        die();
    }
    for check in crash::STATE_CHECKS {
        println!("state engine, crash: {}", check.name);
        let directory = TempDir::new().unwrap();
        crash(STATE_CRASHES, directory.path(), check.name);
        (check.after)(&open_state(&state_directories(directory.path()).0));
    }
}
