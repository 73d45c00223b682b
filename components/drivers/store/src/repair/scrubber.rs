//! The background worker that verifies the checksums of a store's data files.
//!
//! The worker has two jobs. It reads the files of each *unreadable range* (keys whose read has failed) again, to
//! confirm the damage or to clear the range (H2). And it *scrubs*: it reads all files in turn (H6). A regular pass of
//! the scrub is spread over `raftstore.scrub-interval-ms`. A *quick* pass has no pauses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::{DataFile, EngineError, Family, SectorWatch, StateBatch};
use slog::info;
use types::{Instant, planted};

use super::marks::Verdict;
use super::{MAX_UNREADABLE_RANGES, Repair, Symptom, UnreadableRange, engines};

/// A file counts as damaged after this many bad checksums, with `PAUSE` between the reads. One bad checksum is no
/// proof, because faulty memory can spoil a single read.
const MISMATCHES: u32 = 3;
const PAUSE: Duration = Duration::from_secs(10);

/// The longest time between the start of the store and the first file of the scrub.
const FIRST_REST: Duration = Duration::from_secs(60);

/// A run begins no further file after 1/2 of the time between two runs. So even a quick pass takes only about half of a
/// thread.
const SHARE_OF_TIME: u32 = 2;

/// The index of an engine, and one of its files.
type Listed = (usize, DataFile);

/// One pass of the scrub over all files.
struct Pass {
    began: Instant,
    /// The files that are left.
    files: VecDeque<Listed>,
    /// The total size of all files, including those that the pass has read already.
    bytes: u64,
    /// Whether the pass has skipped no file so far, and has found no damage.
    is_clean: bool,
}

pub(crate) struct Scrubber {
    repair: Arc<Repair>,
    pass: Option<Pass>,
    /// When the regular scrub reads its next file.
    due: Instant,
    /// When the last pass ended, or the store started.
    ended: Instant,
    /// The error texts of recent reads that reported a damaged file, although the scrubber then found no damage.
    unconfirmed: VecDeque<String>,
}

impl UnreadableRange {
    /// Begins the wait for a bad sector anew, after a check that has failed for another reason than the file.
    fn doubt_the_disk(&mut self) {
        if let Symptom::FailedRead(watch) = &mut self.symptom {
            *watch = SectorWatch::default();
        }
    }
}

impl Scrubber {
    pub(crate) fn new(repair: &Arc<Repair>) -> Self {
        let now = repair.env.clock.now();
        let due = now + repair.env.config.scrub_interval.min(FIRST_REST);
        Self { repair: Arc::clone(repair), pass: None, due, ended: now, unconfirmed: VecDeque::new() }
    }

    /// Reads the files that are due. An error never stops the store: it becomes an unreadable range, or is shown by
    /// `raftyard ctl health`.
    pub(crate) fn run(&mut self) {
        let env = Arc::clone(&self.repair.env);
        let began = env.clock.now();
        // Pause the compactions before the reads, which may take long. A compaction must not meet the damage meanwhile.
        self.hold_compactions();
        let count = self.repair.state.lock().unreadable_ranges.len();
        // Go backwards. Other threads only append to the list, so the removal of a range shifts no index that is still
        // to come.
        (0..count).rev().for_each(|number| self.confirm(number, began));
        self.repair.note_failed_read();
        self.seek_verdict(began);
        while env.clock.now().since(began) <= env.config.upkeep_interval / SHARE_OF_TIME && self.step() {}
        self.hold_compactions();
        env.metrics.scrub_age.set(env.clock.now().since(self.ended).as_secs() as i64);
    }

    fn hold_compactions(&self) {
        let mut state = self.repair.state.lock();
        let stops_compactions = |range: &UnreadableRange| !matches!(range.symptom, Symptom::Unclear);
        let is_held = state.mark.is_some() || state.unreadable_ranges.iter().any(stops_compactions);
        state.is_held_since_start &= is_held;
        self.repair.env.metrics.damaged.set(i64::from(is_held || !state.unreadable_ranges.is_empty()));
        drop(state);
        engines(&self.repair.env).for_each(|files| files.hold_compactions(is_held && !planted!("damage-compacted")));
    }

    /// Asks for another quick scrub if the last one has brought no verdict on the file `DAMAGED`. For example, that
    /// scrub could not check a file, because the disk was full.
    fn seek_verdict(&self, now: Instant) {
        let mut state = self.repair.state.lock();
        let is_open = state.mark.as_ref().is_some_and(|mark| mark.verdict == Verdict::Suspected);
        if is_open && state.unreadable_ranges.is_empty() && now.since(self.ended) >= PAUSE {
            state.quick_at.get_or_insert(now);
        }
    }

