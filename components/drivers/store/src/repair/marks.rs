//! The two files by which a store remembers failures over a restart, and the verdicts that end them (H2).
//!
//! With either file the store opens its engines without compactions, so that it lives long enough for a verdict.
//!
//! - `READ_ERROR` names a file that has given EIO. It ends when that file can be read again.
//! - `DAMAGED` follows a bad checksum or a bad sector. One wrong read may have written it, or a person may have mended
//!   the files since. So a start only *suspects* the damage, and scrubs. A file that fails again *confirms* the damage.
//!   A whole scrub that finds nothing *heals* the store: it removes `DAMAGED`.

use engine::{Awaits, Damage, DamageKind, EngineError, MAX_HEALINGS, SectorWatch, Suspicion};
use slog::{error, warn};
use types::Instant;

use super::{Repair, State, Symptom, UnreadableRange, engines};
use crate::env::Env;

/// The file `DAMAGED`, and what this process knows about it.
#[derive(Debug)]
pub(super) struct Mark {
    pub(super) damage: Damage,
    pub(super) verdict: Verdict,
    /// When the damage was last seen, or the store started. Only a later scrub can heal the store.
    seen: Instant,
}

/// How sure a store is of the damage that `DAMAGED` records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// No file has failed a check since the mark was written or found.
    Suspected,
    /// A file has failed its checks.
    Confirmed,
    /// No scrub heals the store, because a scrub does not see this damage.
    Final,
}

impl Mark {
    fn new(env: &Env, damage: Damage, verdict: Verdict) -> Self {
        let may_heal = damage.kind == DamageKind::Unreadable && env.engines.disk.healings() < MAX_HEALINGS;
        Self { damage, verdict: if may_heal { verdict } else { Verdict::Final }, seen: env.clock.now() }
    }
}

impl State {
    /// The unreadable ranges were only in memory, so a start must find the bad files again.
    pub(super) fn at_start(env: &Env) -> Self {
        let (disk, now) = (&env.engines.disk, env.clock.now());
        let mark = disk.damage().map(|damage| Mark::new(env, damage, Verdict::Suspected));
        let failed_read = disk.failed_read();
        // The note may also name a WAL or a manifest. The engines have just read those, so such a note is outdated.
        let unreadable_range = failed_read.as_ref().and_then(|cause| {
            let mut files = engines(env).flat_map(|files| files.list().unwrap_or_default());
            let keys = files.find(|file| cause.contains(&file.name))?.keys;
            let symptom = Symptom::FailedRead(SectorWatch::default());
            Some(UnreadableRange { keys, cause: cause.clone(), symptom, due: Some(now) })
        });
        Self {
            unreadable_ranges: unreadable_range.into_iter().collect(),
            quick_at: mark.is_some().then_some(now),
            is_held_since_start: mark.is_some() || failed_read.is_some(),
            mark,
            failed_read,
            ..Self::default()
        }
    }

    pub(super) fn confirmed_damage(&self) -> Option<Damage> {
        self.mark.as_ref().filter(|mark| mark.verdict >= Verdict::Confirmed).map(|mark| mark.damage.clone())
    }

    pub(super) fn suspicion(&self, now: Instant) -> Option<Suspicion> {
        // EIO counts only with its note, which the scrubber writes after it has tried the file too.
        if let Some((cause, watch)) = self.first_failed_read().filter(|_| self.failed_read.is_some()) {
            return Some(Suspicion { cause: cause.to_owned(), awaits: watch.awaits(now) });
        }
        let cause = self.mark.as_ref()?.damage.cause.clone();
        Some(Suspicion { cause, awaits: Awaits::Scrub(self.scrub_bytes_left) })
    }

    fn first_failed_read(&self) -> Option<(&str, SectorWatch)> {
        self.unreadable_ranges.iter().find_map(|range| match range.symptom {
            Symptom::FailedRead(watch) => Some((range.cause.as_str(), watch)),
            Symptom::Mismatches(_) | Symptom::Unclear => None,
        })
    }
}

