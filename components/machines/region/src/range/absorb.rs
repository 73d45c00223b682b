//! Absorbing a neighbour: the target's side of a merge (D13).
//!
//! The neighbour's data are already on this store. They are complete when the neighbour's peer on this store has
//! applied its log up to the freeze. So this peer does not give the entry that absorbs the neighbour to apply before
//! the neighbour's peer has done that and has ended. Until then this region's log waits, on this store only. By then
//! all earlier entries are applied, so the peer also knows whether the entry will take effect.

use std::sync::Arc;

use engine::Entry;
use slog::info;
use types::limits::INITIAL_LOG_INDEX;
use types::{CommandKind, FrozenRegion, Gap, LogIndex, RangeChanges, RegionId};

use super::Range;
use crate::contract::{AbsorbRequest, Absorbed, Drain, Evidence};
use crate::core::{Core, MAX_NUMBER, absorbed_by};

/// Whether a frozen neighbour, as a message describes it, may go into the log.
pub(crate) fn is_sound_source(core: &Core, FrozenRegion { descriptor, freeze, last_term }: &FrozenRegion) -> bool {
    descriptor.has_sound_members()
        && ![RegionId(0), core.region()].contains(&descriptor.id)
        && descriptor.epoch.version < MAX_NUMBER
        && freeze.0 > INITIAL_LOG_INDEX
        && last_term.0 > 0
}

impl Range {
    /// What this peer knows against a merge. The evidence is only for a peer of the neighbour that lives on this store:
    /// a merge that this peer had applied, or had found in the list of a snapshot, would have ended that peer.
    pub(crate) fn evidence_against(
        &self,
        core: &Core,
        AbsorbRequest { source, freeze, .. }: &AbsorbRequest,
    ) -> Option<Evidence> {
        let ours = core.descriptor().epoch;
        let theirs = freeze.target_epoch;
        // The request comes to another region than its target if the target has ended in that region.
        let is_target = freeze.target == core.region();
        let is_past =
            !is_target || ours != theirs && ours.conf_ver >= theirs.conf_ver && ours.version >= theirs.version;
        // An uninitialized peer has an empty list, and has applied nothing.
        if !is_past || !core.is_initialized() || self.changes.names(source.id) {
            return None;
        }
        // The merge would have made the next version after this one.
        let before = theirs.version.max(source.epoch.version);
        let gap = if is_target { self.gap.own } else { self.gap.all };
        // Only the store knows whether the target's peer has gone.
        if gap <= before { Some(Evidence::Proof) } else { is_target.then_some(Evidence::Local) }
    }

    /// The peer that must end before the next entry to apply may go; `None` if that entry will take no effect.
    pub(crate) fn drain_before(&self, core: &Core, entry: &Entry) -> Option<Drain> {
        let (epoch, source) = absorbed_by(entry)?;
        let fits = core.descriptor().epoch.admits(CommandKind::Absorb, epoch);
        if !fits || self.is_frozen() {
            return None;
        }
        let merged = core.descriptor().absorb(&source.descriptor).ok()?;
        Some(Drain { region: core.region(), ended: source.ended(&merged), merged: Arc::new(merged) })
    }

    /// A merge was applied: the region has the neighbour's keys from now on.
    pub(crate) fn adopt_absorbed(
        &mut self,
        core: &mut Core,
        index: LogIndex,
        absorbed: &Absorbed,
        gap: Gap,
        changes: RangeChanges,
    ) {
        let region = &absorbed.descriptor;
        let source = absorbed.ended.region;
        info!(
            core.logger(), "a neighbour has ended in this region";
            "index" => index.0, "source_id" => source.0, "range" => %region.range, "version" => region.epoch.version,
        );
        core.adopt_descriptor(Arc::clone(region));
        (self.gap, self.changes) = (gap, changes);
        self.siblings.retain(|sibling| sibling.id != source);
    }
}