    fn list(&self) -> engine::Result<Vec<Listed>> {
        let mut all = Vec::new();
        for (engine, files) in engines(&self.repair.env).enumerate() {
            all.extend(files.list()?.into_iter().map(|file| (engine, file)));
        }
        all.sort_by(|(_, one), (_, other)| one.name.cmp(&other.name));
        Ok(all)
    }

    fn verify(&self, (engine, file): &Listed) -> engine::Result<()> {
        self.repair.env.metrics.scrubbed_bytes.inc_by(file.bytes);
        engines(&self.repair.env).nth(*engine).map_or(Ok(()), |files| files.verify(file))
    }

    /// Reads the files of the unreadable range with this index again, if that is due. Clears the range after a success,
    /// and records the damage after repeated failures (H2).
    fn confirm(&mut self, number: usize, now: Instant) {
        let repair = Arc::clone(&self.repair);
        let mut range = repair.state.lock().unreadable_ranges[number].clone();
        if range.due.is_none_or(|due| due > now) {
            return;
        }
        range.due = Some(now + PAUSE);
        let verdict = match self.first_failure(&range) {
            Ok(None) if matches!(range.symptom, Symptom::Mismatches(_)) && self.keeps_returning(&range.cause) => {
                Some(Verdict::Final)
            }
            Ok(None) => {
                info!(repair.env.logger, "the files can be read again"; "cause" => &range.cause);
                return self.remove_unreadable_range(number);
            }
            Ok(Some((file, error @ (EngineError::Corruption { .. } | EngineError::Io { .. })))) => {
                self.is_damaged(&mut range, file, &error).then_some(Verdict::Confirmed)
            }
            Ok(Some((_, error))) | Err(error) => {
                repair.state.lock().scrub_error = Some(error.cause());
                range.doubt_the_disk();
                None
            }
        };
        if let Some(verdict) = verdict {
            if planted!("damage-overwritten") || planted!("damaged-file-deleted") && self.delete_keys(&range) {
                return self.remove_unreadable_range(number);
            }
            let is_recorded = repair.record(range.cause.clone(), verdict);
            if is_recorded {
                range.due = None;
            }
        }
        repair.state.lock().unreadable_ranges[number] = range;
    }

    /// Notes in an unreadable range that its file has failed again. Returns whether that confirms damage (H2).
    fn is_damaged(&self, range: &mut UnreadableRange, file: DataFile, error: &EngineError) -> bool {
        let env = &self.repair.env;
        range.keys = match (range.keys.take(), file.keys) {
            (Some(read), Some(held)) if read.overlaps(&held) => Some(read.intersect(&held)),
            (_, held) => held,
        };
        match (range.symptom, Symptom::of(error)) {
            (Symptom::Mismatches(_) | Symptom::FailedRead(_), Symptom::Unclear) => {
                range.doubt_the_disk();
                return false;
            }
            (Symptom::Mismatches(_), Symptom::Mismatches(_)) | (Symptom::FailedRead(_), Symptom::FailedRead(_)) => {}
            (_, other) => range.symptom = other,
        }
        range.cause = error.cause();
        // The file `DAMAGED` stands for the earlier checks.
        let recorded = self.repair.state.lock().mark.as_ref().map(|mark| mark.damage.cause.clone());
        match &mut range.symptom {
            Symptom::Mismatches(count) => {
                *count += 1;
                *count >= MISMATCHES || recorded.is_some()
            }
            Symptom::FailedRead(watch) => {
                let does_disk_work = env.engines.disk.probe(&range.cause);
                let is_recorded = recorded.is_some_and(|cause| cause.contains(&file.name));
                watch.has_failed_again(env.clock.now(), does_disk_work) || does_disk_work && is_recorded
            }
            Symptom::Unclear => false,
        }
    }

    /// Notes that a read has reported a damaged file which then passed its check. Returns true when the same error has
    /// come `MISMATCHES` times. The file then counts as damaged, because the check cannot see every fault that fails a
    /// read.
    fn keeps_returning(&mut self, cause: &str) -> bool {
        self.unconfirmed.truncate(MAX_UNREADABLE_RANGES);
        self.unconfirmed.push_front(cause.to_owned());
        self.unconfirmed.iter().filter(|earlier| *earlier == cause).count() >= MISMATCHES as usize
    }

    /// Verifies the file that the error names, or else each file that may hold the unreadable keys. Returns the first
    /// file that fails, with its error.
    fn first_failure(&self, range: &UnreadableRange) -> engine::Result<Option<(DataFile, EngineError)>> {
        let is_named = |(_, file): &Listed| range.cause.contains(&file.name);
        let mut files = self.list()?;
        if files.iter().any(is_named) {
            files.retain(is_named);
        } else {
            files.retain(|(_, file)| file.keys.is_none() || range.covers(file.keys.as_ref()));
        }
        for listed in files {
            if let Err(error) = self.verify(&listed) {
                return Ok(Some((listed.1, error)));
            }
        }
        Ok(None)
    }

