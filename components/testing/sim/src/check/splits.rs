//! No disk drops a log with a committed split that this disk has not applied (D9, D10): the children's keys would go
//! with it.

use std::collections::BTreeMap;

use engine::{Entry, EntryType, LogBatch, LogOp};
use types::entry::BOUNDARY_CONTEXT;
use types::{LogIndex, PeerId, RegionId, StoreId, Term};

use crate::check::{Checker, Violation, ensure};
use crate::ledger::{Ledger, RegionTruth};
use crate::observation::{Event, Observation};

const NAME: &str = "splits";

/// What a store's log holds of one region.
#[derive(Debug, Default)]
struct Log {
    peer: PeerId,
    /// The newest index that it knew to be committed.
    commit: LogIndex,
    splits: BTreeMap<LogIndex, Term>,
}

impl Log {
    fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        self.splits.split_off(&LogIndex(first.index));
        let is_split = |entry: &&Entry| entry.entry_type == EntryType::EntryNormal && entry.context == BOUNDARY_CONTEXT;
        let splits = entries.iter().filter(is_split);
        self.splits.extend(splits.map(|entry| (LogIndex(entry.index), Term(entry.term))));
    }

    /// The first split that its peer still had to apply.
    fn skipped(&self, applied: LogIndex, told: usize, truth: &RegionTruth) -> Option<LogIndex> {
        let mut left = self.splits.range(applied.next()..);
        left.find(|(index, term)| self.owes(**index, **term, told, truth)).map(|(index, _)| *index)
    }

    /// Whether a split took effect while the peer was a member, and the peer could know of it: by its commit index, or
    /// because it is one of the last, of which leaders tell.
    fn owes(&self, index: LogIndex, term: Term, told: usize, truth: &RegionTruth) -> bool {
        let Some(entry) = truth.committed(index).filter(|entry| entry.term == term) else { return false };
        let is_member = entry.descriptor.peer(self.peer).is_some();
        let later =
            || (index.0 + 1..=truth.frontier().0).filter(|later| changes_range(LogIndex(*later), truth)).count();
        changes_range(index, truth) && is_member && (index <= self.commit || later() < told)
    }
}

/// Whether a committed entry changed its region's range.
fn changes_range(index: LogIndex, truth: &RegionTruth) -> bool {
    let range = |index| truth.committed(index).map(|entry| &entry.descriptor.range);
    range(index.previous()).zip(range(index)).is_some_and(|(before, behind)| before != behind)
}

/// Follows the splits in every log.
#[derive(Debug)]
pub struct Splits {
    told: usize,
    logs: BTreeMap<(StoreId, RegionId), Log>,
}

impl Splits {
    /// For leaders that tell of so many changes of range.
    pub fn new(told: usize) -> Self {
        Self { told, logs: BTreeMap::new() }
    }

