//! The leader's side of a lease: the words of its members, and the permit that readers check (P4, P7, V2, V3).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lease::{PromiseNumber, Support};
use raft::eraftpb::{Message, MessageType};
use slog::info;
use types::{Instant, LogIndex, Peer, PeerId, PeerRole, RequestHeader, Term, planted};

use crate::effect::{Effect, LeaseEffect, ReadGrant};
use crate::machine::Region;
use crate::range_guard::RangeGuard;
use crate::requests::is_stale_term;

/// Lets readers on any thread find out whether a peer leads, without a message. A permit never changes, it only ends (V2).
#[derive(Debug)]
pub struct ReadLease {
    /// The region. A reader checks the extent again after the read (V1).
    pub range_guard: RangeGuard,
    /// The term of the leadership.
    pub term: Term,
    leader: PeerId,
    applied: LogIndex,
    /// The support behind each member's word, in the order of the region's members.
    supports: Vec<Option<Arc<Support>>>,
    ended: AtomicBool,
}

impl ReadLease {
    /// Whether no other leader had been elected at this moment of the store's clock. If so, the state engine holds every
    /// write that was acknowledged before the moment.
    pub fn holds(&self, at: Instant) -> bool {
        let counts = |place: usize, peer: &Peer| {
            peer.id == self.leader || self.supports[place].as_ref().is_some_and(|support| support.holds(at))
        };
        is_quorum(&self.range_guard.descriptor.peers, counts) && !self.has_ended()
    }

    /// Whether the machine would accept the header. The machine names the error in all other cases.
    pub fn admits(&self, header: &RequestHeader) -> bool {
        header.epoch.version == self.range_guard.descriptor.epoch.version
            && header.peer_id.is_none_or(|peer| peer == self.leader)
            && !is_stale_term(header, self.term)
    }

    /// The grant for a read that began while the permit held.
    pub fn grant(&self) -> ReadGrant {
        ReadGrant { range_guard: self.range_guard.clone(), applied: self.applied }
    }

    /// Whether the permit will never hold again.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire) || self.range_guard.has_ended()
    }
}

/// Whether the members that count are a majority of the voters; in a joint configuration, of both halves.
pub(crate) fn is_quorum(members: &[Peer], counts: impl Fn(usize, &Peer) -> bool) -> bool {
    let (mut before, mut afterwards) = (0, 0);
    for (place, member) in members.iter().enumerate() {
        let vote = if counts(place, member) { 1 } else { -1 };
        before += vote * i32::from(member.role.voted_before());
        afterwards += vote * i32::from(member.role.votes_afterwards());
    }
    before > 0 && afterwards > 0
}

/// A member's newest word.
#[derive(Debug)]
struct Word {
    member: Peer,
    number: PromiseNumber,
    /// The support with this number, while it is the newest one from the member's store.
    support: Option<Arc<Support>>,
}

/// The lease of one leadership. Dropping it ends the permit, so no way out of a leadership can forget that.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    words: Vec<Word>,
    read_lease: Option<Arc<ReadLease>>,
    /// Whether a TimeoutNow has left. The message may arrive at any later time, so the rest of this term has no lease (P7).
    pub(crate) is_forfeited: bool,
}

impl Lease {
    /// The support behind a member's word.
    pub(crate) fn support_of(&self, member: PeerId) -> Option<&Arc<Support>> {
        self.words.iter().find(|word| word.member.id == member)?.support.as_ref()
    }

    /// Whether the lease held at a moment.
    pub(crate) fn holds(&self, at: Instant) -> bool {
        self.read_lease.as_ref().is_some_and(|read_lease| read_lease.holds(at))
    }

    /// Whether a permit was issued and has not ended.
    pub(crate) fn has_read_lease(&self) -> bool {
        self.read_lease.as_ref().is_some_and(|read_lease| !read_lease.has_ended())
    }

