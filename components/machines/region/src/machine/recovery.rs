//! The steps of a recovery after a lost quorum.

use slog::warn;

use super::Region;
use crate::contract::{Effect, Finding, RegionError};

impl Region {
    /// Cuts a machine off before its first input (U4).
    pub fn begin_recovery_fenced(&mut self) {
        self.recovery.recovery_fence();
        self.range.end_guard();
    }

    /// Whether the machine has [begun recovery-fenced](Self::begin_recovery_fenced).
    pub fn is_recovery_fenced(&self) -> bool {
        self.recovery.is_recovery_fenced()
    }

    /// Commits the next change of range if the peer's log proves it, and says how the peer stands (U2, U5). The driver
    /// must end the round afterwards.
    ///
    /// # Errors
    /// As [`step`](Self::step).
    pub fn examine(&mut self) -> Result<Finding, RegionError> {
        let applies = !self.core.is_removed() && !self.recovery.is_stranded();
        let has_change = applies && self.core.prove_next_change()?;
        if has_change || self.members.end_reason().is_some() || self.is_recovery_fenced() && self.is_behind_its_log() {
            return Ok(Finding::Unsettled);
        }
        Ok(match &self.leader {
            Some(leader) if !leader.range.is_busy() && !self.range.is_frozen() => Finding::Leads,
            // An uninitialized peer never campaigns, so it may remember a lost leader for ever (U9).
            None if self.core.leader_id().is_none() || !self.core.is_initialized() => Finding::Leaderless,
            _ => Finding::Settled,
        })
    }

    /// The peer can never apply the entry that it holds back (U10).
    pub(super) fn on_source_gone(&mut self, effects: &mut Vec<Effect>) {
        if self.log.is_at_held(&self.core) && !self.recovery.is_stranded() {
            warn!(self.core.logger(), "a recovery has ended the source of a merge here: this peer needs a snapshot");
            self.recovery.strand();
            self.range.end_guard();
            self.step_down(|_| true, effects);
        }
    }
}
