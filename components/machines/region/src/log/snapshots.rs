//! The leader's side of snapshots, for members that are too far behind for the log.
//!
//! Raft asks for a snapshot when a member needs entries that are compacted. The driver builds one. Raft gets its
//! metadata and makes a message. The driver sends message and data together, and reports the result. A member gets one
//! snapshot at a time. Raft sends the member nothing else until it knows the result, so every result must be reported.
//!
//! A snapshot is cancelled when it is no longer useful: the leadership or the membership has ended, the member has
//! asked for a newer one, or the log is compacted beyond it. The leader orders no snapshot for a member that cannot be
//! reached. But a snapshot that is already on its way continues: the sender resumes after a broken connection, and
//! reports when it gives up.

use std::collections::BTreeMap;

use engine::meta;
use protobuf::SingularPtrField;
use raft::SnapshotStatus;
use raft::eraftpb::{Snapshot, SnapshotMetadata};
use slog::{debug, info, warn};
use types::{LogIndex, PeerId, RangeChanges};

use super::LeaderLog;
use super::compaction::CatchUp;
use crate::contract::{
    BuildSnapshot, BuiltSnapshot, CancelSnapshot, Effect, RegionMessage, SendSnapshot, SnapshotEffect,
};
use crate::core::{Core, conf_state};
use crate::health::Health;

/// A snapshot on its way to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outgoing {
    /// The driver builds the snapshot. Its index will be at least this one.
    Building { since: LogIndex },
    /// The snapshot is built, and raft has not sent it yet.
    Built { index: LogIndex, range_changes: RangeChanges },
    /// The driver sends the message and the data.
    Sending { index: LogIndex },
}

impl Outgoing {
    /// The snapshot is useful only while the log has all entries after this index.
    pub(super) fn needs_log_from(&self) -> LogIndex {
        match self {
            Self::Building { since } => *since,
            Self::Built { index, .. } | Self::Sending { index } => *index,
        }
    }
}

impl LeaderLog {
    /// Whether a snapshot is on its way to a member.
    pub(crate) fn has_snapshot_for(&self, member: PeerId) -> bool {
        self.snapshots.contains_key(&member)
    }

    /// Asks the driver for the snapshots that raft wants, each with its lowest index. Returns whether it asked for any.
    pub(crate) fn build_snapshots(
        &mut self,
        core: &Core,
        health: &mut Health,
        wanted: BTreeMap<PeerId, LogIndex>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let region = core.region();
        let generation = core.generation();
        let before = self.snapshots.len();
        for (member, at_least) in wanted {
            let Some(to) = core.descriptor().peer(member).copied() else { continue };
            // An old refusal may have made raft look back too far for a moment.
            if !core.waits_for_snapshot(member) || self.has_snapshot_for(member) {
                continue;
            }
            let Some(must_be_tiny) = health.admit_snapshot(core, member) else { continue };
            // From now on the compaction keeps the entries that will follow the snapshot.
            self.snapshots.insert(member, Outgoing::Building { since: core.apply_state().applied });
            info!(core.logger(), "snapshot ordered"; "to_peer" => member.0, "at_least" => at_least.0);
            let build = BuildSnapshot { region, generation, to, at_least, must_be_tiny };
            effects.push(Effect::Snapshot(SnapshotEffect::Build(build)));
        }
        self.snapshots.len() > before
    }

