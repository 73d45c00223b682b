//! Finds a second process that runs on a copy of this store's data directory (C15).
//!
//! Both processes write their addresses into the store's entry of the membership list. A former address of the store
//! looks the same, so only an answer from the other address is proof.

use slog::error;

use super::error::HostedError;
use super::gossip::{call, tell};
use super::state::Discovery;
use super::wire::Destination;

/// Checks at the start, and each time that the store's entry has had another address. Ends when this process must end.
pub(super) async fn watch(discovery: &Discovery) {
    loop {
        let verdict = check(discovery).await;
        discovery.change(|state| state.original = Some(verdict.clone()));
        if verdict.is_err() {
            return;
        }
        discovery.until(&|state| state.known.other_address.as_ref().map(drop)).await;
    }
}

async fn check(discovery: &Discovery) -> Result<(), HostedError> {
    let Some(address) = discovery.change(|state| state.known.other_address.take()) else { return Ok(()) };
    let own = tell(discovery, None);
    let Ok(theirs) = call(discovery, &Destination::at(&address), own.clone()).await else { return Ok(()) };
    if (theirs.cluster_id, theirs.store_id) != (own.cluster_id, own.store_id) {
        return Ok(());
    }
    let is_starting = discovery.read(|state| state.original.is_none());
    // Under another name of its address, this process has answered itself: with an uptime between its two readings.
    let is_older = theirs.uptime_us.map_or(is_starting, |uptime_us| uptime_us > discovery.uptime_us());
    if is_older {
        return Err(HostedError::Copy { store: own.store_id.into(), address });
    }
    if theirs.uptime_us < own.uptime_us {
        error!(discovery.logger(), "a later process runs on a copy of this store's data directory: end it"; "address" => address);
    }
    Ok(())
}
