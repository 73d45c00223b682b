//! How an empty store founds a cluster.
//!
//! The founder marks itself, and only then asks its seeds, which must all be empty and unmarked. All founders are
//! seeds, and have the same seeds. So of two founders the later one finds the mark or the cluster of the earlier one,
//! and gives up.

use engine::StoreIdent;
use futures::future::join_all;
use metadata::records::first_records::for_founding;
use metadata::{CoordinatorConfig, StoreDescription};
use proto::cluster::Empty;
use slog::{error, info};
use store::Engines;
use types::{ClusterKind, InstanceId};

use super::clock::MAX_OFFSET_MS;
use super::decision::Decision;
use super::error::HostedError;
use super::gossip::{call, tell};
use super::local_view::{JoinState, LocalView};
use super::seeds;
use super::state::Discovery;
use super::wire::Destination;

/// What a founder needs.
pub struct Founding {
    /// The store's engines, without an ident.
    pub engines: Engines,
    /// A random number for its disk (D14).
    pub instance: InstanceId,
    /// The store as the coordinator shall know it. With the id 0 it becomes store 1.
    pub store: StoreDescription,
    /// How many replicas each region shall have.
    pub replicas: usize,
    /// The cluster's kind.
    pub kind: ClusterKind,
    /// Whether the seeds must agree. False only where a person or a program knows that there is no other founder.
    pub asks_seeds: bool,
}

/// Must run to its end: a founder that is dropped keeps its mark.
pub(super) async fn found(discovery: &Discovery, founding: Founding) -> Result<StoreIdent, HostedError> {
    let Founding { engines, instance, store, replicas, kind, asks_seeds } = founding;
    let own = &discovery.env.address;
    discovery.read(|state| check_empty(&state.known, own))?;
    let mut config = CoordinatorConfig { replicas, kind, ..discovery.env.config.clone() };
    config.expected_stores = config.expected_stores.max(replicas);
    config.validate()?;
    let (first, mut regions) = for_founding(&config, store, instance, discovery.env.machine.wall_clock.unix_ms())?;
    let store = first.system.peers[0].store_id;
    let ident = StoreIdent { cluster: first.cluster, store, instance, kind: first.kind };

    discovery.change(|state| check_empty(&state.known, own).map(|()| state.known.join_state = JoinState::Asking))?;
    let agreed = if asks_seeds { ask_seeds(discovery, kind).await } else { Ok(()) };
    discovery.change(|state| {
        // A member may have gossiped with this store meanwhile.
        state.known.join_state = JoinState::Empty;
        check_empty(&state.known, own).and(agreed).map(|()| state.known.join_state = JoinState::Founding)
    })?;

    regions.push(first.system.clone());
    let Decision { records, membership } = Decision::from(first);
    let stored = membership.encode();
    let written = discovery.job(move || store::bootstrap_system(&engines, ident, &regions, &records, stored)).await;
    let ended = || HostedError::Founding { address: own.clone() };
    if let Err(failure) = written.ok_or_else(ended)?.map_err(HostedError::from) {
        error!(discovery.logger(), "the store has failed to create a cluster: restart it"; "error" => %failure);
        discovery.change(|state| state.known.join_state = JoinState::Broken(failure.clone()));
        return Err(failure);
    }
    info!(discovery.logger(), "the store has created a cluster"; "cluster_id" => ident.cluster.0, "replicas" => replicas);
    discovery.change(|state| {
        state.known.enter(JoinState::Member(ident));
        state.known.merge(&membership);
        state.known.has_founded = true;
    });
    Ok(ident)
}

fn check_empty(known: &LocalView, address: &str) -> Result<(), HostedError> {
    match (&known.join_state, known.cluster()) {
        (_, Some(cluster)) => Err(HostedError::InCluster { cluster, address: address.to_owned() }),
        (JoinState::Broken(failure), _) => Err(failure.clone()),
        (JoinState::Empty, _) => Ok(()),
        _ => Err(HostedError::Founding { address: address.to_owned() }),
    }
}

/// Of several refusals, a cluster that exists comes first, and then a mistake that a person must repair.
async fn ask_seeds(discovery: &Discovery, kind: ClusterKind) -> Result<(), HostedError> {
    let answers = join_all(discovery.env.seeds.iter().map(|seed| ask_seed(discovery, seed))).await;
    let others = answers.iter().filter_map(|answer| match answer {
        Ok(Seed::Other { address, kind }) => Some((address, *kind)),
        _ => None,
    });
    let checks =
        [check_kinds([(&discovery.env.address, kind)].into_iter().chain(others)), seeds::check_callers(discovery)];
    let refusals = answers.iter().filter_map(|answer| answer.clone().err());
    let refusals = refusals.chain(checks.into_iter().filter_map(Result::err));
    match refusals.min_by_key(|refusal| (!matches!(refusal, HostedError::InCluster { .. }), refusal.is_retryable())) {
        Some(refusal) => Err(refusal),
        None if answers.contains(&Ok(Seed::Founder)) => Ok(()),
        None => Err(HostedError::NoSeed { seeds: discovery.seed_list().join(",") }),
    }
}

/// A seed that agrees.
#[derive(Clone, PartialEq, Eq)]
enum Seed {
    Founder,
    Other { address: String, kind: ClusterKind },
}

async fn ask_seed(discovery: &Discovery, seed: &Destination) -> Result<Seed, HostedError> {
    let address = seed.address.clone();
    if address == discovery.env.address {
        return Ok(Seed::Founder);
    }
    let own = tell(discovery, None);
    let gossip = match call(discovery, seed, own.clone()).await {
        Ok(gossip) => gossip,
        Err(cause) => return Err(HostedError::SeedSilent { address, cause }),
    };
    // The seed has read its clock at some moment during the call.
    let nearest_ms = gossip.unix_ms.max(own.unix_ms).min(discovery.env.machine.wall_clock.unix_ms());
    let ahead_ms = gossip.unix_ms.wrapping_sub(nearest_ms).cast_signed();
    match gossip.empty {
        None => Err(HostedError::InCluster { cluster: gossip.cluster_id.into(), address }),
        Some(empty) if empty.process == discovery.process => Ok(Seed::Founder),
        Some(empty) if empty.seeds != own.seeds => {
            Err(HostedError::OtherSeeds { address, theirs: empty.seeds.join(","), own: own.seeds.join(",") })
        }
        Some(Empty { caller: Some(caller), .. }) => Err(seeds::called(address, caller)),
        // At first the founder is the only voter, so no quorum corrects its clock (C13).
        Some(_) if ahead_ms.unsigned_abs() > MAX_OFFSET_MS => {
            Err(HostedError::OtherClock { address, ahead_ms, founder: discovery.env.address.clone() })
        }
        Some(empty) if empty.is_founding => Err(HostedError::Founding { address }),
        Some(empty) => {
            Ok(Seed::Other { address, kind: ClusterKind::from_name(&empty.kind).unwrap_or(ClusterKind::Open) })
        }
    }
}

/// The first seed that asks for a kind decides an open cluster (T21), so the seeds must agree with each other too.
fn check_kinds<'a>(seeds: impl Iterator<Item = (&'a String, ClusterKind)>) -> Result<(), HostedError> {
    let mut decided = seeds.filter(|(_, kind)| *kind != ClusterKind::Open);
    let Some((address, kind)) = decided.next() else { return Ok(()) };
    decided.find(|(_, other)| *other != kind).map_or(Ok(()), |(other_address, other)| {
        Err(HostedError::OtherKinds { address: address.clone(), kind, other_address: other_address.clone(), other })
    })
}
