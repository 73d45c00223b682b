//! Taking a snapshot, on a member that is too far behind for the log (D10).
//!
//! Raft decides whether it wants the snapshot. If it does, this machine ends, because the snapshot will replace its log
//! and its state. Later the driver creates a new machine from the contents of the engines, with a new generation. Until
//! then the peer sends no answer, so it makes no promise that neither log nor state could keep.

use std::sync::Arc;

use engine::{ApplyState, HardState, meta};
use raft::eraftpb::Snapshot;
use slog::info;
use types::{LogIndex, Peer, RangeChanges, RegionDescriptor, Term};

use crate::contract::{ApplySnapshot, DeclineSnapshot, Effect, SnapshotEffect};
use crate::core::{Core, MAX_NUMBER, conf_state, from_raft_hard_state};

/// The descriptor in a snapshot, if this peer may take the snapshot.
pub(crate) fn descriptor_of(core: &Core, snapshot: &Snapshot) -> Option<RegionDescriptor> {
    let metadata = snapshot.get_metadata();
    let descriptor = meta::decode_descriptor(&snapshot.data).ok()?;
    let own = descriptor.peer(core.peer().id)?;
    let epoch = descriptor.epoch;
    let ours = core.descriptor().epoch;
    // Raft would panic at an impossible configuration.
    let sound = descriptor.has_sound_members() && descriptor.range.fits_a_region();
    let fits = sound
        && (!core.is_initialized() || descriptor.is_system() == core.descriptor().is_system())
        && descriptor.id == core.region()
        && epoch.conf_ver < MAX_NUMBER
        && epoch.version < MAX_NUMBER
        && own.store_id == core.peer().store_id
        && epoch.conf_ver >= ours.conf_ver
        && epoch.version >= ours.version
        && raft_proto::conf_state_eq(metadata.get_conf_state(), &conf_state(&descriptor));
    fits.then_some(descriptor)
}

/// The driver's task, if raft has taken the snapshot from the message that it has just seen.
pub(crate) fn accepted(
    core: &Core,
    from: Peer,
    snapshot: &Snapshot,
    range_changes: RangeChanges,
) -> Option<Box<ApplySnapshot>> {
    core.node().snap()?;
    let metadata = snapshot.get_metadata();
    let index = LogIndex(metadata.index);
    let term = Term(metadata.term);
    let descriptor = descriptor_of(core, snapshot).expect("it was checked before raft saw it");
    info!(core.logger(), "snapshot is to be applied"; "from_peer" => from.id.0, "index" => index.0, "term" => term.0);
    let hard_state = from_raft_hard_state(&core.raft().hard_state());
    Some(Box::new(ApplySnapshot {
        peer: core.peer(),
        generation: core.generation(),
        from,
        old: Arc::clone(core.descriptor()),
        descriptor,
        apply_state: ApplyState { applied: index, applied_term: term, truncated: index, truncated_term: term },
        hard_state: HardState { commit: hard_state.commit.max(index), ..hard_state },
        range_changes,
    }))
}

/// Declines a snapshot. The store deletes the received data.
pub(crate) fn decline(core: &Core, from: Peer, snapshot: &Snapshot, effects: &mut Vec<Effect>) {
    let index = LogIndex(snapshot.get_metadata().index);
    info!(core.logger(), "snapshot is not wanted"; "from_peer" => from.id.0, "index" => index.0);
    effects.push(Effect::Snapshot(SnapshotEffect::Decline(DeclineSnapshot { region: core.region(), from, index })));
}
