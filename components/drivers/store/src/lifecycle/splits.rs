//! Children of a split (D7, D11).
//!
//! Apply has written the child's records in S, in one batch with its parent's. Now the child's peer starts. The round
//! in which the parent's machine learns of the split writes one batch to L. This batch also holds the child's lifecycle
//! record, the child's first hard state and the parent's commit floor. So all three are durable before the child can
//! write anything, without an fsync of their own.

use std::sync::Arc;

use apply::arbiter::{self, Arbiter};
use engine::{Birth, Child, HardState, LogOp};
use region::{RangeInput, Split};
use slog::info;
use types::{LogIndex, PeerId, RegionDescriptor, RegionId, planted};

use super::claims::How;
use super::{Lifecycle, Task, restore};
use crate::error::StoreError;
use crate::peer::{RaftMessage, TakeOver};

/// An applied split whose children are about to start.
#[derive(Debug)]
pub(crate) struct PendingSplit {
    parent: RegionId,
    parent_peer: PeerId,
    index: LogIndex,
    derived: Arc<RegionDescriptor>,
    /// Of the parent's claim.
    revision: u32,
    children: Vec<Child>,
    campaign: bool,
}

impl PendingSplit {
    pub(super) fn new(split: Split, lifecycle: &Lifecycle) -> Self {
        let Split { region, peer, index, derived, children, campaign } = split;
        let revision = lifecycle.claims.revision(region);
        Self { parent: region, parent_peer: peer, index, derived, revision, children, campaign }
    }

    fn record(&self, child: &Child) -> engine::Lifecycle {
        let birth = Birth::Split { parent: self.parent, parent_peer: self.parent_peer, index: self.index };
        engine::Lifecycle { peer: Some(child.peer.id), next_peer: PeerId(child.peer.id.0 + 1), birth }
    }

    /// The records that must be durable in L before any child starts (D7).
    pub(crate) fn log_ops(&self, lifecycle: &Lifecycle) -> Vec<LogOp> {
        // Only a child that has not started keeps a removal or a snapshot from writing the parent's records meanwhile
        // (D11).
        if !self.children.iter().any(|child| child.created) {
            return Vec::new();
        }
        // In the same batch as the children's records. If S loses the split in a crash, the restart knows by the floor
        // that the split is committed, and the parent's replay creates the children again (D8).
        let mut ops = vec![LogOp::RaiseCommitFloor { region: self.parent, floor: self.index }];
        if planted!("floor-not-raised") {
            ops.clear();
        }
        for child in self.children.iter().filter(|child| child.created) {
            let region = child.descriptor.id;
            if lifecycle.claims.making(region) == Some(How::Anew) {
                let peer = child.peer.id;
                let hard_state = HardState::BORN;
                if !planted!("child-record-late") {
                    ops.push(LogOp::PutLifecycle { region, lifecycle: self.record(child) });
                }
                ops.push(LogOp::Append { region, peer, entries: Vec::new(), hard_state });
            }
        }
        ops
    }

    /// Starts the children and updates the table of regions. L has the children's records by now.
    pub(crate) fn start_children(self, lifecycle: &Lifecycle) -> Result<(), StoreError> {
        // First, because the lifecycle's thread clears keys by the claims. If the parent kept its old range, a later
        // removal of the parent would delete the children's data, and the range of a child without a place here would
        // never be cleared (D11).
        lifecycle.claims.shrinks(self.parent, self.revision, self.derived.range.clone());
        let mut born = Vec::new();
        for child in &self.children {
            let (region, range) = (child.descriptor.id, child.descriptor.range.clone());
            if !child.created {
                lifecycle.push(Task::Clear(range));
                continue;
            }
            info!(lifecycle.env.logger, "peer made by a split";
                "region_id" => region.0, "peer_id" => child.peer.id.0, "parent_id" => self.parent.0, "range" => %range);
            match lifecycle.claims.making(region) {
                Some(How::TakingOver) => {
                    let take_over = TakeOver { lifecycle: self.record(child), campaign: self.campaign };
                    lifecycle.router.force_send(region, RaftMessage::TakeOver(take_over));
                }
                Some(How::Anew | How::Awaking) => {
                    let generation = lifecycle.claims.next_generation(region);
                    let restored = restore::from_engines(&lifecycle.env, region, generation)?;
                    lifecycle.claims.lives(region, child.peer.id, range);
                    born.push(lifecycle.new_peer(restored, None)?);
                }
                None => {}
            }
        }
        let views = born.iter().filter_map(|peer| peer.view.clone());
        // Parent and children in one step: requests never find a key in two regions or in none.
        lifecycle.regions.split(&self.derived, views);
        for peer in born {
            let region = peer.region.descriptor().id;
            // After the table has the region: the peer's first change of role updates the table's entry.
            lifecycle.start(peer);
            lifecycle.deliver_early_votes(region);
            if self.campaign {
                lifecycle.tell(region, RangeInput::Campaign);
            }
        }
        Ok(())
    }
}

/// Apply asks the claims before it creates the child of a split (D11).
impl Arbiter for Lifecycle {
    fn claim(&self, birth: arbiter::Birth<'_>) -> bool {
        // No recovery fence refuses a child, because the keys of a refused child are cleared (U4).
        self.claims.claim(birth)
    }
}
