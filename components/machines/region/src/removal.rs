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
//! - If all members that the peer knows are gone, a placement driver can help, if there is one.

use slog::info;
use types::{End, EndedRegion, LogIndex, Peer, PeerId, RangeChanges, RegionEpoch, RegionId, planted};

use crate::effect::{Destroy, Effect, MembersEffect, RangeEffect, Role, Yielded};
use crate::machine::{Region, RegionError};
use crate::merges::Ending;
use crate::message::{Note, RegionMessage};

/// Election timeouts without a message of a leader, after which a removed peer, or a peer with another region's keys,
/// asks the members.
const DOUBTFUL_PATIENCE: u32 = 4;

/// Removed peers that the leader will order to go when the members no longer need them.
#[derive(Debug, Default)]
pub(crate) struct Removed {
    /// The first entry that was appended under the present configuration.
    settled_at: LogIndex,
    to_tell: Vec<Peer>,
}

impl Removed {
    /// A new configuration is in force, from the next entry on.
    pub(crate) fn configuration_begins(&mut self, next: LogIndex) {
        self.settled_at = next;
    }

    /// The removed peer with this id, if it waits for the order to go.
    pub(crate) fn get(&self, id: PeerId) -> Option<Peer> {
        self.to_tell.iter().find(|peer| peer.id == id).copied()
    }

    /// Whether a removed peer waits for the order to go.
    pub(crate) fn has_any(&self) -> bool {
        !self.to_tell.is_empty()
    }

    /// Remembers a removed peer, unless `most` peers wait already.
    pub(crate) fn remember(&mut self, peer: Peer, most: usize) {
        let known = self.to_tell.iter().any(|other| other.id == peer.id);
        if !known && self.to_tell.len() < most {
            self.to_tell.push(peer);
        }
    }
}

impl Region {
    /// Orders removed peers to go, when the members no longer need them.
    pub(crate) fn tell_removed(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let committed = LogIndex(self.node.raft.raft_log.committed);
        let (last, handing_over) = (self.last_index(), self.node.raft.lead_transferee.is_some());
        let early = planted!("gc-too-early");
        let Some(leader) = self.leader_mut() else { return Ok(()) };
        if leader.removed.to_tell.is_empty() {
            return Ok(());
        }
        // A commit at or above `settled_at` was counted under the new configuration. Before that, the commit of the
        // change may be known to a quorum of the old configuration only, and that quorum may include the removed peer
        // (D9).
        let settled_at = leader.removed.settled_at;
        if committed >= settled_at || early {
            for peer in std::mem::take(&mut leader.removed.to_tell) {
                let tells = !planted!("removed-never-told");
                if tells && self.descriptor.peer(peer.id).is_none() {
                    self.send_note(peer, Note::Gc, effects);
                }
            }
        } else if last < settled_at && !handing_over {
            // Without an entry of the new configuration nothing would ever be committed under it: the leader appends an
            // empty one.
            self.propose_nothing()?;
        }
        Ok(())
    }

    /// Answers a peer that is not a member, unless that peer knows a newer configuration.
    pub(crate) fn on_stranger(
        &mut self,
        message: &RegionMessage,
        note: Option<&Note>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let stale = message.epoch.conf_ver <= self.descriptor.epoch.conf_ver;
        let stranger = message.from.id != self.peer.id && self.descriptor.peer(message.from.id).is_none();
        if !stale || !stranger || message.to.id != self.peer.id || !self.is_initialized() {
            return Ok(());
        }
        if let Some(leader) = self.role.leader_mut() {
            leader.removed.remember(message.from, self.config.capacities.removed_peers);
            return self.tell_removed(effects);
        }
        if note == Some(&Note::WhoAreMembers) {
            self.tell_members(message.from, effects);
        }
        Ok(())
    }