    /// Ends the permit. The end of the round issues the next one, if the rules allow that.
    pub(crate) fn end_read_lease(&mut self) {
        if let Some(read_lease) = self.read_lease.take() {
            read_lease.ended.store(true, Ordering::Release);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.end_read_lease();
    }
}

impl Region {
    /// Notes the word that came with a member's answer of the present term, or that no word came.
    pub(crate) fn note_word(&mut self, member: Peer, number: Option<PromiseNumber>) {
        let Some(lease) = self.leader_mut().map(|leader| &mut leader.lease) else { return };
        if lease.words.iter().find(|word| word.member.id == member.id).map(|word| word.number) != number {
            lease.words.retain(|word| word.member.id != member.id);
            lease.words.extend(number.map(|number| Word { member, number, support: None }));
            lease.end_read_lease();
            self.review_words();
        }
    }

    /// Finds the support behind each word. A word may come before the echo with its number, and may outlive its promise.
    pub(crate) fn review_words(&mut self) {
        let (Some(leader), Some(neighbours)) = (self.role.leader_mut(), &self.neighbours) else { return };
        let takes_any = planted!("old-word-counts");
        let mut has_changed = false;
        leader.lease.words.retain(|word| self.descriptor.peer(word.member.id).is_some());
        for word in &mut leader.lease.words {
            let newest = neighbours.support_from(word.member.store_id);
            let support = newest.filter(|support| support.number == word.number || takes_any);
            if support.as_ref().map(Arc::as_ptr) == word.support.as_ref().map(Arc::as_ptr) {
                continue;
            }
            if let Some(progress) = self.node.raft.mut_prs().get_mut(word.member.id.0) {
                // Without a support, raft's check for a quorum needs a new answer of the member.
                progress.recent_active &= support.is_some();
            }
            (word.support, has_changed) = (support, true);
        }
        if has_changed {
            leader.lease.end_read_lease();
        }
    }

    /// Whether the leader and the members that gave their words are a quorum.
    pub(crate) fn has_words(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        is_quorum(&self.descriptor.peers, |_, peer| {
            peer.id == self.peer.id || leader.lease.support_of(peer.id).is_some()
        })
    }

    /// Issues a permit, if the leader has none and may have one (V3).
    pub(crate) fn issue_read_lease(&mut self, effects: &mut Vec<Effect>) {
        let Some(lease) = self.leader().map(|leader| &leader.lease) else { return };
        if lease.has_read_lease() || lease.is_forfeited || !self.config.lease_reads || !self.has_words() {
            return;
        }
        // Before that, the state engine may lack writes that an earlier leader has acknowledged.
        if !self.node.raft.apply_to_current_term() && !planted!("new-leader-reads-early") {
            return;
        }
        let Some(range_guard) = self.guard_state.range_guard(&self.descriptor) else { return };
        let read_lease = Arc::new(ReadLease {
            range_guard,
            term: self.standing.term,
            leader: self.peer.id,
            applied: self.node.store().apply_state().applied,
            supports: self.descriptor.peers.iter().map(|peer| lease.support_of(peer.id).cloned()).collect(),
            ended: AtomicBool::new(false),
        });
        effects.push(Effect::Lease(LeaseEffect::Publish(Arc::clone(&read_lease))));
        if let Some(leader) = self.leader_mut() {
            leader.lease.read_lease = Some(read_lease);
        }
    }

    /// A TimeoutNow is about to leave. Its receiver may win at once, by votes that no word prevents (P7).
    pub(crate) fn forfeit_lease(&mut self) {
        if !planted!("lease-after-timeout-now")
            && let Some(leader) = self.leader_mut()
        {
            leader.lease.is_forfeited = true;
            leader.lease.end_read_lease();
        }
    }

    /// After a failed transfer the leader hands the leadership to itself, because only a new term can have a lease. The
    /// leader waits for a moment in which the election interrupts nothing.
    pub(crate) fn renew_term(&mut self) {
        let Some(leader) = self.leader().filter(|leader| leader.lease.is_forfeited) else { return };
        let raft = &self.node.raft;
        let is_free =
            !leader.is_changing() && self.transfer.is_none() && !raft.has_pending_conf() && !self.has_backlog();
        let may_win = self.has_words() && self.peer.role == PeerRole::Voter && self.log_allows_campaign();
        if is_free && may_win && self.neighbours.is_some() {
            info!(self.logger, "the transfer has failed: the leader begins a new term for its lease");
            let term = raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
            self.step_raft(self.peer, Message { msg_type: MessageType::MsgTimeoutNow, term, ..Message::default() });
        }
    }
}
