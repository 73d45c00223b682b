//! The machine of one region's peer: its parts, and the steps that need several of them.
//!
//! This module has no state of its own beyond the parts. It decides in which order the parts act.
//!
//! Invariant: between two steps, a machine that has not ended has a [`Leader`] exactly while raft leads.

mod consistency;
mod handover;
mod histories;
mod lease;
mod members;
mod merges;
mod messages;
mod pre_transfer;
mod prefetch;
mod ready;
mod recovery;
mod removal;
mod requests;
mod role;
mod splits;
mod status;
mod step;
mod ticks;
mod validate;

use std::sync::Arc;

use engine::LogEngine;
use slog::{Logger, info};

use crate::consistency::Consistency;
use crate::contract::{Effect, RegionConfig, RegionError, Restored};
use crate::core::Core;
use crate::election::{Election, PreTransfer};
use crate::health::{EntrySpace, Health};
use crate::lease::{LeaderLease, Lease};
use crate::log::{Laggards, LeaderLog, Log};
use crate::members::{LeaderMembers, Members};
use crate::range::{Handover, LeaderRange, Range};
use crate::recovery::Recovery;
use crate::requests::{LeaderRequests, Requests};
use crate::sleep::Sleep;

/// One region's peer.
pub struct Region {
    core: Core,
    log: Log,
    election: Election,
    range: Range,
    members: Members,
    consistency: Consistency,
    recovery: Recovery,
    lease: Lease,
    requests: Requests,
    sleep: Sleep,
    entry_space: EntrySpace,
    leader: Option<Box<Leader>>,
}

/// What only a leader has. It begins and ends with the leadership of one term.
#[derive(Debug)]
struct Leader {
    health: Health,
    log: LeaderLog,
    laggards: Laggards,
    range: LeaderRange,
    members: LeaderMembers,
    lease: LeaderLease,
    requests: LeaderRequests,
    pre_transfer: Option<PreTransfer>,
    handover: Option<Handover>,
}

impl Leader {
    fn new(core: &Core) -> Self {
        let (health, log, range, lease, requests) = Default::default();
        Self {
            health,
            log,
            laggards: Laggards::default(),
            range,
            members: LeaderMembers::new(core),
            lease,
            requests,
            pre_transfer: None,
            handover: None,
        }
    }

    /// Whether a change of the region or of a member is on its way.
    fn is_changing(&self) -> bool {
        self.range.is_busy() || self.members.is_busy() || self.log.is_busy() || self.awaits_handover()
    }

    fn awaits_handover(&self) -> bool {
        self.handover.as_ref().is_some_and(Handover::is_writing)
    }
}

impl Region {
    /// A peer that continues from the restored state. The driver must end a round right after this call, because
    /// committed entries may wait for apply.
    ///
    /// # Errors
    /// When the indexes contradict each other, or the log cannot be read.
    pub fn new(
        config: Arc<RegionConfig>,
        restored: Restored,
        log: Arc<dyn LogEngine>,
        logger: &Logger,
    ) -> Result<Self, RegionError> {
        let Restored { apply_state, hard_state, last_index, may_have_voted, fenced, .. } = restored;
        let mut core = Core::new(config, &restored, log, logger)?;
        let election = Election::new(&mut core, &restored);
        // Raft has read the log at its start.
        core.check_storage()?;
        let log = Log::new(&core, &restored)?;
        info!(
            core.logger(), "peer started";
            "term" => hard_state.term.0, "applied" => apply_state.applied.0, "commit" => hard_state.commit.0,
            "last" => last_index.0, "may_have_voted" => may_have_voted, "fenced" => fenced,
        );
        Ok(Self {
            log,
            election,
            members: Members::new(&core, restored.invitation),
            range: Range::new(&core, restored),
            consistency: Consistency::default(),
            recovery: Recovery::new(last_index),
            lease: Lease::new(&core),
            requests: Requests::default(),
            sleep: Sleep::default(),
            entry_space: EntrySpace::default(),
            leader: None,
            core,
        })
    }

    /// Ends the machine when the store stops. Requests that were never proposed are refused. Proposals that the other
    /// members may still commit end as *unknown*: dropping the responder says so.
    pub fn shut_down(mut self, effects: &mut Vec<Effect>) {
        // Before `end`, so that no answer sends a client back to this peer.
        self.core.forget_leader();
        self.end(effects);
    }

    /// Ends the machine. All callers get an answer, and the machine returns no further effects.
    fn end(&mut self, effects: &mut Vec<Effect>) {
        let error = self.members.end(&self.core);
        // Before the effect that ends the machine: after it, the driver replaces or clears the data (V2).
        self.range.end_guard();
        self.give_up_leadership(&error, effects);
        self.requests.abandon(&error, effects);
        self.election.abandon_transfer(error, effects);
    }

    fn assert_invariants(&self) {
        assert_eq!(self.leader.is_some(), self.core.leads(), "the leader's state does not follow raft's role");
        self.log.assert_invariants(&self.core);
    }
}
