//! A region is merged into its neighbour completely, once, and for good (D13).

use engine::{Entry, LogBatch, LogOp};
use prost::Message as _;
use proto::log::{EntryBatch, admin};
use types::entry::BOUNDARY_CONTEXT;
use types::{LogIndex, RegionId, StoreId};

use crate::check::{Checker, Violation, ensure};
use crate::ledger::{Ledger, StateAccount};
use crate::observation::{Event, Observation};

const NAME: &str = "merges";

/// Watches each source of a merge from its freeze until its last peer is removed.
#[derive(Debug, Default)]
pub struct Merges;

fn is_freeze(entry: &Entry) -> bool {
    let read = || EntryBatch::decode(entry.data.clone()).ok()?.admin?.kind;
    entry.context == BOUNDARY_CONTEXT && matches!(read(), Some(admin::Kind::Freeze(_)))
}

/// The first store that writes the freeze is the leader's, and every member has the whole log in front of it on disk.
fn check_level(store: StoreId, region: RegionId, freeze: LogIndex, ledger: &Ledger) -> Result<(), Violation> {
    let (Some(truth), Some(own)) = (ledger.region(region), ledger.log(store, region)) else { return Ok(()) };
    let last = freeze.previous();
    let others = truth.replay().descriptor.peers.iter().filter(|peer| peer.store_id != store);
    let term = own.slot(last).map(|slot| slot.term);
    let has_freeze = |of: StoreId| ledger.log(of, region).is_some_and(|log| log.last_index() >= freeze);
    if truth.frontier() >= freeze || others.clone().any(|peer| has_freeze(peer.store_id)) {
        return Ok(());
    }
    let lacks = |of: StoreId| {
        ledger.log(of, region).is_none_or(|log| {
            log.last_index() < last || term.is_some() && log.slot(last).is_some_and(|slot| Some(slot.term) != term)
        })
    };
    let behind = others.map(|peer| peer.store_id).find(|of| lacks(*of));
    ensure(NAME, behind.is_none(), || {
        format!(
            "region {region}: store {store} freezes it by entry {freeze}, and the disk of {behind:?} lacks entry {last}"
        )
    })
}

/// A region's records change on a store.
fn check_records(
    store: StoreId,
    region: RegionId,
    before: Option<&StateAccount>,
    ledger: &Ledger,
) -> Result<(), Violation> {
    let Some(truth) = ledger.region(region).filter(|truth| truth.has_ended) else { return Ok(()) };
    let Some(freeze) = truth.replay().frozen else {
        return Err(Violation::new(NAME, format!("region {region} has ended in another one, and serves again")));
    };
    // A crash may bring a child's birth again. The checker `peers` decides whether the peer may exist.
    let Some(before) = before.filter(|before| !ledger.recovery_fences().cover(&before.descriptor)) else {
        return Ok(());
    };
    let is_member = truth.replay().descriptor.peer_on(store).is_some();
    let applied = before.apply_state.applied;
    ensure(NAME, ledger.state(store, region).is_some() || !is_member || applied.next() >= freeze, || {
        format!("region {region}: store {store} gives it up at entry {applied}, its freeze is entry {freeze}")
    })
}

fn check_log(store: StoreId, batch: &LogBatch, ledger: &Ledger) -> Result<(), Violation> {
    batch.ops.iter().try_for_each(|op| match op {
        LogOp::Append { region, entries, .. } => entries
            .iter()
            .filter(|entry| is_freeze(entry))
            .try_for_each(|entry| check_level(store, *region, LogIndex(entry.index), ledger)),
        _ => Ok(()),
    })
}

impl Checker for Merges {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        let store = observation.store;
        match &observation.event {
            Event::LogWritten { batch, .. } => check_log(store, batch, ledger),
            Event::StateWritten { .. } => ledger
                .changes()
                .iter()
                .try_for_each(|change| check_records(store, change.region, change.before.as_ref(), ledger)),
            _ => Ok(()),
        }
    }
}
