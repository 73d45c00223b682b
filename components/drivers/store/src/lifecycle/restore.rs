//! Reads the state of one peer from both engines, and checks that the two fit each other (D8). Every machine starts
//! from this state: at a restart, after a split, and after a rest.

use engine::{ApplyState, Birth, HardState, Lifecycle, RegionLog, SnapshotMarker, StoreIdent, meta};
use region::Restored;
use types::{Generation, LogIndex, Peer, PeerId, RegionDescriptor, RegionId, planted};

use crate::env::{Engines, Env};
use crate::error::StoreError;

/// A peer whose snapshot was damaged behind its marker: silent until another one comes (D10).
pub(crate) fn fenced(
    engines: &Engines,
    ident: StoreIdent,
    marker: &SnapshotMarker,
    generation: Generation,
) -> Result<Restored, StoreError> {
    let region = marker.region();
    let state = engines.log.region(region)?.and_then(|log| log.state).filter(|state| state.peer == marker.peer);
    let Some(state) = state else {
        return Err(refuse(region, "a snapshot was being applied to it, and its log is not there".to_owned()));
    };
    Ok(Restored::fenced(marker, Peer::voter(marker.peer, ident.store), state.hard_state, generation))
}

/// A peer that a message has created, and that has no range yet.
pub(crate) fn uninitialized(
    ident: StoreIdent,
    log: &RegionLog,
    peer: PeerId,
    birth: Birth,
    generation: Generation,
) -> Restored {
    let hard_state = log.state.map(|state| state.hard_state).unwrap_or_default();
    let invitation = match birth {
        Birth::Invited(invitation) => Some(invitation),
        _ => None,
    };
    let peer = Peer::voter(peer, ident.store);
    Restored::uninitialized(log.region, peer, hard_state, invitation, generation, true)
}

/// What a region's next `RawNode` starts from while its store runs: what both engines hold now.
pub(super) fn from_engines(env: &Env, region: RegionId, generation: Generation) -> Result<Restored, StoreError> {
    let Env { engines, ident, .. } = env;
    if let Some(marker) = engines.log.markers()?.iter().find(|marker| marker.region() == region) {
        return fenced(engines, *ident, marker, generation);
    }
    let log = engines.log.region(region)?;
    let log = log.ok_or_else(|| refuse(region, "it is gone from the log engine".to_owned()))?;
    match meta::read_region(&*engines.state, region)? {
        Some(state) => Ok(Restored { generation, ..initialized(engines, *ident, &log, state)? }),
        None => match log.lifecycle {
            Some(Lifecycle { peer: Some(peer), birth, .. }) if log.bounds.is_none() => {
                Ok(uninitialized(*ident, &log, peer, birth, generation))
            }
            _ => Err(refuse(region, "it is gone from the state engine".to_owned())),
        },
    }
}

/// The error for engines that contradict each other.
pub(crate) fn refuse(region: RegionId, cause: String) -> StoreError {
    StoreError::Restore { region, cause }
}

/// A peer that both engines know.
pub(crate) fn initialized(
    engines: &Engines,
    ident: StoreIdent,
    log: &RegionLog,
    state: meta::RegionState,
) -> Result<Restored, StoreError> {
    let meta::RegionState { descriptor, apply_state } = state;
    let region = descriptor.id;
    let peer = check_peer(ident, log, &descriptor)?;
    let newborn = apply_state == ApplyState::BORN && log.bounds.is_none();
    let hard_state = log.state.map(|state| state.hard_state).unwrap_or_default();
    // A message may have made it before its split did, and have asked nothing of it that has a term (D11).
    let hard_state = if newborn && hard_state.term < HardState::BORN.term { HardState::BORN } else { hard_state };
    let last_index = log.bounds.map_or(apply_state.truncated, |(_, last)| last);
    let applied = apply_state.applied;
    planted!("commit-not-raised", applied = LogIndex(0));
    let hard_state = HardState { commit: hard_state.commit.max(log.commit_floor).max(applied), ..hard_state };

    let ensure = |holds: bool, cause: String| if holds { Ok(()) } else { Err(refuse(region, cause)) };
    // Raft skips missing entries without an error, so the store must check that none is missing (D8).
    if let Some((first, _)) = log.bounds {
        let needed = apply_state.truncated.next();
        ensure(first <= needed, format!("its log begins at {first}, entry {needed} is missing"))?;
    }
    ensure(
        apply_state.truncated <= apply_state.applied,
        format!("its log is compacted to {}, applied only to {}", apply_state.truncated, apply_state.applied),
    )?;
    ensure(
        apply_state.applied <= last_index,
        format!("it has applied {}, but its log ends at {last_index}", apply_state.applied),
    )?;
    ensure(
        hard_state.commit <= last_index,
        format!("entries up to {} are committed, but its log ends at {last_index}", hard_state.commit),
    )?;
    check_applied_term(engines, peer, region, &apply_state)?;
    ensure(
        apply_state.applied_term <= hard_state.term,
        format!("it has applied term {}, but knows only term {}", apply_state.applied_term, hard_state.term),
    )?;
    let log_bytes = engines.log.approximate_bytes(region, apply_state.truncated.next(), last_index.next())?;
    // A peer that knows a later term may have known its leader, and must not help to unseat it.
    let unheard = hard_state.vote.0 == 0 && hard_state.term <= HardState::BORN.term;
    let fresh = newborn && unheard;
    planted!("restarted-voter-votes", fresh = true);
    let range_changes = meta::read_range_changes(&*engines.state, region)?;
    Ok(Restored {
        invitation: None,
        descriptor,
        peer,
        apply_state,
        hard_state,
        last_index,
        log_bytes,
        generation: Generation(1),
        gap: meta::read_gap(&*engines.state, region, &range_changes)?,
        range_changes,
        freeze: meta::read_freeze(&*engines.state, region)?,
        may_have_voted: !fresh,
        fenced: false,
    })
}

