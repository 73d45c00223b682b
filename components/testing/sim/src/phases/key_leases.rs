//! The end of the key leases in a run.

use types::KeyRange;

use super::LIVENESS_BOUND;
use crate::observation::key_leases::record;
use crate::simulation::Simulation;
use crate::world::{Wrong, transactions};

/// No client renews, so the reapers must end all leases. Then the reapers stop, and the cluster can come to rest.
pub(super) fn await_expiry(simulation: &mut Simulation) -> Result<(), Wrong> {
    let has_reapers = |simulation: &Simulation| transactions::with_state(&simulation.world, |state| state.has_reapers);
    let Some(transactions) = simulation.world.transactions.as_ref().filter(|_| has_reapers(simulation) == Some(true))
    else {
        return Ok(());
    };
    let shared = transactions.shared.clone();
    let parts = simulation.clients.add_client();
    let client = txn::Client::new(layer::Host::new(parts.executor, parts.links), parts.oracle);
    client.host().clone().spawn(async move {
        let any = |txn: txn::Transaction| async move { txn.scan(KeyRange::prefix(record("r/", &[])), 1).await };
        while !client.transact(any).await.is_ok_and(|left| left.is_empty()) {
            client.host().sleep(txn::MIN_LEASE_TTL / 4).await;
        }
        shared.state.lock().has_reapers = false;
    });
    let expired = |simulation: &mut Simulation| has_reapers(simulation) == Some(false);
    simulation.until(LIVENESS_BOUND, "all key leases expire", expired)
}
