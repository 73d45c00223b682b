//! Which cluster an empty store may join: only the one that its own seeds lead to (C14).
//!
//! A member that calls an empty store proves only that the address was once a seed of its cluster. An address in the
//! member's membership list proves no more, because the store there may be lost.

use std::time::Duration;

use futures::future::join_all;
use proto::cluster::{Caller, Empty, Gossip};
use types::{ClusterId, planted};

use super::error::HostedError;
use super::gossip::{call, tell};
use super::membership::MembershipList;
use super::state::Discovery;
use super::wire::Destination;

/// How long the call of a member with other seeds keeps a store from founding. Members call every 12 s at the latest.
pub(super) const CALLER_MEMORY: Duration = Duration::from_secs(30);

/// Lets an empty store count as the caller's seed only if both have the same seeds. Remembers each other caller.
pub(super) fn screen(discovery: &Discovery, gossip: &mut Gossip) {
    if !gossip.is_for_seed || discovery.read(|state| state.known.cluster().is_some()) {
        return;
    }
    let Some(Ok(membership)) = gossip.membership.clone().map(MembershipList::from_message) else { return };
    if planted!("any-caller-is-joined") {
        return;
    }
    if has_seeds(gossip, &membership, &discovery.seed_list()) {
        return;
    }
    gossip.is_for_seed = false;
    // An empty or a removed store has no address in the membership list, and speaks for no cluster.
    if let Some(address) = membership.address_of(gossip.store_id.into()) {
        let caller = Caller { cluster_id: membership.cluster.0, address: address.to_owned() };
        let forgotten_at = discovery.executor().now() + CALLER_MEMORY;
        discovery.change(|state| state.caller = Some((caller, forgotten_at)));
    }
}

/// An earlier release does not tell its seeds. Then each of these seeds must be the address of one of its stores.
fn has_seeds(caller: &Gossip, membership: &MembershipList, seeds: &[String]) -> bool {
    let is_listed = |seed: &String| membership.live().any(|(_, entry)| entry.address == *seed);
    if caller.seeds.is_empty() { seeds.iter().all(is_listed) } else { caller.seeds == seeds }
}

/// The member with other seeds that has called this store lately.
fn caller(discovery: &Discovery) -> Option<Caller> {
    let (caller, forgotten_at) = discovery.read(|state| state.caller.clone())?;
    (discovery.executor().now() < forgotten_at).then_some(caller)
}

/// What an empty store tells a founder.
pub(super) fn describe(discovery: &Discovery, is_founding: bool) -> Empty {
    Empty {
        process: discovery.process,
        seeds: discovery.seed_list(),
        is_founding,
        kind: discovery.env.config.kind.to_string(),
        caller: caller(discovery),
    }
}

/// Refuses while a member with other seeds calls this store.
pub(super) fn check_callers(discovery: &Discovery) -> Result<(), HostedError> {
    caller(discovery).map_or(Ok(()), |caller| Err(called(discovery.env.address.clone(), caller)))
}

pub(super) fn called(address: String, caller: Caller) -> HostedError {
    HostedError::SeedOfOther { address, cluster: caller.cluster_id.into(), caller: caller.address }
}

/// Refuses if this store, or a seed that answers, knows another cluster than the one that the store has found.
pub(super) async fn check_cluster(discovery: &Discovery, found: ClusterId) -> Result<(), HostedError> {
    let own = &discovery.env.address;
    let ask = async |seed: &Destination| {
        let gossip = call(discovery, seed, tell(discovery, None)).await.ok()?;
        Some((seed.address.clone(), ClusterId(gossip.cluster_id)))
    };
    let mut known = join_all(discovery.env.seeds.iter().filter(|seed| seed.address != *own).map(ask)).await;
    known.push(discovery.read(|state| state.known.cluster()).map(|cluster| (own.clone(), cluster)));
    match known.into_iter().flatten().find(|(_, cluster)| ![ClusterId(0), found].contains(cluster)) {
        Some((address, other)) => Err(HostedError::TwoClusters { found, address, other }),
        None => Ok(()),
    }
}