    fn on_batch(&mut self, store: StoreId, batch: &LogBatch, ledger: &Ledger) -> Result<(), Violation> {
        for op in &batch.ops {
            match op {
                LogOp::Append { region, peer, entries, hard_state } => {
                    let log = self.logs.entry((store, *region)).or_default();
                    (log.peer, log.commit) = (*peer, log.commit.max(hard_state.commit));
                    log.append(entries);
                }
                LogOp::RaiseCommitFloor { region, floor } => {
                    let log = self.logs.entry((store, *region)).or_default();
                    log.commit = log.commit.max(*floor);
                }
                LogOp::DeleteTo { region, end, .. } => {
                    if let Some(log) = self.logs.get_mut(&(store, *region)) {
                        log.splits = log.splits.split_off(end);
                    }
                }
                LogOp::Remove { region, .. } => {
                    // The state engine holds nothing of a peer that is being removed. The check was made when its
                    // records were deleted.
                    let applied = ledger.state(store, *region).map(|state| state.apply_state.applied);
                    if let Some(applied) = applied {
                        self.check(store, *region, applied, ledger)?;
                    }
                    self.logs.remove(&(store, *region));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A store is about to lose a region's log, or its state, of which so much is applied.
    fn check(&self, store: StoreId, region: RegionId, applied: LogIndex, ledger: &Ledger) -> Result<(), Violation> {
        let known = self.logs.get(&(store, region)).zip(ledger.region(region));
        let skipped = known.and_then(|(log, truth)| log.skipped(applied, self.told, truth));
        ensure(NAME, skipped.is_none() || ledger.is_stranded(store, region, applied), || {
            format!(
                "region {region}: store {store} drops its log with the split at {skipped:?}, it has applied {applied}"
            )
        })
    }
}

impl Checker for Splits {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            Event::LogWritten { batch, .. } => self.on_batch(store, batch, ledger),
            Event::StateWritten { .. } => ledger.changes().iter().try_for_each(|change| {
                let gone = change.before.as_ref().filter(|_| ledger.state(store, change.region).is_none());
                // The checker `salvage` judges the end of a recovery-fenced peer.
                let gone = gone.filter(|gone| !ledger.recovery_fences().cover(&gone.descriptor));
                gone.map_or(Ok(()), |gone| self.check(store, change.region, gone.apply_state.applied, ledger))
            }),
            Event::Opened { content } => {
                self.logs.retain(|(of, _), _| *of != store);
                for (found, entries) in &content.logs {
                    let Some(state) = found.state else { continue };
                    let commit = state.hard_state.commit.max(found.commit_floor);
                    let mut log = Log { peer: state.peer, commit, splits: BTreeMap::new() };
                    log.append(entries);
                    self.logs.insert((store, found.region), log);
                }
                Ok(())
            }
            Event::Wiped => {
                self.logs.retain(|(of, _), _| *of != store);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::Durability;

    use super::*;
    use crate::check::testing::*;

    /// Entry 7 is a split, on the disks of all stores, and applied on store 1.
    fn script() -> Script {
        let mut script = Script::with(vec![Box::new(Splits::new(8))]).led();
        script.append(3, vec![empty(6, 6)], hard_state(6, 101, 5)).fine();
        for store in 1..=3 {
            script.append(store, vec![split(7, 6, "g", CHILD)], hard_state(6, 101, 5)).fine();
        }
        script.write_state(1, split_batch(7)).fine();
        script
    }

    fn take_snapshot(script: &mut Script, store: u64) -> Result<(), Violation> {
        let remove = LogOp::Remove { region: LOW, next_peer: PeerId(0) };
        script.write_log(store, vec![LogOp::PutMarker(Box::new(marker(store, 9))), remove], Durability::Synced)
    }

    #[test]
    fn a_split_is_applied_before_its_log_goes() {
        take_snapshot(&mut script(), 2).violates(NAME, "with the split at Some(7)");
        script().forget(3).violates(NAME, "with the split at Some(7)");
        for store in [2, 3] {
            let mut script = script();
            script.write_state(store, split_batch(7)).fine();
            if store == 2 { take_snapshot(&mut script, store).fine() } else { script.forget(store).fine() }
        }
    }

    #[test]
    fn what_a_restart_found_counts_as_well() {
        let mut script = script();
        script.crash(2, engine::memory::CrashPoint::OLDEST);
        script.open(2).fine();
        take_snapshot(&mut script, 2).violates(NAME, "with the split at Some(7)");
    }

    #[test]
    fn an_entry_that_was_replaced_is_no_split_any_more() {
        let mut script = Script::with(vec![Box::new(Splits::new(8))]).led();
        script.append(3, vec![empty(6, 6), split(7, 6, "g", CHILD)], hard_state(6, 101, 5)).fine();
        script.append(3, vec![empty(7, 7)], hard_state(7, 101, 5)).fine();
        script.append(1, vec![empty(7, 7)], hard_state(7, 101, 5)).fine();
        script.apply(1, apply_state(7, 7), &[]).fine();
        take_snapshot(&mut script, 3).fine();
    }
}
