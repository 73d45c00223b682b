//! Power cuts byte by byte, on RocksDB: what no sync has covered reaches the disk in any way that ext4 and XFS allow.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

use bytes::Bytes;
use engine::conformance::sample::noise;
use engine::{Durability, EngineError, Entry, HardState, LogBatch, LogEngine, LogOp, RegionLog, Result};
use slog::{Discard, Logger, o};
use tempfile::TempDir;
use types::seed::Rng;
use types::{LogIndex, PeerId, RegionId, Term};

use super::mark::Mark;
use super::scan::BATCH_HEADER_BYTES;
use crate::records::{BLOCK_BYTES, HEADER_BYTES, append, sound_record};
use crate::{LogEngineConfig, RocksLogEngine};

const REGION: RegionId = RegionId(1);
const PEER: PeerId = PeerId(2);
const PAGE_BYTES: usize = 4096;
const SECTOR_BYTES: usize = 512;
/// The most zeros ahead of a log (D21).
const ZEROS_BYTES: u64 = 320 << 10;
const HISTORIES: u64 = 8;
const CUTS: u64 = 4;

fn open(directory: &Path) -> Result<RocksLogEngine> {
    RocksLogEngine::open(directory, &LogEngineConfig::default(), Logger::root(Discard, o!()))
}

/// What an engine wrote until the power went.
struct History {
    /// The engine's directory before it wrote anything.
    directory: TempDir,
    /// What RocksDB wrote to its log, one write each.
    writes: Vec<Vec<u8>>,
    /// What the engine held after so many writes.
    states: Vec<Option<RegionLog>>,
    /// The writes that were acknowledged as synced, and all before them.
    synced: usize,
    entries: Vec<Entry>,
}

impl History {
    /// The last write waits for the disk when the power goes, and some before it did not wait. An older build did not
    /// wait for clean-ups alone.
    fn new(rng: &mut Rng, is_old: bool) -> Self {
        let empty = TempDir::new().unwrap();
        let directory = TempDir::new().unwrap();
        drop(open(empty.path()).unwrap());
        copy(empty.path(), directory.path());
        let engine = open(directory.path()).unwrap();
        let mut history =
            Self { directory: empty, writes: Vec::new(), states: vec![None], synced: 0, entries: Vec::new() };
        let begun = 3 + rng.below(8);
        let unsynced = rng.below(5);
        for write in 0..=begun + unsynced {
            let is_synced = write < 2 || write == begun + unsynced || (write < begun && !rng.one_in(4));
            let op = if is_synced || !(is_old || rng.one_in(2)) {
                history.append(rng, directory.path())
            } else if let Some((first, _)) = history.bounds().filter(|(first, last)| first < last) {
                LogOp::DeleteTo { region: REGION, peer: PEER, end: first.next() }
            } else {
                continue;
            };
            let durability = if is_synced { Durability::Synced } else { Durability::Buffered };
            engine.write(LogBatch { ops: vec![op] }, durability).unwrap();
            history.states.push(engine.region(REGION).unwrap());
            if is_synced && write < begun {
                history.synced = history.states.len() - 1;
            }
        }
        drop(engine);
        history.writes = writes(&fs::read(log_file(directory.path())).unwrap());
        assert_eq!(history.writes.len() + 1, history.states.len());
        history
    }

    fn bounds(&self) -> Option<(LogIndex, LogIndex)> {
        self.states.last().unwrap().as_ref().and_then(|region| region.bounds)
    }

