//! Changes of the peer's role: following raft, campaigning, stepping down, and transferring the leadership.

use raft::StateRole;
use slog::info;
use types::{Peer, PeerId, RequestError, planted};

use super::{Leader, Region};
use crate::contract::{Answer, Effect, RegionError, Request, Role, TransferResponder};
use crate::election::AfterTransfer;

impl Region {
    /// Adopts raft's new role and term. Must follow every call that may have changed them.
    #[inline]
    pub(super) fn after_raft(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        // First: after a failed read of the log, raft's state rests on a false answer.
        self.core.check_storage()?;
        self.follow_raft(effects);
        self.election.set_timeout(&mut self.core);
        Ok(())
    }

    /// Follows raft into a new role, term or leader.
    #[inline]
    pub(super) fn follow_raft(&mut self, effects: &mut Vec<Effect>) {
        if self.core.has_new_soft_state() {
            self.change_role(effects);
        }
    }

    #[cold]
    #[inline(never)]
    fn change_role(&mut self, effects: &mut Vec<Effect>) {
        // First, so that the answers of the change name the new leader.
        let (before, now) = self.core.adopt_soft_state();
        if !before.is_same_leadership(now) {
            if before.role == Role::Leader {
                // Before the leader's state ends: what raft confirmed before it stepped down stays confirmed.
                let confirmed = std::mem::take(&mut self.core.raft_mut().read_states);
                self.confirm_reads(confirmed, effects);
                self.give_up_leadership(&self.core.not_leader(), effects);
            }
            assert!(self.leader.is_none(), "the state of a leadership has outlived its term");
            self.leader = self.core.leads().then(|| Box::new(Leader::new(&self.core)));
        }
        self.core.log_soft_state(before, now);
        self.election.settle_transfer(&self.core, effects);
        self.core.report_role(effects);
    }

    /// Ends the state of a leadership, if the peer has one, and answers its callers.
    pub(super) fn give_up_leadership(&mut self, error: &RequestError, effects: &mut Vec<Effect>) {
        let Some(leader) = self.leader.take() else { return };
        let Leader { log, requests, range, members, lease, pre_transfer, handover, health: _, laggards: _ } = *leader;
        // Ends the read lease at once, and so before any vote of this peer can leave (V2).
        drop(lease);
        // Before the answers: a layer starts a refused request again only if its tenure has ended (T1).
        self.range.end_tenure();
        log.abandon(&mut self.core, effects);
        requests.abandon(error, effects);
        range.abandon(error, effects);
        members.abandon(error, effects);
        if let Some(pre_transfer) = pre_transfer {
            pre_transfer.abandon(error.clone(), effects);
        }
        if let Some(handover) = handover {
            handover.abandon(error, effects);
        }
    }

    /// Ends the leadership at once. If the best of the members that fit has the whole log, it campaigns without a
    /// timeout.
    pub(super) fn step_down(&mut self, fit: impl Fn(&Peer) -> bool, effects: &mut Vec<Effect>) {
        if !self.core.leads() {
            return;
        }
        let successor = self.leader.as_ref().and_then(|leader| leader.health.best_successor(&self.core, fit));
        let successor = successor.filter(|successor| self.core.matched(*successor) == self.core.last_index());
        let raft = self.core.raft_mut();
        if let Some(successor) = successor {
            // The message leaves with the next ready, after `follow_raft` has ended the lease (P7).
            raft.send_timeout_now(successor.0);
        }
        raft.become_follower(raft.term, raft::INVALID_ID);
        // This peer cannot campaign. If no successor comes, its question for the members makes them look for a leader
        // (Q4).
        self.members.contest();
        self.follow_raft(effects);
    }

    /// Whether the peer may campaign now. A peer whose state is missing, or differs from most others, never campaigns.
    pub(super) fn may_campaign(&self) -> bool {
        let trusted = !self.election.is_fenced() && !self.consistency.is_quarantined();
        let trusted = trusted && !(self.core.is_damaged() && planted!("damaged-peer-never-leads"));
        let can_serve = !self.recovery.is_silent() && !self.recovery.is_stranded();
        trusted && can_serve && (self.core.raft().state == StateRole::Leader || self.log.allows_campaign(&self.core))
    }

    /// Begins a transfer, or refuses it.
    pub(super) fn on_transfer_leader(
        &mut self,
        to: PeerId,
        responder: TransferResponder,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        if self.core.leads() && to == self.core.peer().id {
            effects.push(Effect::Answer(Answer::Transfer(responder, Ok(()))));
        } else if let Err(error) = self.election.check_transfer(&self.core, to) {
            effects.push(Effect::Answer(Answer::Transfer(responder, Err(error))));
        } else {
            self.begin_handover(effects);
            if self.awaits_handover() {
                self.postpone(Request::TransferLeader { to, responder }, effects);
            } else {
                self.begin_transfer(to, AfterTransfer::Answer(responder), effects)?;
            }
        }
        Ok(())
    }

    /// Begins a transfer. No other one may be on its way, and the handover must be done (T27).
    pub(super) fn begin_transfer(
        &mut self,
        to: PeerId,
        after: AfterTransfer,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        info!(self.core.logger(), "leadership is handed over"; "to_peer" => to.0);
        // Before the transfer: these writes were accepted earlier, and raft drops proposals from now on.
        self.propose_gathered(effects)?;
        self.election.begin_transfer(&mut self.core, to, after);
        Ok(())
    }

    /// Obeys a TimeoutNow that has waited for apply.
    pub(super) fn resume_transfer(&mut self) {
        // Checked again, because term, leader and members may have changed meanwhile.
        if !self.is_behind_its_log()
            && let Some(message) = self.election.take_pending_transfer()
            && self.check_message(&message).is_ok()
        {
            self.step_raft(message.from, message.raft);
        }
    }

    /// One tick passed. A leader with a full disk transfers the leadership to a member with free space (D18).
    pub(super) fn tick_disks(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        leader.health.tick_disks(&self.core);
        // A change of members may be what moves the region away from this store.
        let is_busy = leader.members.has_change() || leader.range.has_command_in_flight();
        if is_busy || self.election.is_transferring() || !leader.health.should_make_way(&self.core) {
            return Ok(());
        }
        let Some(successor) = leader.health.successor_with_space(&self.core) else { return Ok(()) };
        self.begin_handover(effects);
        if self.awaits_handover() {
            return Ok(());
        }
        info!(self.core.logger(), "the store's disk is full: a member with free space will lead"; "to_peer" => successor.0);
        self.begin_transfer(successor, AfterTransfer::Nothing, effects)
    }
}
