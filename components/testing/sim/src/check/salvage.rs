//! A successor has each committed write that a survivor had in its data or its log, once, and no other data (U5, U6,
//! U8).
//!
//! The checker asks the ledger and no report. A survivor's replicas count from its first complete report under a
//! recovery fence.

use std::collections::BTreeMap;

use engine::EntryType;
use prost::Message as _;
use proto::log::EntryBatch;
use types::reserved::RESERVED_KEY;
use types::{KeyRange, KeySet, LogIndex, RegionDescriptor, RegionId, StoreId, Term};

use super::{Checker, Violation, ensure};
use crate::ledger::{Ledger, LogAccount, Outcome, Replay, Slot, StateAccount, StoreLedger};
use crate::observation::{Event, Observation, RecoveryEvent};

const NAME: &str = "salvage";

/// A survivor has the committed writes to some keys, up to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Holding {
    store: StoreId,
    region: RegionId,
    range: KeyRange,
    version: u64,
    entry: (LogIndex, Term),
    /// The last term of its log.
    last_term: Term,
}

/// Compares each successor with the replicas of all survivors.
#[derive(Debug, Default)]
pub struct Salvage {
    /// What the survivors had when they reported under a recovery fence, by store and recovery fence.
    reported: BTreeMap<(StoreId, u64), Vec<Holding>>,
    /// The newest recovery fence at the last loss of a store, or with its report. Its plan may clear keys that the lost
    /// store has won.
    outdated: u64,
    has_successors: bool,
}

/// The version under which an entry's commands were proposed; `None` for any other entry.
fn version_of_commands(slot: &Slot) -> Option<u64> {
    let batch = EntryBatch::decode(slot.data.clone()).ok().filter(|_| slot.kind == EntryType::EntryNormal)?;
    (!batch.commands.is_empty()).then_some(batch.region_version)
}

fn tail(log: &LogAccount, applied: LogIndex) -> impl Iterator<Item = (LogIndex, &Slot)> {
    (applied.0 + 1..=log.last_index().0).map(LogIndex).filter_map(|index| Some((index, log.slot(index)?)))
}

fn last_term(log: &LogAccount, state: Option<&StateAccount>) -> Term {
    let applied = state.map(|state| state.apply_state.applied_term);
    log.slot(log.last_index()).map(|slot| slot.term).max(applied).unwrap_or_default()
}

impl Salvage {
    fn holdings(&self, store: StoreId, account: &StoreLedger, ledger: &Ledger) -> Vec<Holding> {
        let content = account.log.durable();
        let mut holdings = Vec::new();
        for (&region, log) in content.regions.iter().filter(|(region, _)| !content.markers.contains_key(region)) {
            let (Some(peer), Some(truth)) = (log.peer(), ledger.region(region)) else { continue };
            let state = account.state.regions().get(&region);
            let last_term = last_term(log, state);
            let holding = |of: &RegionDescriptor, entry| {
                let range = of.range.clone();
                let version = of.epoch.version;
                Holding { store, region, range, version, entry, last_term }
            };
            let applied = state.map(|state| (state.apply_state.applied, state.apply_state.applied_term));
            holdings.extend(state.zip(applied).map(|(state, entry)| holding(&state.descriptor, entry)));
            if account.state.is_ending(region, peer) {
                continue;
            }
            for (index, slot) in tail(log, applied.unwrap_or_default().0) {
                let Some(committed) = truth.committed(index).filter(|entry| entry.term == slot.term) else { continue };
                let then = &*committed.descriptor;
                // A removed peer applies no change of range, and a stranded one no merge (U10).
                let can_follow = state.is_none_or(|state| {
                    let is_stranded = self.has_successors && !state.descriptor.range.encloses(&then.range);
                    state.descriptor.epoch.version == then.epoch.version || then.peer(peer).is_some() && !is_stranded
                });
                if can_follow && version_of_commands(slot) == Some(then.epoch.version) {
                    holdings.push(holding(then, (index, slot.term)));
                }
            }
        }
        holdings
    }

    /// `winner` is the peer that the successor replaces, with its log.
    fn check_choice(
        &self,
        successor: &RegionDescriptor,
        winner: Option<(&StateAccount, &LogAccount)>,
        ledger: &Ledger,
    ) -> Result<(), Violation> {
        let survivors = ledger.stores().filter(|(store, _)| !ledger.is_given_up(*store));
        let now: Vec<_> = survivors.flat_map(|(store, account)| self.holdings(store, account, ledger)).collect();
        let has = |holding: &Holding| {
            winner.is_some_and(|(state, log)| {
                let version = state.descriptor.epoch.version;
                let (index, term) = holding.entry;
                let has_entry = state.apply_state.applied >= index || log.slot(index).is_some_and(|at| at.term == term);
                // Where two logs contradict each other, the later term wins.
                let is_later = last_term(log, Some(state)) > holding.last_term;
                version > holding.version || version == holding.version && (has_entry || is_later)
            })
        };
        let keys = KeySet::from_iter([successor.range.clone()]);
        let version = successor.epoch.version;
        let mut all = self.reported.values().flatten().chain(&now);
        let lost = all.find(|holding| holding.version < version && keys.overlaps(&holding.range) && !has(holding));
        ensure(NAME, lost.is_none(), || {
            format!("{successor:?} lacks the writes of {lost:?}; it comes from {:?}", winner.map(|(state, _)| state))
        })
    }

    fn on_birth(&self, store: StoreId, successor: &RegionDescriptor, ledger: &Ledger) -> Result<(), Violation> {
        let ended = ledger.changes().iter().filter(|change| ledger.state(store, change.region).is_none());
        let winner = ended.filter_map(|change| change.before.as_ref().zip(ledger.log(store, change.region))).next();
        self.check_choice(successor, winner, ledger)?;
        // The driver writes the records of a system region.
        if successor.is_system() { Ok(()) } else { check_content(store, successor, winner, ledger) }
    }
}

