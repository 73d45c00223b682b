//! The region's members: how a leader changes them, and how a peer finds out that it must end.
//!
//! Invariants:
//! - A leader has at most one change of members on its way, and answers it exactly once.
//! - A peer that must end never becomes an ordinary peer again, and an ended machine stays ended.

mod change;
mod contacts;
mod plan;
mod removal;
mod roll_call;

use engine::Invitation;
use raft::eraftpb::MessageType;
use types::{LogIndex, Peer, PeerId, RequestError, Term};

use self::change::Change;
pub(crate) use self::change::{conf_change, propose_changes, successor_for};
use self::contacts::Contacts;
pub(crate) use self::plan::check_plan;
pub(crate) use self::removal::EndReason;
use self::roll_call::RollCall;
use crate::contract::{Effect, RegionMessage};
use crate::core::Core;

/// What a peer knows about its own membership.
#[derive(Debug)]
pub(crate) struct Members {
    /// Peers that are not in the descriptor, and whose messages have a newer epoch.
    contacts: Contacts,
    /// A conf_ver by which a peer without a descriptor had been added, and perhaps removed again; zero if none is
    /// known.
    added_by: u64,
    /// Ticks since the last message of a leader.
    leaderless_ticks: u32,
    /// Whether the membership is in doubt since then: another region claims the peer's keys, its leader's store does
    /// not know it as a member, or it has given up its own leadership.
    is_contested: bool,
    /// Why the peer must end, if it must.
    end_reason: Option<EndReason>,
    has_ended: bool,
}

/// A leader's change of members, and the peers that it has removed.
#[derive(Debug)]
pub(crate) struct LeaderMembers {
    change: Option<Change>,
    /// Which members are present for the next change of voters.
    roll_call: RollCall,
    /// Ticks for which the peer has led a joint configuration.
    joint_ticks: u32,
    /// Removed peers that wait for the order to go.
    removed: Vec<Peer>,
    /// The first entry that was appended under the present configuration.
    settled_at: LogIndex,
}

impl Members {
    /// An uninitialized peer remembers the sender of its first message, which it may ask later, and a conf_ver by which
    /// it had been added.
    pub(crate) fn new(core: &Core, invitation: Option<Invitation>) -> Self {
        let mut contacts = Contacts::new(core.config().capacities.contacts);
        let mut added_by = 0;
        if let Some(Invitation { by, store, conf_ver }) = invitation.filter(|_| !core.is_initialized()) {
            contacts.add(Peer::voter(by, store));
            added_by = conf_ver;
        }
        Self { contacts, added_by, leaderless_ticks: 0, is_contested: false, end_reason: None, has_ended: false }
    }

    /// A peer's store, if known. A leader also knows the members that a change has just removed, because its last
    /// messages to them leave after the change.
    pub(crate) fn address(&self, core: &Core, leader: Option<&LeaderMembers>, id: PeerId) -> Option<Peer> {
        let removed = || leader?.removed.iter().find(|peer| peer.id == id).copied();
        core.descriptor().peer(id).copied().or_else(|| self.contacts.get(id)).or_else(removed)
    }

    /// Remembers the sender of a message, before raft gets the message and answers it.
    pub(crate) fn note_sender(&mut self, core: &Core, message: &RegionMessage) {
        if !core.is_member(message.from.id) {
            self.contacts.add(message.from);
        }
        if !core.is_initialized() {
            self.added_by = self.added_by.max(message.epoch.conf_ver);
        }
        let leads = matches!(
            message.raft.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );
        if leads && Term(message.raft.term) >= core.term() {
            self.note_leader();
        }
    }
}

impl LeaderMembers {
    /// A new leader's own entry is the first one that it appends under the present configuration.
    pub(crate) fn new(core: &Core) -> Self {
        let settled_at = core.last_index();
        Self { change: None, roll_call: RollCall::default(), joint_ticks: 0, removed: Vec::new(), settled_at }
    }

    /// Whether a change is on its way, or a removed peer waits for the order to go.
    pub(crate) fn is_busy(&self) -> bool {
        self.change.is_some() || !self.removed.is_empty()
    }

    /// One tick passed.
    pub(crate) fn tick(&mut self, core: &mut Core) {
        self.joint_ticks = if core.descriptor().is_joint() { self.joint_ticks.saturating_add(1) } else { 0 };
        self.roll_call.tick(core);
    }

    /// Notes a message that answers the open roll call. Returns whether the answer is news.
    pub(crate) fn note_roll_call_answer(&mut self, core: &Core, message: &RegionMessage) -> bool {
        self.roll_call.note_answer(core, message)
    }

    /// The next step must wait. The answers to the roll call would be old when the step is due again.
    pub(crate) fn postpone_step(&mut self) {
        self.roll_call.close();
    }

    /// The leadership has ended.
    pub(crate) fn abandon(self, not_leader: &RequestError, effects: &mut Vec<Effect>) {
        if let Some(change) = self.change {
            change.abandon(not_leader.clone(), effects);
        }
    }
}