    /// A snapshot was built, or could not be built. Raft asks again if it still needs one.
    pub(crate) fn on_snapshot_built(
        &mut self,
        core: &mut Core,
        to: PeerId,
        built: Option<BuiltSnapshot>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Outgoing::Building { .. }) = self.snapshots.get(&to) else { return };
        let usable = built.filter(|built| {
            let fresh = built.index >= core.apply_state().truncated.max(core.requested_by(to));
            let ours = built.descriptor.id == core.region();
            fresh && ours && built.descriptor.peer(to).is_some() && core.waits_for_snapshot(to)
        });
        let Some(built) = usable else {
            return self.cancel_snapshot(core, to, effects);
        };
        info!(core.logger(), "snapshot built"; "to_peer" => to.0, "index" => built.index.0);
        // Before `send_append`, in which raft asks its storage for the snapshot.
        core.storage_mut().offer_snapshot(to, raft_snapshot(&built));
        let BuiltSnapshot { index, range_changes, .. } = built;
        self.snapshots.insert(to, Outgoing::Built { index, range_changes });
        core.raft_mut().send_append(to.0);
    }

    /// The driver's task for raft's snapshot message; `None` if the snapshot was cancelled while the message waited for
    /// the log.
    pub(crate) fn send_snapshot(&mut self, core: &mut Core, mut message: RegionMessage) -> Option<SendSnapshot> {
        let to = message.to.id;
        let outgoing = self.snapshots.get_mut(&to)?;
        let Outgoing::Built { index, range_changes } = outgoing else { return None };
        let index = *index;
        message.range_changes = std::mem::take(range_changes);
        *outgoing = Outgoing::Sending { index };
        core.storage_mut().withdraw_snapshot(to);
        Some(SendSnapshot { generation: core.generation(), message, index })
    }

    /// A snapshot with its data reached its receiver, or did not.
    pub(crate) fn on_snapshot_sent(&mut self, core: &mut Core, to: PeerId, delivered: bool) {
        let Some(&Outgoing::Sending { index }) = self.snapshots.get(&to) else { return };
        info!(core.logger(), "snapshot sent"; "to_peer" => to.0, "index" => index.0, "delivered" => delivered);
        self.snapshots.remove(&to);
        if delivered {
            // In the same step, so that no compaction finds the member without a claim on the log.
            self.catching_up.insert(to, CatchUp::default());
        }
        let status = if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        core.node_mut().report_snapshot(to.0, status);
    }

    /// A member cannot be reached, so nothing needs to be built for it now.
    pub(crate) fn on_unreachable(&mut self, core: &mut Core, to: PeerId, effects: &mut Vec<Effect>) {
        if !matches!(self.snapshots.get(&to), Some(Outgoing::Sending { .. })) {
            self.cancel_snapshot(core, to, effects);
        }
    }

    /// Cancels a snapshot. Raft asks for another if the member still needs one.
    fn cancel_snapshot(&mut self, core: &mut Core, to: PeerId, effects: &mut Vec<Effect>) {
        let Some(outgoing) = self.snapshots.remove(&to) else { return };
        warn!(core.logger(), "snapshot cancelled"; "to_peer" => to.0, "state" => ?outgoing);
        core.storage_mut().withdraw_snapshot(to);
        if matches!(outgoing, Outgoing::Sending { .. }) {
            // The driver reports no result for a cancelled snapshot, and raft would wait for one.
            core.node_mut().report_snapshot(to.0, SnapshotStatus::Failure);
        }
        effects.push(Effect::Snapshot(SnapshotEffect::Cancel(CancelSnapshot { region: core.region(), to })));
    }

    /// Cancels the snapshots that would not help: the receiver is no member any more, would need compacted entries, has
    /// asked for a newer snapshot, or has caught up without one.
    pub(crate) fn cancel_useless_snapshots(&mut self, core: &mut Core, effects: &mut Vec<Effect>) {
        let truncated = core.apply_state().truncated;
        let useless = |to: PeerId, outgoing: &Outgoing| {
            let sent = matches!(outgoing, Outgoing::Sending { .. });
            let waits = sent || core.waits_for_snapshot(to);
            let too_old = matches!(outgoing, Outgoing::Built { index, .. } if *index < core.requested_by(to));
            outgoing.needs_log_from() < truncated || !core.is_member(to) || too_old || !waits
        };
        let useless: Vec<PeerId> =
            self.snapshots.iter().filter(|(to, outgoing)| useless(**to, outgoing)).map(|(to, _)| *to).collect();
        for to in useless {
            self.cancel_snapshot(core, to, effects);
        }
    }

    /// The leadership has ended. Cancels all snapshots, because they hold resources of the store.
    pub(crate) fn abandon(self, core: &mut Core, effects: &mut Vec<Effect>) {
        for to in self.snapshots.into_keys() {
            debug!(core.logger(), "snapshot cancelled: this peer leads no more"; "to_peer" => to.0);
            core.storage_mut().withdraw_snapshot(to);
            effects.push(Effect::Snapshot(SnapshotEffect::Cancel(CancelSnapshot { region: core.region(), to })));
        }
    }
}

/// What raft sees of a snapshot. Its data is the region's descriptor, because the receiver must know range and epoch
/// before it takes the files.
fn raft_snapshot(built: &BuiltSnapshot) -> Snapshot {
    let mut metadata = SnapshotMetadata { index: built.index.0, term: built.term.0, ..SnapshotMetadata::default() };
    metadata.set_conf_state(conf_state(&built.descriptor));
    Snapshot {
        data: meta::encode_descriptor(&built.descriptor),
        metadata: SingularPtrField::some(metadata),
        ..Snapshot::default()
    }
}