    /// Handles a peer's note: a message that is not raft's.
    pub(crate) fn on_note(
        &mut self,
        from: Peer,
        note: Note,
        message: &RegionMessage,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let obeys_all = note == Note::Gc && planted!("stale-gc-obeyed");
        if message.region != self.descriptor.id || message.to.id != self.peer.id && !obeys_all {
            return Ok(());
        }
        let own_end = message.range_changes.ended().iter().find(|ended| ended.region == self.descriptor.id);
        match note {
            Note::Gc if own_end.is_some() => {
                own_end.into_iter().for_each(|ended| self.on_ended(ended, None, effects));
            }
            Note::Ended { target } => own_end.into_iter().for_each(|ended| self.on_ended(ended, Some(target), effects)),
            Note::Absorb(source) => self.on_absorb_passed_on(from, message.epoch, &source, effects)?,
            Note::Declined { freeze, evidence } => self.on_decline(from.id, freeze, evidence, effects)?,
            Note::Gc => {
                if obeys_all || self.must_obey_gc(message.epoch.conf_ver) {
                    info!(self.logger, "this peer is no member any more"; "told_by" => from.id.0);
                    self.ending = Some(Ending::Removed(message.range_changes.ended().to_vec()));
                    // Before `end_if_due`: the peer's own log may hold a committed split that the peer must apply first
                    // (D9).
                    self.learn_commits(&message.range_changes);
                    self.end_if_due(effects);
                }
            }
            Note::WhoAreMembers => {
                self.on_stranger(message, Some(&note), effects)?;
                self.on_leader_missed(from, effects);
                // The sender is a member without a leader. It may not know all present members.
                if self.descriptor.peer(from.id).is_some() && self.standing.role != Role::Leader {
                    self.tell_members(from, effects);
                }
            }
            Note::Index { number, index, term } => self.on_index_told(number, index, term),
            // The driver makes an `LeaseInput::IndexAsked` of this note.
            Note::AskIndex { .. } => {}
            Note::Members(members) => self.on_members(message.epoch, &members, effects),
            Note::Hash { index, hash } => self.on_members_hash(from.id, index, hash, effects),
            Note::Differs { index, hash } => self.on_differs(from.id, index, hash, effects),
        }
        Ok(())
    }

    /// The region has ended in another one, and has no leader any more. Every member had the region's whole log then.
    /// So a peer with the whole log was a member, and stays while the other region's peer on this store may need it
    /// (D13). A peer that lacks a part of the log, or that has applied its own removal, goes.
    fn on_ended(&mut self, ended: &EndedRegion, target: Option<RegionId>, effects: &mut Vec<Effect>) {
        // A store that knows the end only from a list does not know the target. The last freeze names it too.
        let freeze = self.freeze.as_ref().map(|frozen| frozen.freeze);
        let named = freeze.filter(|freeze| freeze.index.previous() == ended.last).map(|freeze| freeze.target);
        if let Some(heir) = target.or(named).filter(|heir| *heir != self.descriptor.id) {
            effects.push(Effect::Range(RangeEffect::Ended(End { ended: *ended, heir, is_direct: true })));
        }
        // Before `end_if_due`: the peer must apply what its log holds up to the freeze (D9).
        self.learn_end(ended);
        let has_all = self.node.raft.raft_log.match_term(ended.last.0, ended.last_term.0);
        if !has_all || self.is_removed() {
            info!(self.logger, "the region has ended, and this peer was no member any more");
            self.ending = Some(Ending::Removed(Vec::new()));
            self.end_if_due(effects);
        }
    }

    /// The region has ended, and no peer on this store will need this one.
    pub(crate) fn on_dismiss(&mut self, effects: &mut Vec<Effect>) {
        if self.ending.is_none() {
            info!(self.logger, "the region has ended, and this store will not apply the merge");
            self.ending = Some(Ending::Removed(Vec::new()));
            self.end_if_due(effects);
        }
    }

    /// Another region claims this peer's keys. The peer asks the claimant's store too: that store may know that this region has
    /// ended, while all members that the peer knows had left before.
    pub(crate) fn on_contested(&mut self, by: Peer) {
        self.is_contested = true;
        if self.descriptor.peer_on(by.store_id).is_none() {
            self.contacts.add(by);
        }
    }

    /// Whether a leader that does not have this peer as a member has already removed the peer, or has not added it yet.
    /// Peer ids are never used again, so a peer is a member for one interval of conf_vers. If the leader's conf_ver is
    /// larger than one at which the peer was a member, the leader has removed the peer.
    fn must_obey_gc(&self, conf_ver: u64) -> bool {
        if self.is_removed() {
            return conf_ver >= self.descriptor.epoch.conf_ver;
        }
        let member_at = self.descriptor.epoch.conf_ver.max(self.member_at);
        member_at > 0 && conf_ver > member_at
    }

    fn tell_members(&self, to: Peer, effects: &mut Vec<Effect>) {
        let members = self.descriptor.peers.clone();
        if !members.is_empty() {
            self.send_note(to, Note::Members(members), effects);
        }
    }

