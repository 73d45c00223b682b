//! After a recovery no key has two owners, and no survivor listens to a banned store (U3, U4).

use std::collections::BTreeSet;

use region::Role;
use types::{KeySet, RecoveryFences, RegionDescriptor, StoreId};

use super::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::ledger::region::keeps_majority;
use crate::observation::{Event, Observation, RecoveryEvent};

const NAME: &str = "owners";

/// Watches the births of successors, and all signs that an older region serves.
#[derive(Debug, Default)]
pub struct Owners {
    /// The keys of all successors, by their versions.
    taken: RecoveryFences,
    /// Each survivor with each store that it has banned.
    bans: BTreeSet<(StoreId, StoreId)>,
    /// The failed stores that reach each other.
    returned: BTreeSet<StoreId>,
}

impl Owners {
    fn on_birth(&mut self, successor: &RegionDescriptor, ledger: &Ledger) -> Result<(), Violation> {
        let keys = KeySet::from_iter([successor.range.clone()]);
        self.taken.add(successor.epoch.version, &keys);
        let mut living = ledger.living_regions().map(|(_, truth)| &*truth.replay().descriptor);
        let rival = living.find(|other| other.id != successor.id && keys.overlaps(&other.range));
        ensure(NAME, rival.is_none() || ledger.recovery_fences().cover(successor), || {
            format!("{successor:?} is born beside {rival:?}")
        })
    }

    fn on_service(
        &self,
        store: StoreId,
        region: &RegionDescriptor,
        sign: &str,
        ledger: &Ledger,
    ) -> Result<(), Violation> {
        // Failed stores that are a quorum by themselves serve until they hear of their bans. `disaster` bounds that
        // time.
        let is_absent = |other| other != store && !self.returned.contains(&other);
        let is_alone = ledger.is_given_up(store) && keeps_majority(region, &is_absent);
        ensure(NAME, is_alone || !self.taken.cover(region), || {
            format!("region {}: store {store} {sign}, and a successor has keys of {}", region.id, region.range)
        })
    }
}

impl Checker for Owners {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            Event::StateWritten { .. } => ledger.successors().iter().try_for_each(|new| self.on_birth(new, ledger)),
            Event::LeaseHeld { region, .. } => ledger
                .state(store, *region)
                .map_or(Ok(()), |state| self.on_service(store, &state.descriptor, "holds a lease", ledger)),
            Event::KeyRead { region } => self.on_service(store, region, "serves a read", ledger),
            Event::RegionChanged { view } if view.role == Role::Leader && !ledger.is_given_up(store) => {
                self.on_service(store, &view.descriptor, "is elected", ledger)
            }
            Event::Recovery(RecoveryEvent::Banned(stores)) => {
                self.bans.extend(stores.iter().map(|banned| (store, *banned)));
                Ok(())
            }
            Event::Recovery(RecoveryEvent::Returned) => {
                self.returned.insert(store);
                Ok(())
            }
            Event::Received { message, .. } => {
                ensure(NAME, !self.bans.contains(&(store, message.from.store_id)), || {
                    format!("store {store} takes a message of store {}, which it has banned", message.from.store_id)
                })
            }
            _ => Ok(()),
        }
    }
}
