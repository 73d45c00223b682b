//! No store is buried with a voter on it (C11).

use types::PeerRole;

use crate::check::{Checker, Violation};
use crate::ledger::Ledger;
use crate::observation::{Event, Observation};

const NAME: &str = "burial";

/// Compares each burial with the committed members of all regions.
#[derive(Debug, Default)]
pub struct Burial;

impl Checker for Burial {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let Event::Buried = observation.event else { return Ok(()) };
        let store = observation.store;
        for (region, truth) in ledger.living_regions().filter(|_| !ledger.is_given_up(store)) {
            if let Some(peer) = truth.replay().descriptor.peer_on(store).filter(|peer| peer.role != PeerRole::Learner) {
                let what = format!("store {store} is buried with voter {} of region {region}", peer.id);
                return Err(Violation::new(NAME, what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::*;

    #[test]
    fn only_a_store_without_voters_is_buried() {
        let mut script = Script::with(vec![Box::new(Burial)]).led();
        script.see(4, Event::Buried).fine();
        script.see(3, Event::Buried).violates(NAME, "store 3 is buried with voter");
    }
}
