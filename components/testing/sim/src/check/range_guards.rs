//! No read is answered for a region whose keys have moved to another region, or have been cleared (V2).

use types::{RegionDescriptor, StoreId};

use crate::check::{Checker, Violation, ensure};
use crate::ledger::Ledger;
use crate::observation::{Event, Observation};

const NAME: &str = "extents";

/// Watches what is read against what the engines of that store hold of the region at that moment.
#[derive(Debug, Default)]
pub struct RangeGuards;

fn check(store: StoreId, read: &RegionDescriptor, ledger: &Ledger) -> Result<(), Violation> {
    let region = read.id;
    let held = ledger.state(store, region).map(|account| &account.descriptor);
    ensure(NAME, held.is_some_and(|held| held.epoch.version == read.epoch.version), || {
        format!("region {region}: store {store} reads {read:?}, and its state engine has made {held:?} of it")
    })?;
    let is_marked = ledger.store(store).is_some_and(|account| account.log.durable().markers.contains_key(&region));
    ensure(NAME, !is_marked, || format!("region {region}: store {store} reads while a snapshot takes its place"))
}

impl Checker for RangeGuards {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        match &observation.event {
            Event::KeyRead { region } => check(observation.store, region, ledger),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::{Durability, LogOp, StateBatch, meta};

    use super::*;
    use crate::check::testing::*;

    fn read(script: &mut Script) -> Result<(), Violation> {
        script.see(1, Event::KeyRead { region: Arc::new(descriptor(LOW)) })
    }

    #[test]
    fn a_region_is_read_as_it_is() {
        let mut script = Script::with(vec![Box::new(RangeGuards)]).led();
        read(&mut script).fine();
        script.write_log(1, vec![LogOp::PutMarker(Box::new(marker(1, 6)))], Durability::Synced).fine();
        read(&mut script).violates(NAME, "while a snapshot takes its place");
        script.write_log(1, vec![LogOp::DropMarker { region: LOW }], Durability::Synced).fine();
        read(&mut script).fine();

        let mut split = descriptor(LOW);
        split.epoch.version += 1;
        let mut batch = StateBatch::default();
        meta::put_region(&mut batch, &meta::RegionState { descriptor: split, apply_state: apply_state(6, 6) });
        script.write_state(1, batch).fine();
        read(&mut script).violates(NAME, "its state engine has made");
    }

    #[test]
    fn a_region_that_is_gone_is_not_read() {
        let mut script = Script::with(vec![Box::new(RangeGuards)]).led();
        script.forget(1).fine();
        read(&mut script).violates(NAME, "has made None of it");
    }
}
