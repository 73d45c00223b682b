//! Compares the two engines at a restart (D8): which peers continue, from which state, or why the store must not start.
//!
//! Invariants: all of this happens before any peer starts, and a crash at any point leaves a state from which the next
//! restart comes to the same result.

mod finish;
pub mod survey;

use std::collections::{BTreeMap, BTreeSet};

use engine::{ApplyState, Birth, Damage, DamageKind, Durability, Lifecycle, LogBatch, RegionLog, StoreIdent, meta};
use region::Restored;
use slog::Logger;
use types::{End, Generation, LogIndex, PeerId, RegionDescriptor, RegionId, planted};

use self::finish::finish;
use crate::env::Engines;
use crate::error::StoreError;
use crate::lifecycle::restore::{fenced, initialized, refuse, uninitialized};
use crate::lifecycle::{Claim, PeerState, birth_records};

/// What a store starts from.
pub(crate) struct Recovered {
    pub(crate) ident: StoreIdent,
    /// The peers that go on, ordered by region.
    pub(crate) peers: Vec<Restored>,
    /// What is known of each region, those included whose peers do not go on.
    pub(crate) claims: BTreeMap<RegionId, Claim>,
    /// The regions that had a peer here and have ended.
    pub(crate) ends: Vec<End>,
    /// Where the numbers of snapshots go on.
    pub(crate) next_snapshot: u64,
}

/// Reads and checks both engines, and finishes what a crash interrupted.
pub(crate) fn recover(engines: &Engines, logger: &Logger) -> Result<Recovered, StoreError> {
    let ident = read_ident(engines)?;
    if engines.disk.is_banned() {
        return Err(StoreError::Banned { store: ident.store });
    }
    if let Some(Damage { kind: DamageKind::WentBack, cause }) = engines.disk.damage() {
        return Err(StoreError::WentBack { store: ident.store, cause });
    }
    // First: an interrupted snapshot or removal leaves engines that seem to contradict each other (D8).
    let finished = finish(engines, logger)?;
    let mut states: BTreeMap<RegionId, meta::RegionState> =
        meta::read_regions(&*engines.state)?.into_iter().map(|state| (state.descriptor.id, state)).collect();
    let mut claims = BTreeMap::new();
    let mut peers = Vec::new();
    for marker in &finished.fenced {
        states.remove(&marker.region());
        marker.absorbed.iter().for_each(|(region, _)| _ = states.remove(region));
        let claim = Claim::new(PeerState::Fenced, Some(marker.peer), PeerId(marker.peer.0 + 1), marker.clear.clone());
        claims.insert(marker.region(), claim);
        peers.push(fenced(engines, ident, marker, Generation(1))?);
    }
    let known: BTreeSet<RegionId> = engines.log.regions()?.into_iter().map(|log| log.region).collect();
    // Before L is read for the peers: a child that only S knows then continues like any other region (D8).
    adopt(engines, ident, states.values().filter(|state| !known.contains(&state.descriptor.id)))?;
    for log in engines.log.regions()? {
        if claims.contains_key(&log.region) {
            continue;
        }
        let (claim, peer) = match states.remove(&log.region) {
            Some(state) => go_on(engines, ident, &log, state)?,
            None => without_state(ident, &log)?,
        };
        claims.insert(log.region, claim);
        peers.extend(peer);
    }
    check_overlaps(&peers)?;
    let has_claim = |peer: &Restored| claims.get(&peer.descriptor.id).and_then(Claim::peer) == Some(peer.peer.id);
    assert!(peers.iter().all(has_claim), "no peer starts without a claim (D11)");
    let ends = meta::read_ends(&*engines.state)?;
    Ok(Recovered { ident, peers, claims, ends, next_snapshot: finished.next_number })
}

/// A region that both engines know.
fn go_on(
    engines: &Engines,
    ident: StoreIdent,
    log: &RegionLog,
    state: meta::RegionState,
) -> Result<(Claim, Option<Restored>), StoreError> {
    let restored = initialized(engines, ident, log, state)?;
    let peer = restored.peer.id;
    let range = restored.descriptor.range.clone();
    let next_peer = PeerId(peer.0 + 1).max(log.lifecycle.map_or(PeerId(0), |lifecycle| lifecycle.next_peer));
    Ok((Claim::new(PeerState::Live, Some(peer), next_peer, Some(range)), Some(restored)))
}