impl Repair {
    /// Records that the disk has gone back. A later process may meet no store that has the proof (H3).
    pub(crate) fn record_went_back(&self, cause: &str) {
        let _one_writer = self.marking.lock();
        let damage = Damage { kind: DamageKind::WentBack, cause: cause.to_owned() };
        if let Err(error) = self.env.engines.disk.mark_damaged(&damage) {
            warn!(self.env.logger, "the file DAMAGED is not written: keep the store from starting again"; "error" => %error);
        }
    }

    /// Records the error that stops the store, if a compaction could meet its cause again at the next start.
    pub(crate) fn record_stop(&self, error: &EngineError) {
        if error.is_damaged_file() {
            self.record(error.cause(), Verdict::Suspected);
        } else if error.is_failed_read() {
            let _one_writer = self.marking.lock();
            self.write_failed_read(Some(error.cause()));
        }
    }

    /// Records damage in the file `DAMAGED`. Returns false if the file could not be written.
    pub(super) fn record(&self, cause: String, verdict: Verdict) -> bool {
        let _one_writer = self.marking.lock();
        let disk = &self.env.engines.disk;
        let found = Damage { kind: DamageKind::Unreadable, cause };
        if let Err(error) = disk.mark_damaged(&found) {
            error!(self.env.logger, "the file DAMAGED cannot be written"; "error" => %error);
            return false;
        }
        let mut mark = Mark::new(&self.env, disk.damage().unwrap_or(found), verdict);
        let mut state = self.state.lock();
        let before = state.mark.as_ref().map(|mark| mark.verdict);
        if before.is_none() {
            // Check all other files now: one bad file is often not the only one.
            state.quick_at = Some(mark.seen);
        }
        if before < Some(Verdict::Confirmed) && mark.verdict >= Verdict::Confirmed {
            error!(self.env.logger, "the store is damaged, and must be rebuilt: see `raftyard ctl health`";
                "cause" => &mark.damage.cause);
        }
        mark.verdict = mark.verdict.max(before.unwrap_or(verdict));
        state.mark = Some(mark);
        true
    }

    /// Removes the file `DAMAGED`, if a whole scrub that `began` at this time and has found nothing disproves it.
    pub(super) fn heal(&self, began: Instant) {
        let _one_writer = self.marking.lock();
        let is_disproved = |mark: &Mark| mark.verdict != Verdict::Final && mark.seen <= began;
        // A store that has just stopped keeps its files as they are: its next start needs them.
        if !self.env.status.is_running() || !self.state.lock().mark.as_ref().is_some_and(is_disproved) {
            return;
        }
        if let Err(error) = self.env.engines.disk.heal() {
            self.state.lock().scrub_error = Some(format!("the file DAMAGED cannot be removed: {error}"));
            return;
        }
        let mut state = self.state.lock();
        warn!(self.env.logger, "all files are whole: the file DAMAGED is removed, and compactions go on";
            "cause" => state.mark.take().map(|mark| mark.damage.cause));
        self.retain_unreadable_ranges(&mut state, |range| range.due.is_some());
    }

    /// Makes the file `READ_ERROR` name the first file that gives EIO, or removes it if there is none.
    pub(super) fn note_failed_read(&self) {
        let _one_writer = self.marking.lock();
        let state = self.state.lock();
        let cause = state.first_failed_read().map(|(cause, _)| cause.to_owned());
        let has_changed = cause != state.failed_read;
        drop(state);
        if has_changed && self.env.status.is_running() {
            self.write_failed_read(cause);
        }
    }

    fn write_failed_read(&self, cause: Option<String>) {
        if let Err(error) = self.env.engines.disk.set_failed_read(cause.as_deref()) {
            warn!(self.env.logger, "the file READ_ERROR cannot be changed"; "error" => %error);
        }
        self.state.lock().failed_read = cause;
    }
}
