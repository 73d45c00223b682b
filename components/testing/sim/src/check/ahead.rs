//! No member is ahead of its leader: commits are told as far as the leader has applied them (D17).

use std::collections::BTreeMap;

use region::Role;
use store::RegionView;
use types::{RegionId, StoreId, Term};

use crate::check::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{Event, Observation};

const NAME: &str = "ahead";

/// Compares what members apply with what their leader has applied, once the leader has applied an entry of its own
/// term.
#[derive(Debug, Default)]
pub struct Ahead {
    /// The newest term of each region that any store has reported, and the store that leads in it.
    terms: BTreeMap<RegionId, (Term, Option<StoreId>)>,
}

impl Ahead {
    fn on_role(&mut self, store: StoreId, view: &RegionView) {
        let (term, leader) = self.terms.entry(view.descriptor.id).or_default();
        if view.term > *term {
            (*term, *leader) = (view.term, None);
        }
        match view.role {
            Role::Leader if view.term == *term => *leader = Some(store),
            _ if *leader == Some(store) => *leader = None,
            _ => {}
        }
    }

    /// A store that has stopped leads nothing, and its state engine may lose recent writes.
    fn on_end(&mut self, store: StoreId) {
        for (_, leader) in self.terms.values_mut() {
            leader.take_if(|leader| *leader == store);
        }
    }

    fn check(&self, store: StoreId, region: RegionId, ledger: &Ledger) -> Result<(), Violation> {
        let Some((term, Some(leader))) = self.terms.get(&region) else { return Ok(()) };
        let (Some(here), Some(there)) = (ledger.state(store, region), ledger.state(*leader, region)) else {
            return Ok(());
        };
        let applied = here.apply_state.applied;
        let led = there.apply_state.applied;
        ensure(NAME, there.apply_state.applied_term < *term || applied <= led, || {
            format!(
                "region {region}: store {store} applied entry {applied}, its leader on store {leader} is at {led} yet"
            )
        })
    }
}

impl Checker for Ahead {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            Event::StateWritten { .. } => {
                return ledger.changes().iter().try_for_each(|change| self.check(store, change.region, ledger));
            }
            Event::RegionChanged { view } => self.on_role(store, view),
            Event::RegionGone { region } => {
                if let Some((_, leader)) = self.terms.get_mut(region) {
                    leader.take_if(|leader| *leader == store);
                }
            }
            Event::Crashed { .. } | Event::Stopped | Event::Failed { .. } | Event::Wiped => self.on_end(store),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::*;

    /// Three stores that hold entries 6 and 7 of term 6; the first one leads.
    fn led() -> Script {
        let mut script = Script::with(vec![Box::new(Ahead::default())]);
        for store in [1, 2, 3] {
            script.append(store, vec![empty(6, 6), empty(7, 6)], hard_state(6, 101, 5)).fine();
        }
        script.role(LOW, 1, Role::Leader, 6).fine();
        script
    }

    #[test]
    fn members_apply_behind_their_leader() {
        let mut script = led();
        script.apply(1, apply_state(6, 6), &[]).fine();
        script.apply(2, apply_state(6, 6), &[]).fine();
        script.apply(2, apply_state(7, 6), &[]).violates(NAME, "its leader on store 1 is at 6");
    }

    #[test]
    fn a_leader_that_has_applied_nothing_of_its_term_says_nothing_of_others() {
        led().apply(2, apply_state(6, 6), &[]).fine();
        let mut script = led();
        script.apply(1, apply_state(6, 6), &[]).fine();
        script.role(LOW, 3, Role::Leader, 7).fine();
        script.apply(2, apply_state(7, 6), &[]).fine();
    }
}
