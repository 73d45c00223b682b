//! The checker `notices`: a copy that notices feed never goes back, and equals the data when the writes have ended
//! (W17).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::{Family, StateOp};
use types::{ColumnFamily, KeyRange, StoreId};

use super::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{CopyEvent, Event, Observation};

const NAME: &str = "notices";

/// A key's values one after the other. Each key begins absent.
type Values = Vec<Option<Bytes>>;

#[derive(Default)]
pub(super) struct Notices {
    /// Empty until a process has a copy, which is before the first write.
    history: BTreeMap<(ColumnFamily, Bytes), Values>,
    copies: BTreeMap<StoreId, CopyOfKeys>,
}

struct CopyOfKeys {
    family: ColumnFamily,
    range: KeyRange,
    /// For each key, the first place in its history that can explain all that the copy has seen.
    places: BTreeMap<Bytes, usize>,
}

impl Notices {
    fn keys(&self, family: ColumnFamily, range: &KeyRange) -> Vec<Bytes> {
        let places = self.history.range((family, range.start.clone())..).map(|(place, _)| place);
        places.take_while(|(of, key)| *of == family && range.is_below_end(key)).map(|(_, key)| key.clone()).collect()
    }

    /// The ledger has the value, because followers and restarts write old values again.
    fn written(&mut self, change: &StateOp, ledger: &Ledger) {
        let Family::User(family) = change.family() else { return };
        let keys = match change {
            StateOp::Put(_, key, _) | StateOp::Delete(_, key) => vec![key.clone()],
            StateOp::DeleteRange(_, range) => self.keys(family, range),
        };
        for key in keys.into_iter().filter(|key| !types::reserved::is_reserved(family, key)) {
            let mut regions = ledger.regions().filter(|(_, truth)| !truth.has_ended);
            self.note(family, key.clone(), regions.find_map(|(_, truth)| truth.replay().value(family, &key)));
        }
    }

    fn note(&mut self, family: ColumnFamily, key: Bytes, value: Option<Bytes>) {
        let values = self.history.entry((family, key)).or_insert_with(|| vec![None]);
        if values.last() != Some(&value) {
            values.push(value);
        }
    }

    fn step(&mut self, store: StoreId, event: &CopyEvent) -> Result<(), Violation> {
        match event {
            CopyEvent::Begins { family, range } => {
                self.copies
                    .insert(store, CopyOfKeys { family: *family, range: range.clone(), places: BTreeMap::new() });
                Ok(())
            }
            CopyEvent::Changed { key, value } => self.see(store, key, value.as_ref()),
            CopyEvent::Scanned { range, pairs } => {
                let found: BTreeMap<&Bytes, &Bytes> = pairs.iter().map(|(key, value)| (key, value)).collect();
                let known = self.keys(self.copies[&store].family, range);
                let keys: BTreeSet<&Bytes> = known.iter().chain(found.keys().copied()).collect();
                keys.into_iter().try_for_each(|key| self.see(store, key, found.get(key).copied()))
            }
            CopyEvent::Settled => {
                let CopyOfKeys { family, range, places } = &self.copies[&store];
                self.keys(*family, range).into_iter().try_for_each(|key| {
                    let values = &self.history[&(*family, key.clone())];
                    let is_equal = values.get(places.get(&key).copied().unwrap_or(0)) == values.last();
                    ensure(NAME, is_equal, || format!("key {key:?}: the copy at store {store} misses the last write"))
                })
            }
        }
    }

    fn see(&mut self, store: StoreId, key: &Bytes, value: Option<&Bytes>) -> Result<(), Violation> {
        let copy = self.copies.get_mut(&store).expect("a copy begins first");
        ensure(NAME, copy.range.contains(key), || format!("key {key:?}: the watch at store {store} is not for it"))?;
        let values = self.history.get(&(copy.family, key.clone())).map_or(&[None][..], Vec::as_slice);
        let place = copy.places.entry(key.clone()).or_default();
        let later = values[*place..].iter().position(|known| known.as_ref() == value);
        *place += later.unwrap_or(0);
        ensure(NAME, later.is_some(), || {
            format!("key {key:?}: the copy at store {store} goes back, or gets a value that the key never had")
        })
    }
}

impl Checker for Notices {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        match &observation.event {
            Event::StateWritten { batch } if !self.copies.is_empty() => {
                batch.ops().iter().for_each(|change| self.written(change, ledger));
                Ok(())
            }
            Event::Copy(event) => self.step(observation.store, event),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests {
    use super::*;

    #[test]
    fn a_copy_may_skip_values_and_must_neither_go_back_nor_stay_behind() {
        let judge = |seen: &[&'static str]| {
            let family = ColumnFamily::Default;
            let mut notices = Notices::default();
            ["1", "2", "3"].into_iter().for_each(|value| notices.note(family, "k".into(), Some(value.into())));
            let changed = |value: &&'static str| CopyEvent::Changed { key: "k".into(), value: Some((*value).into()) };
            let begins = CopyEvent::Begins { family, range: KeyRange::all() };
            let mut events = [begins].into_iter().chain(seen.iter().map(changed)).chain([CopyEvent::Settled]);
            events.try_for_each(|event| notices.step(StoreId(1), &event)).map_err(|wrong| format!("{wrong:?}"))
        };
        judge(&["1", "3", "3"]).unwrap();
        assert!(judge(&["2", "1", "3"]).unwrap_err().contains("goes back"));
        assert!(judge(&["1", "2"]).unwrap_err().contains("misses the last write"));
    }
}
