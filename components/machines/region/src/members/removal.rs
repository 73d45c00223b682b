//! How a removed peer ends (D9).
//!
//! A peer learns of its removal when it applies the entry. From then on it does not campaign or serve requests. But it
//! still votes and acknowledges entries, because the other members may still need it: some of them may not know the new
//! configuration yet. Only the leader knows when the members no longer need the peer: when an entry that the leader
//! appended under the new configuration is committed under that configuration. Then a quorum of the new configuration
//! has the commit of the change on disk, and the leader sends [`Note::Gc`] to the removed peer.
//!
//! This message may get lost, and the leader may be gone. So a peer that has not heard from a leader for long asks the
//! members that it knows, and then the members that those know:
//! - A peer that knows of its removal, or that has keys which another region claims, asks sooner.
//! - A peer that receives a message for a peer with a larger id on the same store asks at once.
//! - A leader answers `Gc` to every message of a peer that is not a member.
//! - If all members that the peer knows are gone, the coordinator can help, if there is one. It names the members,
//!   or the stores that may know of a merge.

use std::sync::Arc;

use raft::eraftpb::Message;
use slog::info;
use types::{EndedRegion, Peer, RangeChanges, RegionDescriptor, RegionEpoch, RegionId, RequestError, planted};

use super::{LeaderMembers, Members};
use crate::contract::{Effect, MembersEffect, Note, RegionError, RegionMessage};
use crate::core::Core;

/// Election timeouts without a message of a leader, after which a removed or contested peer asks the members.
const CONTESTED_TIMEOUTS: u32 = 4;

/// Election timeouts without a message of a leader, after which a region counts as leaderless. An ordinary election
/// takes one to three.
const LEADERLESS_TIMEOUTS: u32 = 10;

/// Why a peer is to end once it has applied its own log.
#[derive(Clone, Debug)]
pub(crate) enum EndReason {
    /// The peer is no member any more. These regions have ended in its own.
    Removed(Vec<EndedRegion>),
    /// The region has ended in another one. The descriptor has the region's keys, and is there if clients may be sent
    /// to it.
    Merged(RegionId, Option<Arc<RegionDescriptor>>),
}

impl LeaderMembers {
    /// A change of members is applied, and has removed these peers.
    pub(crate) fn adopt_members(&mut self, core: &Core, removed: Vec<Peer>) {
        self.settled_at = core.last_index().next();
        removed.into_iter().for_each(|peer| self.note_removed(core, peer));
    }

    /// Remembers a peer that is no member, unless too many wait already.
    pub(crate) fn note_removed(&mut self, core: &Core, peer: Peer) {
        let known = self.removed.iter().any(|other| other.id == peer.id);
        if !known && self.removed.len() < core.config().capacities.removed_peers {
            self.removed.push(peer);
        }
    }

    /// Orders removed peers to go, when the members no longer need them.
    pub(crate) fn tell_removed(
        &mut self,
        core: &mut Core,
        changes: &RangeChanges,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        if self.removed.is_empty() {
            return Ok(());
        }
        // A commit at or above `settled_at` was counted under the new configuration. Before that, the commit of the
        // change may be known to a quorum of the old configuration only, and that quorum may include the removed peer
        // (D9).
        let is_settled = core.committed() >= self.settled_at;
        planted!("gc-too-early", is_settled = true);
        if is_settled {
            for peer in std::mem::take(&mut self.removed) {
                if planted!("removed-never-told") {
                    continue;
                }
                if !core.is_member(peer.id) {
                    let mut order = core.message_to(peer, Message::default(), Some(Note::Gc));
                    order.range_changes = changes.clone();
                    effects.push(Effect::Send(order));
                }
            }
        } else if core.last_index() < self.settled_at && !core.has_transferee() {
            // Without an entry of the new configuration nothing would ever be committed under it.
            core.propose_nothing()?;
        }
        Ok(())
    }
}

impl Members {
    /// The peer must end, as soon as it has applied its own log.
    pub(crate) fn order_end(&mut self, reason: EndReason) {
        self.end_reason = Some(reason);
    }

