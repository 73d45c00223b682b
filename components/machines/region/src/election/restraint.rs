//! What a peer must not do after a start (D8), and while its state is missing (D10).
//!
//! A snapshot replaces the peer's log and state. A crash may interrupt the installation, and the restart may then find
//! the snapshot's files damaged. By then the log is deleted and the state is partly cleared. But the peer has
//! acknowledged entries, and the cluster relies on these acknowledgements. If the peer started as an empty one, it
//! could vote for a candidate that lacks committed entries, for instance for a member that was removed while it was
//! away.
//!
//! So the peer is fenced. Raft sees a log that ends at the snapshot's index, and the peer does nothing that relies on
//! its state: it does not vote, campaign, acknowledge entries or leaders, or serve requests. It answers every message
//! of a leader with a request for a snapshot that is at least as new as the lost one. Such a snapshot ends the fence. A
//! leader that does not have the peer as a member ends the peer.
//!
//! The leader builds and sends the snapshot, and does not count the member among the healthy ones when it checks for a
//! quorum.

use engine::ApplyState;
use types::LogIndex;

/// What a peer must not do for a while after a start (D8).
#[derive(Debug)]
pub(super) struct Restraint {
    replay_to: LogIndex,
    silent_ticks: u32,
    fenced: bool,
}

impl Restraint {
    /// The restraint of a peer that starts with this commit index. Its election timeout is the shortest time after
    /// which a leader that it may have promised to obey has lost its lease.
    pub(super) fn new(commit: LogIndex, may_have_voted: bool, election_ticks: u32) -> Self {
        Self { replay_to: commit, silent_ticks: if may_have_voted { election_ticks } else { 0 }, fenced: false }
    }

    /// The peer's state is missing (D10): for as long as this machine lives it neither votes nor campaigns.
    pub(super) fn fence(&mut self) {
        self.fenced = true;
    }

    /// Whether the peer's state is missing.
    pub(super) fn is_fenced(&self) -> bool {
        self.fenced
    }

    /// One tick passed.
    pub(super) fn tick(&mut self) {
        self.silent_ticks = self.silent_ticks.saturating_sub(1);
    }

    /// Whether the peer still replays what was committed before the start: then it must neither tick nor obey a
    /// TimeoutNow, since both could make it campaign under a membership that it has not yet applied to the end.
    pub(super) fn is_replaying(&self, apply_state: &ApplyState) -> bool {
        apply_state.applied < self.replay_to
    }

    /// Whether the peer must not take part in elections: its state is missing, or it forgot whether it heard a leader a
    /// moment ago. The latter need not be kept from campaigning by itself, since every timeout of `ElectionTimeouts` is
    /// longer.
    pub(super) fn is_silent(&self) -> bool {
        self.fenced || self.silent_ticks > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restraint_ends() {
        let mut restraint = Restraint::new(LogIndex(9), true, 2);
        let applied = |applied| ApplyState { applied: LogIndex(applied), ..ApplyState::default() };
        assert!(restraint.is_replaying(&applied(8)) && !restraint.is_replaying(&applied(9)));
        assert!(restraint.is_silent());
        restraint.tick();
        restraint.tick();
        assert!(!restraint.is_silent());
        assert!(!Restraint::new(LogIndex(9), false, 2).is_silent());
    }

    #[test]
    fn a_fence_does_not_end() {
        let mut restraint = Restraint::new(LogIndex(9), false, 2);
        restraint.fence();
        (0..10).for_each(|_| restraint.tick());
        assert!(restraint.is_fenced() && restraint.is_silent());
    }
}
