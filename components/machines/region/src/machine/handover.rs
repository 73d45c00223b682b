//! The steps of a handover (T27). `range/handover.rs` has its state.
//!
//! Each change that ends the tenure passes its checks, calls `begin_handover`, and goes on unless the layer writes. A
//! caller's request then waits, and passes all its checks again afterwards. The leader tries its other changes again by
//! itself.

use super::Region;
use crate::contract::{Effect, RegionError, Request, Tenure};
use crate::range::Handover;

impl Region {
    /// Plans the end of the tenure, if the peer has a tenure.
    pub(super) fn begin_handover(&mut self, effects: &mut Vec<Effect>) {
        let Some(leader) = &mut self.leader else { return };
        let Some(tenure) = self.range.tenure() else { return };
        match &mut leader.handover {
            Some(handover) if handover.is_of(&tenure) || handover.is_writing() => handover.prolong(),
            other => *other = Some(Handover::begin(tenure, effects)),
        }
    }

    /// Whether a change that ends the tenure must wait.
    pub(super) fn awaits_handover(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.awaits_handover())
    }

    /// Lets a request wait for the handover.
    pub(super) fn postpone(&mut self, request: Request, effects: &mut Vec<Effect>) {
        self.handover().expect("only a handover postpones a request").postpone(request, effects);
    }

    /// The layer has written its memory, or has failed to.
    pub(super) fn on_handed_over(&mut self, tenure: &Tenure, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let is_awaited = self.handover().is_some_and(|handover| handover.is_of(tenure));
        if is_awaited { self.finish_handover(effects) } else { Ok(()) }
    }

    /// One tick passed.
    pub(super) fn tick_handover(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let handover = self.leader.as_mut().and_then(|leader| leader.handover.as_mut());
        let is_late = handover.is_some_and(|handover| handover.tick_writing(&self.core));
        if is_late { self.finish_handover(effects) } else { Ok(()) }
    }

    /// Ticks passed. Gives the layer its memory back some time after the change has failed.
    pub(super) fn age_handover(&mut self, ticks: u32) {
        let Some(leader) = &mut self.leader else { return };
        let Some(mut handover) = leader.handover.take() else { return };
        // After a failed transfer the leader begins a new term (P7).
        let is_transferring =
            self.election.is_transferring() || leader.pre_transfer.is_some() || leader.lease.is_forfeited();
        leader.handover = if is_transferring || leader.range.is_busy() {
            handover.prolong();
            Some(handover)
        } else {
            handover.pass_idle(&self.core, ticks)
        };
    }

    fn finish_handover(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if let Some(pre_transfer) = self.leader.as_ref().and_then(|leader| leader.pre_transfer.as_ref()) {
            pre_transfer.ask(&mut self.core);
        }
        let postponed = self.handover().and_then(Handover::finish);
        postponed.map_or(Ok(()), |request| self.on_request(request, effects))
    }

    fn handover(&mut self) -> Option<&mut Handover> {
        self.leader.as_mut()?.handover.as_mut()
    }
}
