//! How a joint configuration ends.
//!
//! The leader ends it automatically, and so does every later leader that finds one. There is one exception: a placement
//! driver that orders each step separately ([`joint_ticks`](crate::RegionConfig::joint_ticks)). Such a driver transfers
//! the leadership to a new member during the joint configuration, and then orders its end. The leader waits so many
//! ticks for the driver's order. The members may have different settings: a leader that does not wait ends the
//! configuration early, which does no harm.

use types::{MemberChange, MemberChangeKind};

use crate::effect::Effect;
use crate::machine::{Region, RegionError};
use crate::plan::{Step, next_step};
use crate::transfer::AfterTransfer;

impl Region {
    /// Whether these changes are done once the region is in a joint configuration: what follows will be ordered.
    pub(crate) fn ends_in_joint(&self, wanted: &[MemberChange]) -> bool {
        let removes = wanted.iter().any(|change| change.kind == MemberChangeKind::Remove);
        if self.config.joint_ticks == 0 || removes || self.descriptor.is_joint() {
            return false;
        }
        matches!(next_step(&self.descriptor, wanted, |_| true), Step::Change(changes) if changes.len() > 1)
    }

    /// Ends the joint configuration in which the region is, unless an order to do so is waited for.
    pub(crate) fn drive_joint(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = self.leader() else { return Ok(()) };
        match &leader.plan {
            Some(plan) if plan.ends_in_joint => {
                self.end_plan(Ok((*self.descriptor).clone()), effects);
                Ok(())
            }
            None if leader.joint_ticks < self.config.joint_ticks => Ok(()),
            _ => self.leave_joint(effects),
        }
    }

    /// One tick of a leader passed.
    pub(crate) fn tick_joint(&mut self) {
        let is_joint = self.descriptor.is_joint();
        if let Some(leader) = self.leader_mut() {
            leader.joint_ticks = if is_joint { leader.joint_ticks.saturating_add(1) } else { 0 };
        }
    }

    /// A leader that will not vote behind the joint configuration hands the leadership over first: nothing that it proposed
    /// afterwards could be committed.
    fn leave_joint(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if self.peer.role.votes_afterwards() {
            return self.propose_members(&[], effects).map(drop);
        }
        match self.best_successor(|peer| peer.role.votes_afterwards()) {
            Some(successor) if self.transfer.is_none() => {
                self.begin_transfer(successor, AfterTransfer::Nothing, effects)
            }
            _ => Ok(()),
        }
    }
}
