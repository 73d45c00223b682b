//! What lost data do to a peer. After a lost quorum it is recovery-fenced (U4), or stranded (U10). It diverges if its
//! leader has another history (H4).
//!
//! Invariants:
//! - A machine is recovery-fenced for its whole life, or never. The driver starts a new machine when that must change.
//! - A stranded peer stays so until a snapshot or a removal ends its machine.
//! - A diverged peer stays so. It takes no snapshot and no order to go, and no merge ends it.

use types::LogIndex;

use crate::contract::{Effect, Input, RangeEffect, RangeInput};
use crate::core::Core;

/// A peer whose log has grown in this machine's life has had a leader that agreed with it. It believes the opposite
/// only after so many messages: one message may come from damaged memory, but a leader repeats itself.
const CONVINCING_MESSAGES: u8 = 8;

/// A peer's part in a recovery.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Whether the peer is recovery-fenced or diverged. Each step asks.
    is_silent: bool,
    is_diverged: bool,
    /// The end of the log at the last contradiction, and how many more contradictions are needed while it stays there.
    doubt: (LogIndex, u8),
    is_recovery_fenced: bool,
    /// Ticks for which the peer has been stranded.
    stranded_ticks: Option<u32>,
}

impl Recovery {
    /// The state of a machine that starts with this log.
    pub(crate) fn new(last: LogIndex) -> Self {
        Self { doubt: (last, 1), ..Self::default() }
    }

    /// Counts a message that contradicts the log. Returns whether the peer must act on it (H3, H4).
    pub(crate) fn is_convinced(&mut self, last: LogIndex) -> bool {
        let needed = if self.doubt.0 == last { self.doubt.1 } else { CONVINCING_MESSAGES };
        self.doubt = (last, needed.saturating_sub(1));
        needed <= 1
    }

    pub(crate) fn diverge(&mut self) {
        (self.is_diverged, self.is_silent) = (true, true);
    }

    pub(crate) fn is_diverged(&self) -> bool {
        self.is_diverged
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent
    }

    pub(crate) fn recovery_fence(&mut self) {
        (self.is_recovery_fenced, self.is_silent) = (true, true);
    }

    pub(crate) fn is_recovery_fenced(&self) -> bool {
        self.is_recovery_fenced
    }

    /// Whether the peer takes an input. A silent peer only applies its log. Unless it has diverged, it lets a target on
    /// its store absorb it.
    pub(crate) fn admits(&self, input: &Input) -> bool {
        use RangeInput::{Drained, Quarantine, SourceGone, Yield};
        !self.is_silent
            || match input {
                Input::Completed(..) | Input::Tick | Input::SlowTick | Input::Store(_) | Input::Inspect(_) => true,
                Input::Range(Yield { .. }) => !self.is_diverged,
                Input::Range(input) => matches!(input, Drained { .. } | SourceGone | Quarantine),
                Input::Message(_) | Input::Request(_) | Input::Lease(_) | Input::Members { .. } => false,
            }
    }

    /// Drops the effects by which a silent peer would speak.
    #[inline]
    pub(crate) fn silence(&self, effects: &mut Vec<Effect>) {
        if self.is_silent {
            Self::drop_speech(effects);
        }
    }

    #[cold]
    #[inline(never)]
    fn drop_speech(effects: &mut Vec<Effect>) {
        effects.retain(|effect| {
            !matches!(effect, Effect::Send(_) | Effect::Lease(_) | Effect::Range(RangeEffect::AskToAbsorb(_)))
        });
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
