//! What a store tells a new coordinator that replaces one with a lost disk.

use engine::{HeartbeatAnswer, RegionLog, StoreIdent, meta};
use types::RegionDescriptor;

use crate::env::Engines;
use crate::error::StoreError;

/// What a store knows of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The store's identity.
    pub ident: StoreIdent,
    /// What the coordinator told it last.
    pub told: Option<HeartbeatAnswer>,
    /// The largest id of a store, a region or a peer that its engines name, those included that are gone.
    pub largest_id: u64,
    /// Its regions, as far as their logs are applied, ordered by id.
    pub regions: Vec<RegionDescriptor>,
}

/// Reads both engines, whether the store runs or not. `None` where no store was made yet.
///
/// # Errors
/// The engines'; [`StoreError::SystemRegion`] if the store has a membership list, because a second coordinator would
/// repeat ids and timestamps.
pub fn survey(engines: &Engines) -> Result<Option<Survey>, StoreError> {
    let Some(ident) = engines.log.ident()? else { return Ok(None) };
    if engines.log.membership_list()?.is_some() {
        let cause =
            "the cluster's coordinator lives in its stores: start no other one, and give clients the stores' addresses";
        return Err(StoreError::SystemRegion { cause: cause.to_owned() });
    }
    let regions = meta::read_regions(&*engines.state)?.into_iter().map(|region| region.descriptor);
    let regions: Vec<RegionDescriptor> = regions.collect();
    let met = engines.log.instances()?.into_iter().map(|(store, _)| store.0);
    let hosts = regions.iter().flat_map(|region| &region.peers).map(|peer| peer.store_id.0);
    let largest_id = met.chain(hosts).chain([ident.store.0]).fold(largest_id(engines, &regions)?, u64::max);
    Ok(Some(Survey { ident, told: engines.log.told()?, largest_id, regions }))
}

/// The largest id of a region or a peer that the engines and these regions name. Stores do not count, because programs
/// choose the ids of their members.
pub(crate) fn largest_id(engines: &Engines, regions: &[RegionDescriptor]) -> Result<u64, StoreError> {
    let in_log = engines.log.regions()?.into_iter().flat_map(ids_in_log);
    let gone = meta::read_gone(&*engines.state)?.into_iter().flat_map(|gone| [gone.region.0, gone.peer.0]);
    let in_state = regions.iter().flat_map(ids_in_state);
    Ok(in_log.chain(gone).chain(in_state).fold(0, u64::max))
}

/// The next peer's id stands behind those of all peers that ever were here.
fn ids_in_log(log: RegionLog) -> [u64; 2] {
    [log.region.0, log.lifecycle.map_or(0, |lifecycle| lifecycle.next_peer.0.saturating_sub(1))]
}

fn ids_in_state(region: &RegionDescriptor) -> impl Iterator<Item = u64> {
    region.peers.iter().map(|peer| peer.id.0).chain([region.id.0])
}