/// L's record, L's state and S's descriptor must speak of the same peer (D7).
fn check_peer(ident: StoreIdent, log: &RegionLog, descriptor: &RegionDescriptor) -> Result<Peer, StoreError> {
    let refuse = |cause: String| Err(refuse(descriptor.id, cause));
    let (Some(Lifecycle { peer: Some(known), .. }), Some(state)) = (log.lifecycle, log.state) else {
        return refuse("the log engine has lost its lifecycle record or its hard state".to_owned());
    };
    // A peer that was removed stays until it is told to go (D9), and is not in its descriptor any more.
    let peer = descriptor.peer_on(ident.store).copied().unwrap_or(Peer::voter(known, ident.store));
    if known != peer.id || state.peer != peer.id {
        return refuse(format!(
            "its descriptor names peer {}, its lifecycle record {known}, its log {}",
            peer.id, state.peer
        ));
    }
    Ok(peer)
}

fn check_applied_term(
    engines: &Engines,
    peer: Peer,
    region: RegionId,
    apply_state: &engine::ApplyState,
) -> Result<(), StoreError> {
    let term = if apply_state.applied == apply_state.truncated {
        Some(apply_state.truncated_term)
    } else {
        engines.log.term(region, peer.id, apply_state.applied)?
    };
    if term == Some(apply_state.applied_term) {
        return Ok(());
    }
    let applied = apply_state.applied;
    let in_log = term.map_or_else(|| "has no such entry".to_owned(), |term| format!("says {term}"));
    let cause = format!("entry {applied} was applied with term {}, its log {in_log}", apply_state.applied_term);
    Err(refuse(region, cause))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::RegionLogState;
    use engine::memory::MemDisk;
    use types::{ClusterId, ClusterKind, InstanceId, StoreId, Term};

    use super::*;

    /// Restores the child of a split that has no entry yet.
    fn child(hard_state: HardState) -> Restored {
        let disk = MemDisk::default();
        let engines = Engines::in_memory(&disk).unwrap();
        let store = StoreId(1);
        let ident = StoreIdent { cluster: ClusterId(7), store, instance: InstanceId(1), kind: ClusterKind::Raw };
        let peer = Peer::voter(PeerId(20), store);
        let descriptor = RegionDescriptor { id: RegionId(2), peers: vec![peer], ..RegionDescriptor::default() };
        let birth = Birth::Split { parent: RegionId(1), parent_peer: PeerId(10), index: LogIndex(9) };
        let log = RegionLog {
            region: descriptor.id,
            lifecycle: Some(Lifecycle { peer: Some(peer.id), next_peer: PeerId(21), birth }),
            state: Some(RegionLogState { peer: peer.id, hard_state }),
            commit_floor: LogIndex(0),
            bounds: None,
        };
        initialized(&engines, ident, &log, meta::RegionState { descriptor, apply_state: ApplyState::BORN }).unwrap()
    }

    /// The leader of that term may hold a lease that counts on the child, although the child has not voted (D8).
    #[test]
    fn a_child_that_knows_a_later_term_waits_before_it_votes() {
        assert!(!child(HardState::BORN).may_have_voted);
        let term = Term(HardState::BORN.term.0 + 1);
        assert!(child(HardState { term, ..HardState::BORN }).may_have_voted);
    }
}
