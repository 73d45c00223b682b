//! Backoff of election timeouts: how long a candidate waits for its votes, a leader for the answers of a quorum, and a
//! follower for its leader (P10, P12).

use raft::StateRole;
use types::planted;

use crate::core::Core;

/// A wait is extended by at most so many election timeouts.
const MAX_EXTENSIONS: u8 = 7;
/// After so many election timeouts without a late answer, the next wait is short again.
const MEMORY_TIMEOUTS: u32 = 60;

/// Each answer waits for its sender's disk, which may take longer than a timeout. So after a wait in vain the next
/// waits take four timeouts, and then eight.
#[derive(Debug, Default)]
pub(super) struct ElectionBackoff {
    allowed: u8,
    /// The extensions of the present wait.
    used: u8,
    /// The role at the last tick.
    role: StateRole,
    /// The store's tick at which the answers were last late, modulo 2³².
    late_at: u32,
    /// The store's tick at which the present wait would have ended with a quick disk.
    overdue_at: Option<u32>,
}

impl ElectionBackoff {
    /// Call it before each tick of raft. Begins raft's timeout anew, if the peer would give up too early.
    pub(super) fn before_tick(&mut self, core: &mut Core) {
        let raft = core.raft();
        if std::mem::replace(&mut self.role, raft.state) != raft.state {
            self.used = 0;
        }
        let leads = raft.state == StateRole::Leader;
        let timeout = if leads { raft.election_timeout() } else { raft.randomized_election_timeout() };
        let overdue_at = self.overdue_at.take();
        if raft.election_elapsed + 1 < timeout {
            return;
        }
        let is_late = !leads || !has_active_quorum(core);
        let now = core.neighbours().map_or(0, |neighbours| neighbours.age() as u32);
        let overdue_at = overdue_at.unwrap_or(now);
        if is_late && self.used == 0 && now.wrapping_sub(overdue_at) < grace_ticks(core) {
            self.overdue_at = Some(overdue_at);
            // The tick adds one. A follower still gives its vote to a peer with a quicker disk.
            core.raft_mut().election_elapsed = timeout - 2;
        } else if is_late && (leads || raft.state == StateRole::Candidate) && self.extend(core, now) {
            core.raft_mut().election_elapsed = 0;
            // Raft ends a transfer by the same timeout.
            core.raft_mut().abort_leader_transfer();
        } else {
            self.used = 0;
        }
    }

    /// Notes that the answers are late. Returns whether the wait goes on.
    fn extend(&mut self, core: &Core, now: u32) -> bool {
        if now.wrapping_sub(std::mem::replace(&mut self.late_at, now)) > core.election_timeouts(MEMORY_TIMEOUTS) {
            self.allowed = 0;
        }
        self.used += 1;
        let goes_on = self.used <= self.allowed;
        if !goes_on {
            self.allowed = (2 * self.allowed + 3).min(MAX_EXTENSIONS);
        }
        goes_on
    }
}

/// The other disks may be as slow as the own one, and a leader on this store would then be no better (P12).
fn grace_ticks(core: &Core) -> u32 {
    let ticks = core.neighbours().map_or(0, |neighbours| neighbours.grace_ticks());
    planted!("slow-store-campaigns", ticks = 0);
    ticks.min(core.election_timeouts(MAX_EXTENSIONS.into()))
}

fn has_active_quorum(core: &Core) -> bool {
    let raft = core.raft();
    let active = raft.prs().iter().filter(|(_, progress)| progress.recent_active);
    raft.prs().has_quorum(&active.map(|(id, _)| *id).chain([raft.id]).collect())
}