    fn remove_unreadable_range(&self, number: usize) {
        let mut state = self.repair.state.lock();
        state.unreadable_ranges.remove(number);
        self.repair.has_unreadable_ranges.store(!state.unreadable_ranges.is_empty(), Ordering::Release);
    }

    /// Deletes the keys of an unreadable range, as the deletion of its file would. Only a planted bug (a mutation test)
    /// calls this.
    fn delete_keys(&self, range: &UnreadableRange) -> bool {
        let mut batch = StateBatch::default();
        Family::OF_REGIONS.into_iter().for_each(|of| batch.delete_range(of, range.keys.clone().unwrap_or_default()));
        self.repair.env.engines.state.write(&batch).is_ok()
    }

    /// Reads the next file of the scrub, if that is due (H6). Returns false when nothing more is due.
    fn step(&mut self) -> bool {
        let env = Arc::clone(&self.repair.env);
        let (now, interval) = (env.clock.now(), env.config.scrub_interval);
        let quick_at = self.repair.state.lock().quick_at;
        if quick_at.is_none() && (interval.is_zero() || now < self.due) {
            return false;
        }
        let running = self.pass.take().filter(|pass| quick_at.is_none_or(|asked| asked <= pass.began));
        let Some(mut pass) = running.or_else(|| self.begin(now, quick_at.is_some())) else { return false };
        // After each file, the scrub pauses for that file's share of the interval, by size. So the pace needs no clock
        // that outlasts a restart.
        let mut share = 1.0;
        if let Some(listed) = pass.files.pop_front() {
            pass.is_clean &= self.scrub(&listed);
            env.engines.disk.set_scrub_cursor(if pass.files.is_empty() { "" } else { &listed.1.name });
            let mut state = self.repair.state.lock();
            state.scrub_bytes_left = state.scrub_bytes_left.saturating_sub(listed.1.bytes);
            share = listed.1.bytes as f64 / pass.bytes.max(1) as f64;
        }
        self.due = now + interval.mul_f64(share);
        if !pass.files.is_empty() {
            self.pass = Some(pass);
            return true;
        }
        self.ended = env.clock.now();
        let mut state = self.repair.state.lock();
        state.quick_at.take_if(|asked| *asked <= pass.began);
        if pass.is_clean {
            (state.clean_at, state.scrub_error) = (Some(pass.began), None);
            drop(state);
            self.repair.heal(pass.began);
        }
        false
    }

    /// Begins a pass. A regular pass continues after the file that the stored cursor names. A quick pass reads all
    /// files, because its result must hold for all of them.
    fn begin(&self, now: Instant, is_quick: bool) -> Option<Pass> {
        let all = self.list().map_err(|error| self.repair.state.lock().scrub_error = Some(error.cause())).ok()?;
        let cursor = if is_quick { String::new() } else { self.repair.env.engines.disk.scrub_cursor() };
        let (count, bytes) = (all.len(), all.iter().map(|(_, file)| file.bytes).sum());
        let mut files: VecDeque<Listed> = all.into_iter().filter(|(_, file)| file.name > cursor).collect();
        let mut state = self.repair.state.lock();
        state.scrub_bytes_left = files.iter().map(|(_, file)| file.bytes).sum();
        // The file that `DAMAGED` names comes first, so that real damage is confirmed at once.
        if let Some(mark) = state.mark.as_ref().filter(|mark| mark.verdict == Verdict::Suspected) {
            files.make_contiguous().sort_by_key(|(_, file)| !mark.damage.cause.contains(&file.name));
        }
        drop(state);
        if files.is_empty() && !cursor.is_empty() {
            self.repair.env.engines.disk.set_scrub_cursor("");
        }
        Some(Pass { began: now, is_clean: files.len() == count, files, bytes })
    }

    /// Verifies one file, and returns whether it has passed.
    fn scrub(&self, listed: &Listed) -> bool {
        let file = &listed.1;
        match self.verify(listed) {
            Ok(()) => return true,
            Err(error @ (EngineError::Corruption { .. } | EngineError::Io { .. })) => {
                let is_known = |range: &UnreadableRange| range.cause.contains(&file.name) && range.keys == file.keys;
                if !self.repair.state.lock().unreadable_ranges.iter().any(is_known) {
                    self.repair.add_unreadable_range(file.keys.as_ref(), &error);
                }
            }
            Err(error) => self.repair.state.lock().scrub_error = Some(error.cause()),
        }
        false
    }
}