    /// Learns members from another peer, and asks those that this peer did not know, if it still has no leader.
    pub(crate) fn on_members(&mut self, epoch: RegionEpoch, members: &[Peer], effects: &mut Vec<Effect>) {
        let newer = epoch.conf_ver > self.descriptor.epoch.conf_ver;
        if !newer || self.leaderless_ticks < self.patience() {
            return;
        }
        for member in members.iter().take(self.config.capacities.contacts) {
            if member.id != self.peer.id && self.address(member.id).is_none() {
                self.contacts.add(*member);
                self.send_note(*member, Note::WhoAreMembers, effects);
            }
        }
    }

    /// Handles a message for a later peer of the region on this store: this peer was probably removed, and asks.
    pub(crate) fn on_successor(&mut self, message: &RegionMessage, effects: &mut Vec<Effect>) {
        let own = message.region == self.descriptor.id && message.to.store_id == self.peer.store_id;
        if own && message.to.id > self.peer.id && message.from.id != self.peer.id {
            // A store has one peer of a region at a time, and later peers have larger ids. So this peer was a member
            // before the sender's epoch.
            self.member_at = self.member_at.max(message.epoch.conf_ver.saturating_sub(1));
            self.send_note(message.from, Note::WhoAreMembers, effects);
        }
    }

    /// One tick passed.
    pub(crate) fn tick_removal(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        self.end_if_due(effects);
        if self.standing.role == Role::Leader {
            self.note_leader();
            return self.tell_removed(effects);
        }
        self.leaderless_ticks = self.leaderless_ticks.saturating_add(1);
        if self.leaderless_ticks.is_multiple_of(self.patience()) {
            self.ask_members(effects);
        }
        if self.leaderless_ticks.is_multiple_of(self.config.stale_ticks.max(1)) {
            effects.push(Effect::Members(MembersEffect::LeaderMissing(self.descriptor.id)));
        }
        Ok(())
    }

    /// A leader that has this peer as a member sent a message: the peer has no reason to ask.
    pub(crate) fn note_leader(&mut self) {
        (self.leaderless_ticks, self.is_contested) = (0, false);
    }

    /// Ticks without a leader after which a peer asks, and asks again. Two kinds of peers ask sooner: a removed peer,
    /// which expects the order to go, and a peer with another region's keys, which keeps that region off this store
    /// until the answer comes.
    fn patience(&self) -> u32 {
        let stale = self.config.stale_ticks.max(1);
        let doubtful = self.config.election_ticks.saturating_mul(DOUBTFUL_PATIENCE);
        if self.is_removed() || self.is_contested { stale.min(doubtful) } else { stale }
    }

    fn ask_members(&self, effects: &mut Vec<Effect>) {
        info!(self.logger, "no leader was heard of for long"; "ticks" => self.leaderless_ticks);
        let known = self.descriptor.peers.iter().chain(self.contacts.all());
        for peer in known.filter(|peer| peer.id != self.peer.id) {
            self.send_note(*peer, Note::WhoAreMembers, effects);
        }
    }

    /// Ends a peer that must end, but not before it has applied all entries that it knows to be committed: one of them
    /// may be a split, whose children only this log can create (D9).
    pub(crate) fn end_if_due(&mut self, effects: &mut Vec<Effect>) {
        let Some(ending) = self.ending.clone().filter(|_| !self.ended) else { return };
        let early = planted!("gc-while-replaying");
        if self.is_behind_its_log() && !(early && self.is_replaying()) {
            return;
        }
        let is_quarantined = self.consistency.is_quarantined();
        // Before the effects below: once the lifecycle has the peer, the machine must not serve reads or promise
        // anything (V2, D11).
        self.end(effects);
        let (region, peer, generation) = (self.descriptor.id, self.peer.id, self.generation);
        effects.push(match ending {
            Ending::Merged(to, _) => Effect::Range(RangeEffect::Yielded(Yielded { region, to, is_quarantined })),
            Ending::Removed(ended) => {
                let (descriptor, next_peer) = (self.descriptor.clone(), PeerId(peer.0 + 1));
                Effect::Members(MembersEffect::Destroy(Destroy { descriptor, peer, generation, next_peer, ended }))
            }
        });
    }

    pub(crate) fn send_note(&self, to: Peer, note: Note, effects: &mut Vec<Effect>) {
        let range_changes = if note == Note::Gc { self.range_changes.clone() } else { RangeChanges::default() };
        effects.push(Effect::Send(RegionMessage {
            region: self.descriptor.id,
            from: self.peer,
            to,
            epoch: self.descriptor.epoch,
            raft: raft::eraftpb::Message::default(),
            note: Some(note),
            range: None,
            range_changes,
            is_disk_full: self.has_full_disk(self.peer.id),
            fortification: None,
        }));
    }
}
