//! At most one system region ever serves (C2, C3).
//!
//! A first voter elects itself, or is elected with the others. So the checker looks at births, which come before any
//! answer.

use types::limits::INITIAL_LOG_INDEX;
use types::{RegionDescriptor, StoreId};

use crate::check::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{Event, Observation};

const NAME: &str = "system";

/// Requires that all first voters of a system region come from one decision.
#[derive(Debug, Default)]
pub struct System {
    /// The first birth.
    born: Option<(StoreId, RegionDescriptor)>,
}

impl Checker for System {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let (store, Event::StateWritten { .. }) = (observation.store, &observation.event) else { return Ok(()) };
        let new = ledger.changes().iter().filter(|change| change.before.is_none());
        let mut states = new.filter_map(|change| ledger.state(store, change.region));
        let birth =
            states.find(|state| state.descriptor.is_system() && state.apply_state.applied.0 == INITIAL_LOG_INDEX);
        // The checker `owners` judges successors.
        let birth = birth.filter(|_| ledger.successors().is_empty());
        let Some(region) = birth.map(|state| &state.descriptor) else { return Ok(()) };
        let (first, known) = self.born.get_or_insert_with(|| (store, region.clone()));
        ensure(NAME, known == region, || {
            format!("a second system region is born on store {store}: {region:?}, after {known:?} on store {first}")
        })
    }
}