    /// Why the peer must end, if it must.
    pub(crate) fn end_reason(&self) -> Option<&EndReason> {
        self.end_reason.as_ref()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The machine ends. Returns the answer for the callers that still wait.
    pub(crate) fn end(&mut self, core: &Core) -> RequestError {
        self.has_ended = true;
        match &self.end_reason {
            Some(EndReason::Merged(_, Some(merged))) => {
                RequestError::EpochNotMatch { region: core.region(), current: vec![(**merged).clone()] }
            }
            Some(EndReason::Merged(_, None)) => core.try_elsewhere(),
            _ => core.not_leader(),
        }
    }

    /// Whether a leader that does not have this peer as a member has already removed the peer, or has not added it yet.
    /// Peer ids are never used again, so a peer is a member for one interval of conf_vers. If the leader's conf_ver is
    /// larger than one at which the peer was a member, the leader has removed the peer.
    pub(crate) fn must_obey_gc(&self, core: &Core, conf_ver: u64) -> bool {
        let ours = core.descriptor().epoch.conf_ver;
        if core.is_removed() {
            return conf_ver >= ours;
        }
        // A message gets its epoch when it leaves. So the last message to this peer may carry the conf_ver of its
        // removal.
        (ours > 0 || self.added_by > 0) && conf_ver > ours && conf_ver >= self.added_by
    }

    /// A leader has this peer as a member, so the peer has no reason to ask.
    pub(crate) fn note_leader(&mut self) {
        (self.leaderless_ticks, self.is_contested) = (0, false);
    }

    /// The peer's membership is in doubt, so the peer asks the members soon.
    pub(crate) fn contest(&mut self) {
        self.is_contested = true;
    }

    pub(crate) fn is_contested(&self) -> bool {
        self.is_contested
    }

    /// Another region claims this peer's keys. The peer asks the claimant's store too: that store may know that this
    /// region has ended, while all members that the peer knows had left before.
    pub(crate) fn on_contested(&mut self, core: &Core, by: Peer) {
        self.contest();
        if core.descriptor().peer_on(by.store_id).is_none() {
            self.contacts.add(by);
        }
    }

    /// Learns members from another peer or the coordinator. A peer that still has no leader asks those that it did not
    /// know.
    pub(crate) fn on_members(
        &mut self,
        core: &Core,
        leader: Option<&LeaderMembers>,
        epoch: RegionEpoch,
        members: &[Peer],
        effects: &mut Vec<Effect>,
    ) {
        let newer = epoch.conf_ver > core.descriptor().epoch.conf_ver;
        if !newer || self.leaderless_ticks < self.ask_interval(core) {
            return;
        }
        for member in members.iter().take(core.config().capacities.contacts) {
            if member.id == core.peer().id || self.address(core, leader, member.id).is_some() {
                continue;
            }
            // Full contacts forget a member at once. Each answer would then bring new questions, without a pause or an
            // end.
            let is_new = self.contacts.add_named(*member);
            if is_new {
                core.send_note(*member, Note::WhoAreMembers, effects);
            }
        }
    }

    /// If a message is for a later peer of the region on this store, this peer was probably removed, and asks the
    /// sender.
    pub(crate) fn ask_if_replaced(&mut self, core: &Core, message: &RegionMessage, effects: &mut Vec<Effect>) {
        let peer = core.peer();
        let own = message.region == core.region() && message.to.store_id == peer.store_id;
        if own && message.to.id > peer.id && message.from.id != peer.id {
            // A store has one peer of a region at a time, and later peers have larger ids. So this peer was a member
            // before the sender's epoch.
            self.added_by = self.added_by.max(message.epoch.conf_ver.saturating_sub(1));
            core.send_note(message.from, Note::WhoAreMembers, effects);
        }
    }

    /// One tick passed for a peer that does not lead.
    pub(crate) fn tick_leaderless(&mut self, core: &Core, effects: &mut Vec<Effect>) {
        self.leaderless_ticks = self.leaderless_ticks.saturating_add(1);
        if self.leaderless_ticks.is_multiple_of(self.ask_interval(core)) {
            info!(core.logger(), "no leader was heard of for long"; "ticks" => self.leaderless_ticks);
            self.contacts.forget_answers();
            let known = core.descriptor().peers.iter().chain(self.contacts.all());
            for peer in known.filter(|peer| peer.id != core.peer().id) {
                core.send_note(*peer, Note::WhoAreMembers, effects);
            }
        }
        if self.leaderless_ticks.is_multiple_of(core.config().stale_ticks.max(1)) {
            effects.push(Effect::Members(MembersEffect::LeaderMissing(core.region())));
        }
    }

    /// Whether the peer is a member that has had no leader for much longer than an election takes.
    pub(crate) fn is_leaderless(&self, core: &Core) -> bool {
        let timeout = core.election_timeouts(LEADERLESS_TIMEOUTS);
        // A peer with spare ticks counts slowly, but its store does not.
        let is_cut_off = || core.leader_id().is_none() && core.lacks_stores(timeout);
        core.has_own_peer() && !core.leads() && (self.leaderless_ticks >= timeout || is_cut_off())
    }

    /// Ticks without a leader after which a peer asks, and asks again. Two kinds of peers ask sooner: a removed peer,
    /// which expects the order to go, and a peer with another region's keys, which keeps that region off this store
    /// until the answer comes.
    fn ask_interval(&self, core: &Core) -> u32 {
        let stale = core.config().stale_ticks.max(1);
        if core.is_removed() || self.is_contested {
            stale.min(core.election_timeouts(CONTESTED_TIMEOUTS))
        } else {
            stale
        }
    }
}
