//! When a peer campaigns, and how the leadership moves to another member.
//!
//! Invariants:
//! - Every election timeout is a function of seed, region, peer and term. Raft's own random draw never counts.
//! - A peer has at most one transfer on its way, and answers it exactly once.
//!
//! **A peer with many unapplied entries does not become leader.** Raft looks only at the log: a member with the whole
//! log may win an election, however much it has applied. Such a leader could serve no request before it has applied its
//! whole backlog. So a peer with a backlog lets others campaign. If a leader transfers the leadership to it, it waits
//! until the backlog is short, or until the transfer is too old. A leader can avoid that wait by a `pre_transfer`.

mod backoff;
mod pre_transfer;
mod restraint;
mod timeouts;
mod transfer;

use raft::StateRole;
use types::{PeerId, Term, planted};

use self::backoff::ElectionBackoff;
pub(crate) use self::pre_transfer::PreTransfer;
use self::restraint::Restraint;
use self::timeouts::ElectionTimeouts;
pub(crate) use self::transfer::AfterTransfer;
use self::transfer::{PendingTransfer, Transfer};
use crate::contract::Restored;
use crate::core::Core;

/// A peer's part in elections.
#[derive(Debug)]
pub(crate) struct Election {
    timeouts: ElectionTimeouts,
    restraint: Restraint,
    backoff: ElectionBackoff,
    /// A transfer that this peer began as leader.
    transfer: Option<Transfer>,
    /// A transfer to this peer, while it waits for apply.
    pending_transfer: Option<Box<PendingTransfer>>,
}

impl Election {
    pub(crate) fn new(core: &mut Core, restored: &Restored) -> Self {
        let mut election = Self {
            timeouts: ElectionTimeouts::new(core.config(), core.descriptor(), core.peer().id),
            restraint: Restraint::new(
                restored.hard_state.commit,
                restored.may_have_voted,
                core.config().election_ticks,
            ),
            backoff: ElectionBackoff::default(),
            transfer: None,
            pending_transfer: None,
        };
        if restored.fenced {
            election.restraint.fence();
            // From now on raft answers every message of a leader with a request for a snapshot that is at least as new
            // as the lost one. `RawNode::request_snapshot` would do so only in the term of the lost snapshot.
            core.raft_mut().pending_request_snapshot = core.last_index().0;
        }
        election.set_timeout(core);
        election
    }

    /// Overwrites raft's election timeout, always: raft may have drawn a new one from its thread's random generator
    /// even if nothing visible has changed.
    pub(crate) fn set_timeout(&mut self, core: &mut Core) {
        let ticks = self.timeouts.at(Term(core.raft().term));
        core.raft_mut().set_randomized_election_timeout(ticks);
    }

    /// Gives raft a tick. A peer whose term or vote is not durable yet has asked or answered no other peer, so its wait
    /// has not begun (P10).
    pub(crate) fn tick_raft(&mut self, core: &mut Core, has_barrier: bool) {
        if !planted!("election-ignores-disks") {
            if has_barrier && !core.leads() {
                return;
            }
            self.backoff.before_tick(core);
        }
        core.node_mut().tick();
    }

    /// The members have changed, and so have the voters' slots.
    pub(crate) fn adopt_members(&mut self, core: &Core) {
        self.timeouts = ElectionTimeouts::new(core.config(), core.descriptor(), core.peer().id);
    }

    /// The fortification of a leader has ended. The wait for that leader is over already, so the peer votes at once and
    /// campaigns soon (Q3).
    pub(crate) fn lose_leader(&mut self, core: &mut Core, leader: PeerId, term: Term) {
        let wait = self.timeouts.after_loss(core.descriptor(), leader, term);
        let raft = core.raft_mut();
        raft.election_elapsed = self.timeouts.at(Term(raft.term)).saturating_sub(wait);
        raft.leader_id = raft::INVALID_ID;
    }

    /// Keeps the next tick from starting a campaign. Raft's clock must not stop altogether: the peer would then refuse
    /// votes to the others, for the sake of a leader that may be long gone.
    pub(crate) fn hold_back_campaign(&mut self, core: &mut Core) {
        let raft = core.raft_mut();
        if raft.state != StateRole::Leader {
            // The next tick adds one. Every timeout is longer than the time for which raft protects a leader.
            raft.election_elapsed = raft.election_elapsed.min(self.timeouts.at(Term(raft.term)) - 2);
        }
    }

    /// One tick has passed since the start.
    pub(crate) fn tick_restraint(&mut self) {
        self.restraint.tick();
    }

    /// Whether the peer's state is missing (D10).
    pub(crate) fn is_fenced(&self) -> bool {
        self.restraint.is_fenced()
    }

    /// Whether the peer must not take part in elections now (D8, D10).
    pub(crate) fn is_silent(&self) -> bool {
        self.restraint.is_silent()
    }

    /// Whether the peer still replays what was committed before it started (D8). A removed peer has nothing more to
    /// apply.
    pub(crate) fn is_replaying(&self, core: &Core) -> bool {
        !core.is_removed() && self.restraint.is_replaying(&core.apply_state())
    }

    /// Whether this part needs ticks.
    pub(crate) fn is_busy(&self, core: &Core) -> bool {
        self.transfer.is_some() || self.pending_transfer.is_some() || self.is_silent() || self.is_replaying(core)
    }
}
