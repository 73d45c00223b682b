//! A lease holds only while no later leader has been elected, and only with all earlier writes applied (P3 to P7, V3).

use std::collections::BTreeMap;

use region::Role;
use types::{RegionId, Term};

use crate::check::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{Event, Observation};

const NAME: &str = "leases";

/// Compares each passed check of a lease with the elections so far, by the simulation's own order of events.
#[derive(Debug, Default)]
pub struct Leases {
    /// The newest term in which each region had a leader, once that term was durable.
    elected: BTreeMap<RegionId, Term>,
}

impl Checker for Leases {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            Event::RegionChanged { view } if view.role == Role::Leader => {
                // A single voter leads before its term is durable, and a crash may take the term back.
                let log = ledger.store(store).and_then(|account| account.region_log(view.descriptor.id));
                if log.is_some_and(|log| log.hard_state().term >= view.term) {
                    let elected = self.elected.entry(view.descriptor.id).or_default();
                    *elected = view.term.max(*elected);
                }
                Ok(())
            }
            Event::LeaseHeld { region, term } => {
                let elected = self.elected.get(region).copied().unwrap_or_default();
                ensure(NAME, elected <= *term, || {
                    format!(
                        "region {region}: store {store} holds a lease of term {term}, and term {elected} has a leader"
                    )
                })?;
                let applied = ledger.state(store, *region).map(|state| state.apply_state.applied_term);
                ensure(NAME, applied == Some(*term), || {
                    format!(
                        "region {region}: store {store} holds a lease of term {term}, and has applied only {applied:?}"
                    )
                })
            }
            _ => Ok(()),
        }
    }
}