    /// From a byte to several blocks. Some hold a piece of the log itself.
    fn append(&mut self, rng: &mut Rng, directory: &Path) -> LogOp {
        let most = [100, 5_000, 40_000, 200_000][rng.below(4) as usize];
        let bytes = 1 + rng.below(most) as usize;
        let mut data = noise(rng.next_u64(), bytes);
        if rng.one_in(4) {
            let mut log = fs::read(log_file(directory)).unwrap();
            log.truncate(log.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
            let length = bytes.min(log.len());
            data[..length].copy_from_slice(&log[..length]);
        }
        let index = self.entries.len() as u64 + 1;
        let entry = Entry { index, term: 1, data: Bytes::from(data), ..Entry::default() };
        self.entries.push(entry.clone());
        let hard_state = HardState { term: Term(1), vote: PEER, commit: LogIndex(index - 1) };
        LogOp::Append { region: REGION, peer: PEER, entries: vec![entry], hard_state }
    }

    /// The log in one or two files, each with how much of it was synced.
    fn files(&self, rng: &mut Rng) -> Vec<(Vec<u8>, usize)> {
        let cut = if rng.one_in(3) { rng.below(self.writes.len() as u64) as usize } else { 0 };
        let (first, second) = self.writes.split_at(cut);
        let file = |writes: &[Vec<u8>], synced: usize| {
            let mut log = Vec::new();
            writes[..synced].iter().for_each(|write| append(&mut log, write));
            let length = log.len();
            writes[synced..].iter().for_each(|write| append(&mut log, write));
            (log, length)
        };
        let mut files = vec![file(second, self.synced.saturating_sub(cut))];
        if cut > 0 {
            files.insert(0, file(first, self.synced.min(cut)));
        }
        files
    }

    /// Opens the engine on a log. The oldest file keeps the number that RocksDB gave it.
    fn opened_with(&self, files: &[(Vec<u8>, usize)]) -> (TempDir, Result<RocksLogEngine>) {
        let directory = TempDir::new().unwrap();
        copy(self.directory.path(), directory.path());
        let oldest = log_file(directory.path());
        for (place, (log, _)) in files.iter().enumerate() {
            let path =
                if place == 0 { oldest.clone() } else { oldest.with_file_name(format!("{:06}.log", 100 + place)) };
            fs::write(path, log).unwrap();
        }
        let opened = open(directory.path());
        (directory, opened)
    }

    /// # Panics
    /// When something is missing that was synced, or what is there was not there at any moment.
    fn check(&self, engine: &RocksLogEngine, cause: &str) {
        let found = engine.region(REGION).unwrap();
        let possible = &self.states[self.synced..];
        assert!(possible.contains(&found), "{cause}: found {found:?}, possible was {possible:?}");
        let Some((first, last)) = found.and_then(|region| region.bounds) else { return };
        let entries = engine.entries(REGION, PEER, first, last.next(), u64::MAX).unwrap();
        assert!(entries == self.entries[first.0 as usize - 1..last.0 as usize], "{cause}: entries differ");
    }
}

/// The writes of a log, as RocksDB split them into records.
fn writes(log: &[u8]) -> Vec<Vec<u8>> {
    let mut writes = Vec::new();
    for block in log.chunks(BLOCK_BYTES) {
        let mut at = 0;
        while let Some((part, body)) = sound_record(block, at) {
            if part.is_beginning() {
                writes.push(Vec::new());
            }
            writes.last_mut().unwrap().extend_from_slice(body);
            at += HEADER_BYTES + body.len();
        }
    }
    let mut again = Vec::new();
    writes.iter().for_each(|write| append(&mut again, write));
    assert!(again == log, "the log is laid out as RocksDB does");
    writes
}

fn copy(from: &Path, to: &Path) {
    for file in from.read_dir().unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// The newest file of the log. An open engine deletes the one before it at any moment.
fn log_file(directory: &Path) -> std::path::PathBuf {
    let files = directory.read_dir().unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap()
}

/// Each page or sector of the unsynced part is there, or is not, or is as it was between two writes. The file may be
/// shorter, or end in zeros.
fn tear(log: &mut Vec<u8>, synced: usize, rng: &mut Rng) {
    let length = log.len();
    let unit = if rng.one_in(2) { PAGE_BYTES } else { SECTOR_BYTES };
    for first in (synced / unit * unit..length).step_by(unit) {
        let unsynced = &mut log[first.max(synced)..length.min(first + unit)];
        let kept = match rng.below(4) {
            0 => 0,
            1 => rng.below(unsynced.len() as u64 + 1) as usize,
            _ => unsynced.len(),
        };
        unsynced[kept..].fill(0);
    }
    if rng.one_in(3) {
        log.truncate(synced + rng.below((length - synced) as u64 + 1) as usize);
    }
    fill(log, rng);
}

fn fill(log: &mut Vec<u8>, rng: &mut Rng) {
    if rng.one_in(2) {
        log.resize(log.len() + rng.below(ZEROS_BYTES) as usize, 0);
    }
}

#[test]
fn a_power_cut_takes_nothing_that_was_synced() {
    for seed in 0..HISTORIES {
        let mut rng = Rng::new(seed);
        let is_old = seed % 4 == 3;
        let mut history = History::new(&mut rng, is_old);
        if is_old {
            let mark = BATCH_HEADER_BYTES..BATCH_HEADER_BYTES + Mark::BYTES;
            history.writes.iter_mut().for_each(|write| drop(write.drain(mark.clone())));
        }
        for cut in 0..CUTS {
            let cause = format!("seed {seed}, cut {cut}");
            let mut files = history.files(&mut rng);
            files.iter_mut().for_each(|(log, synced)| tear(log, *synced, &mut rng));
            let (directory, engine) = history.opened_with(&files);
            let engine = engine.unwrap_or_else(|error| panic!("{cause}: {error}"));
            history.check(&engine, &cause);
            let found = engine.region(REGION).unwrap();
            drop(engine);
            assert_eq!(open(directory.path()).unwrap().region(REGION).unwrap(), found, "{cause}: opened again");
        }
    }
}

#[test]
fn what_is_wrong_with_the_synced_part_is_refused() {
    for seed in 0..HISTORIES {
        let mut rng = Rng::new(1_000 + seed);
        let history = History::new(&mut rng, false);
        for damage in 0..5 * CUTS {
            let mut files = history.files(&mut rng);
            files.iter_mut().for_each(|(log, _)| fill(log, &mut rng));
            let (log, synced) = &mut files[0];
            let place = rng.below(*synced as u64) as usize;
            let page = place / PAGE_BYTES * PAGE_BYTES;
            // A sync that the disk only pretended to make.
            if damage % 2 == 0
                && page + PAGE_BYTES <= *synced
                && log[page..page + PAGE_BYTES].iter().any(|byte| *byte != 0)
            {
                log[page..page + PAGE_BYTES].fill(0);
            } else {
                log[place] ^= 1 << rng.below(8);
            }
            match history.opened_with(&files).1 {
                Err(EngineError::Corruption { .. }) => {}
                Err(other) => panic!("seed {seed}, damage {damage}: {other}"),
                // A few bytes at the ends of blocks mean nothing.
                Ok(engine) => {
                    let found = engine.region(REGION).unwrap();
                    assert_eq!(Some(&found), history.states.last(), "seed {seed}, damage {damage} at byte {place}");
                }
            }
        }
    }
}