/// A region that only L knows: gone, an uninitialized peer, or a child that waits for its parent's replay (D8).
fn without_state(ident: StoreIdent, log: &RegionLog) -> Result<(Claim, Option<Restored>), StoreError> {
    let Some(lifecycle) = log.lifecycle else {
        return Err(refuse(log.region, "the log engine has lost its lifecycle record".to_owned()));
    };
    let Lifecycle { peer, next_peer, birth } = lifecycle;
    let Some(peer) = peer else {
        return Ok((Claim::new(PeerState::Absent, None, next_peer, None), None));
    };
    match birth {
        Birth::Split { .. } if planted!("dormant-answers") && log.bounds.is_none() => {
            let claim = Claim::new(PeerState::Uninitialized, Some(peer), next_peer, None);
            Ok((claim, Some(uninitialized(ident, log, peer, birth, Generation(1)))))
        }
        Birth::Split { .. } => Ok((Claim::new(PeerState::Dormant, Some(peer), next_peer, None), None)),
        Birth::Message | Birth::Invited(_) if log.bounds.is_none() => {
            let claim = Claim::new(PeerState::Uninitialized, Some(peer), next_peer, None);
            Ok((claim, Some(uninitialized(ident, log, peer, birth, Generation(1)))))
        }
        _ => Err(refuse(log.region, "it is in the log engine and not in the state engine".to_owned())),
    }
}

/// Writes the records of children whose split is durable in S and unknown to L (D8), and likewise of a new system
/// peer (C2).
///
/// S never forgets what it holds now, so that they are as good as born with it.
fn adopt<'a>(
    engines: &Engines,
    ident: StoreIdent,
    orphans: impl Iterator<Item = &'a meta::RegionState>,
) -> Result<(), StoreError> {
    let mut batch = LogBatch::default();
    for meta::RegionState { descriptor, apply_state } in orphans {
        let region = descriptor.id;
        let peer = descriptor.peer_on(ident.store).filter(|_| *apply_state == ApplyState::BORN);
        let Some(peer) = peer.map(|peer| peer.id) else {
            return Err(refuse(region, "it is in the state engine and not in the log engine".to_owned()));
        };
        batch.ops.extend(birth_records(descriptor, peer));
    }
    if !batch.is_empty() {
        engines.log.write(batch, Durability::Synced)?;
    }
    Ok(())
}

fn read_ident(engines: &Engines) -> Result<StoreIdent, StoreError> {
    let cause = "the data directory holds no store: bootstrap it first".to_owned();
    let ident = engines.log.ident()?.ok_or(StoreError::Ident { cause })?;
    crate::check_state_engine(engines, ident)?;
    Ok(ident)
}

fn check_overlaps(regions: &[Restored]) -> Result<(), StoreError> {
    // Uninitialized peers have no range, and what a fenced peer keeps is in its marker.
    let with_range = regions
        .iter()
        .filter(|region| !region.fenced)
        .map(|region| &region.descriptor)
        .filter(|region| !region.peers.is_empty() && !region.is_system());
    let mut ordered: Vec<&RegionDescriptor> = with_range.collect();
    ordered.sort_by(|left, right| left.range.start.cmp(&right.range.start));
    for pair in ordered.windows(2) {
        if pair[0].range.overlaps(&pair[1].range) {
            let cause = format!("its range {} overlaps {} of region {}", pair[1].range, pair[0].range, pair[0].id);
            return Err(refuse(pair[1].id, cause));
        }
    }
    Ok(())
}

/// Where replaying must arrive before a region serves.
pub(crate) fn replay_targets(peers: &[Restored]) -> BTreeMap<RegionId, LogIndex> {
    // A removed peer applies no further entries, and serves no requests.
    let serves = |peer: &&Restored| peer.descriptor.peer(peer.peer.id).is_some();
    let behind = peers.iter().filter(serves);
    let behind = behind.filter(|peer| peer.apply_state.applied < peer.hard_state.commit);
    behind.map(|region| (region.descriptor.id, region.hard_state.commit)).collect()
}
