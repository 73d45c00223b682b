//! What a recovery after a lost quorum does to a peer: the peer is recovery-fenced (U4), or stranded (U10).
//!
//! Invariants:
//! - A machine is recovery-fenced for its whole life, or never. The driver starts a new machine when that must change.
//! - A stranded peer stays so until a snapshot or a removal ends its machine.

use crate::contract::{Effect, Input, RangeEffect, RangeInput};
use crate::core::Core;

/// A peer's part in a recovery.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    is_recovery_fenced: bool,
    /// Ticks for which the peer has been stranded.
    stranded_ticks: Option<u32>,
}

impl Recovery {
    pub(crate) fn recovery_fence(&mut self) {
        self.is_recovery_fenced = true;
    }

    pub(crate) fn is_recovery_fenced(&self) -> bool {
        self.is_recovery_fenced
    }

    /// Whether the peer takes an input. A recovery-fenced peer only applies its log, and lets a target on its store
    /// absorb it.
    pub(crate) fn admits(&self, input: &Input) -> bool {
        use RangeInput::{Drained, Quarantine, SourceGone, Yield};
        !self.is_recovery_fenced
            || match input {
                Input::Completed(..) | Input::Tick | Input::SlowTick | Input::Store(_) | Input::Inspect(_) => true,
                Input::Range(input) => matches!(input, Yield { .. } | Drained { .. } | SourceGone | Quarantine),
                Input::Message(_) | Input::Request(_) | Input::Lease(_) | Input::Members { .. } => false,
            }
    }

    /// Drops the effects by which a recovery-fenced peer would speak.
    pub(crate) fn silence(&self, effects: &mut Vec<Effect>) {
        if self.is_recovery_fenced {
            effects.retain(|effect| {
                !matches!(effect, Effect::Send(_) | Effect::Lease(_) | Effect::Range(RangeEffect::AskToAbsorb(_)))
            });
        }
    }

    pub(crate) fn strand(&mut self) {
        self.stranded_ticks.get_or_insert(0);
    }

    pub(crate) fn is_stranded(&self) -> bool {
        self.stranded_ticks.is_some()
    }

    /// One tick passed. A stranded peer asks for a snapshot of its whole log. Raft acknowledges nothing meanwhile, and
    /// the leader may need an acknowledgement to get so far. So the peer takes turns, until its log is committed in the
    /// leader's term.
    pub(crate) fn tick(&mut self, core: &mut Core) {
        let Some(ticks) = &mut self.stranded_ticks else { return };
        *ticks = ticks.wrapping_add(1);
        if !ticks.is_multiple_of(core.config().election_ticks) {
            return;
        }
        let raft = core.raft_mut();
        if raft.pending_request_snapshot == raft::INVALID_INDEX {
            // Raft refuses without a leader, and without an entry of the leader's term.
            let _ = raft.request_snapshot();
        } else if raft.raft_log.committed < raft.raft_log.last_index() || raft.raft_log.last_term() < raft.term {
            raft.pending_request_snapshot = raft::INVALID_INDEX;
        }
    }
}
