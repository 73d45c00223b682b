//! Splitting the region.

use std::sync::Arc;

use engine::Child;
use prost::Message as _;
use slog::info;
use types::limits::{MAX_KEY_BYTES, MAX_SPLIT_REGIONS};
use types::{LogIndex, RangeChanges, RegionDescriptor, RequestError, SplitPlan, planted};

use super::Range;
use crate::contract::Split;
use crate::core::{Core, MAX_NUMBER};

/// Checks that apply would accept a split.
pub(crate) fn check_split(core: &Core, plan: &SplitPlan) -> Result<(), RequestError> {
    if core.descriptor().is_joint() {
        return Err(RequestError::ServerIsBusy { reason: "the region is between two configurations" });
    }
    let regions = &plan.regions;
    let invalid = |reason: String| Err(RequestError::Invalid { reason });
    if regions.len() > MAX_SPLIT_REGIONS {
        return invalid(format!("{} new regions are more than {MAX_SPLIT_REGIONS}: split in steps", regions.len()));
    }
    let ids = regions.iter().flat_map(|new| new.peers.iter().map(|peer| peer.0).chain([new.id.0]));
    if let Some(id) = ids.into_iter().find(|id| *id == 0 || *id >= MAX_NUMBER) {
        return invalid(format!("{id} is no id of a region or a peer"));
    }
    if let Some(long) = regions.iter().map(|new| new.key.len()).find(|length| *length > MAX_KEY_BYTES) {
        return invalid(format!("a split key of {long} bytes is longer than the limit of {MAX_KEY_BYTES}"));
    }
    let size = proto::log::Split::from(plan.clone()).encoded_len() as u64;
    let limit = core.config().max_upkeep_entry_bytes();
    if size > limit {
        return Err(RequestError::EntryTooLarge { region: core.region(), size, limit });
    }
    core.descriptor().split(plan).map(|_| ())
}

impl Range {
    /// A split was applied: this region is smaller from now on. Returns the driver's task.
    pub(crate) fn adopt_split(
        &mut self,
        core: &mut Core,
        index: LogIndex,
        derived: Arc<RegionDescriptor>,
        children: Vec<Child>,
        changes: RangeChanges,
    ) -> Split {
        info!(
            core.logger(), "region split";
            "index" => index.0, "range" => %derived.range, "version" => derived.epoch.version,
            "children" => ?children.iter().map(|child| child.descriptor.id).collect::<Vec<_>>(),
        );
        if planted!("split-serves-parent") {
            self.guard.split(index);
        }
        core.adopt_descriptor(Arc::clone(&derived));
        self.changes = changes;
        self.siblings = children.iter().map(|child| child.descriptor.clone()).collect();
        Split { region: core.region(), peer: core.peer().id, index, derived, children, campaign: core.leads() }
    }

    /// The region and the siblings of its last split, in the order of their keys.
    pub(crate) fn regions_after_split(&self, core: &Core) -> Vec<RegionDescriptor> {
        let mut regions = self.siblings.clone();
        regions.push((**core.descriptor()).clone());
        regions.sort_by(|left, right| left.range.start.cmp(&right.range.start));
        regions
    }
}