/// A successor has the data of its winner, after the commands of the winner's tail.
fn check_content(
    store: StoreId,
    successor: &RegionDescriptor,
    winner: Option<(&StateAccount, &LogAccount)>,
    ledger: &Ledger,
) -> Result<(), Violation> {
    let state = &ledger.store(store).expect("the store has written a batch").state;
    let mut expected = BTreeMap::new();
    if let Some((StateAccount { descriptor, apply_state, .. }, log)) = winner {
        let mut replay = Replay::new(descriptor.clone(), Default::default());
        replay.fill(state.before_last_batch(&descriptor.range));
        for (index, slot) in tail(log, apply_state.applied).filter(|(_, slot)| version_of_commands(slot).is_some()) {
            replay.apply(index, slot, &|_| None, &mut Outcome::default()).map_err(|what| Violation::new(NAME, what))?;
        }
        expected.clone_from(replay.content());
    }
    // The first region of a static cluster gets a new counter of ids.
    let counts = |key: &[u8]| successor.range.contains(key) && key != RESERVED_KEY;
    expected.retain(|(_, key), _| counts(key));
    let mut wrong = None;
    for (place, value) in state.pairs(&successor.range).filter(|((_, key), _)| counts(key)) {
        if expected.remove(place).as_ref() != Some(value) {
            wrong = Some(place);
            break;
        }
    }
    let wrong = wrong.or(expected.keys().next());
    ensure(NAME, wrong.is_none(), || format!("{successor:?} differs from its winner's data and log at {wrong:?}"))
}

impl Checker for Salvage {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            // A lost store has come back, and a driver that began before its loss takes it for a survivor.
            Event::Recovery(RecoveryEvent::Reported { recovery_fence }) if ledger.is_given_up(store) => {
                self.outdated = self.outdated.max(*recovery_fence);
                self.reported.retain(|(_, recovery_fence), _| *recovery_fence > self.outdated);
            }
            Event::Recovery(RecoveryEvent::Reported { recovery_fence }) if *recovery_fence > self.outdated => {
                let Some(account) = ledger.store(store) else { return Ok(()) };
                let mut now = self.holdings(store, account, ledger);
                // The other replicas may still move away.
                now.retain(|holding| account.state.recovery_fences().cover_range(&holding.range, holding.version));
                self.reported.entry((store, *recovery_fence)).or_insert(now);
            }
            Event::Recovery(RecoveryEvent::GivenUp) => {
                (self.reported, self.outdated) = (BTreeMap::new(), ledger.recovery_fences().newest());
            }
            Event::StateWritten { .. } if !ledger.successors().is_empty() => {
                ledger.successors().iter().try_for_each(|successor| self.on_birth(store, successor, ledger))?;
                self.has_successors = true;
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use engine::{Durability, Family, LogOp, StateBatch, meta};
    use types::recovery_fence::RECOVERY_FENCE_STEP;
    use types::{PeerId, RecoveryFences, RegionEpoch};

    use super::*;
    use crate::check::testing::*;

    const FENCE: u64 = 2 * RECOVERY_FENCE_STEP;

    /// Store 1 is lost. Store 3 has reported a write that store 2 lacks.
    fn reported() -> Script {
        let mut script = Script::with(vec![Box::new(Salvage::default())]).led();
        script.append(3, vec![empty(6, 6)], hard_state(6, 0, 5)).fine();
        for store in [1, 3] {
            script.append(store, vec![entry(7, 6, put("a", "1"))], hard_state(6, 101, 5)).fine();
            script.apply(store, apply_state(7, 6), &[("a", "1")]).fine();
        }
        script.see(1, Event::Recovery(RecoveryEvent::GivenUp)).fine();
        let mut fences = RecoveryFences::default();
        fences.add(FENCE, &KeySet::from_iter([descriptor(LOW).range]));
        let mut batch = StateBatch::default();
        batch.put(Family::Meta, meta::recovery_fences_key(), meta::encode_recovery_fences(&fences));
        script.write_state(3, batch).and(script.flush(3)).fine();
        script.see(3, Event::Recovery(RecoveryEvent::Reported { recovery_fence: FENCE })).fine();
        script
    }

    /// Store 3 clears its replica, and the replica of store 2 becomes the successor.
    fn recover(mut script: Script) -> Result<(), Violation> {
        let removal = LogOp::Remove { region: LOW, next_peer: PeerId(104) };
        script.forget(3).and(script.write_log(3, vec![removal], Durability::Synced)).fine();
        let epoch = RegionEpoch { version: FENCE, ..RegionEpoch::INITIAL };
        let descriptor = RegionDescriptor { id: CHILD, epoch, peers: vec![peer(CHILD, 2)], ..descriptor(LOW) };
        let mut batch = StateBatch::default();
        batch.delete(Family::Meta, meta::descriptor_key(LOW));
        batch.delete(Family::Meta, meta::apply_state_key(LOW));
        meta::put_region(&mut batch, &meta::RegionState { descriptor, apply_state: apply_state(5, 5) });
        script.write_state(2, batch)
    }

    #[test]
    fn a_lost_store_that_reports_excuses_only_the_plan_of_that_report() {
        let come_back = |recovery_fence| {
            let mut script = reported();
            script.see(1, Event::Recovery(RecoveryEvent::Reported { recovery_fence })).fine();
            script
        };
        recover(come_back(FENCE)).fine();
        recover(come_back(FENCE - RECOVERY_FENCE_STEP)).violates(NAME, "lacks the writes of");
        recover(reported()).violates(NAME, "lacks the writes of");
    }
}
