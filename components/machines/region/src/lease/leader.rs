//! The leader's side of a lease: the fortifications of its members, and the read lease that rests on them (P4, P7, V2,
//! V3).

use std::sync::Arc;

use ::lease::{PromiseNumber, Support};
use types::{Peer, PeerId, Uptime, planted, prefetch};

use crate::contract::{Effect, LeaseEffect, ReadGrant, ReadLease, is_quorum};
use crate::core::Core;
use crate::range::Range;

/// A member's newest fortification.
#[derive(Debug)]
struct Fortifier {
    member: Peer,
    number: PromiseNumber,
    /// The support with this number, while it is the newest one from the member's store.
    support: Option<Arc<Support>>,
}

/// The lease of one leadership. Dropping it ends the read lease, so no way out of a leadership can forget that (V2).
#[derive(Debug, Default)]
pub(crate) struct LeaderLease {
    fortifiers: Vec<Fortifier>,
    read_lease: Option<Arc<ReadLease>>,
    /// Whether a TimeoutNow has left. The message may arrive at any later time, so the rest of this term has no lease
    /// (P7).
    is_forfeited: bool,
}

impl LeaderLease {
    /// Notes the fortification that came with a member's answer of the present term, or that none came.
    pub(crate) fn note_fortification(&mut self, core: &mut Core, member: Peer, number: Option<PromiseNumber>) {
        if self.fortifiers.iter().find(|known| known.member.id == member.id).map(|known| known.number) != number {
            self.fortifiers.retain(|known| known.member.id != member.id);
            self.fortifiers.extend(number.map(|number| Fortifier { member, number, support: None }));
            // The read lease has a copy of the old supports.
            self.end_read_lease();
            self.find_supports(core);
        }
    }

    /// Finds the support behind each fortification. A fortification may come before the liveness response with its
    /// number, and may outlive its promise (P4).
    pub(crate) fn find_supports(&mut self, core: &mut Core) {
        if core.neighbours().is_none() {
            return;
        }
        let mut has_changed = false;
        self.fortifiers.retain(|fortifier| core.is_member(fortifier.member.id));
        for fortifier in &mut self.fortifiers {
            let newest = core.neighbours().and_then(|neighbours| neighbours.support_from(fortifier.member.store_id));
            let number = fortifier.number;
            planted!("old-word-counts", number = newest.as_ref().map_or(number, |support| support.number));
            let support = newest.filter(|support| support.number == number);
            if support.as_ref().map(Arc::as_ptr) == fortifier.support.as_ref().map(Arc::as_ptr) {
                continue;
            }
            if let Some(progress) = core.progress_mut(fortifier.member.id) {
                // Without a support, raft's check for a quorum needs a new answer of the member.
                progress.recent_active &= support.is_some();
            }
            (fortifier.support, has_changed) = (support, true);
        }
        if has_changed {
            self.end_read_lease();
        }
    }

    pub(crate) fn prefetch(&self) {
        prefetch::value(&*self.fortifiers);
        self.read_lease.as_deref().into_iter().for_each(prefetch::value);
    }

    fn support_of(&self, member: PeerId) -> Option<&Arc<Support>> {
        self.fortifiers.iter().find(|fortifier| fortifier.member.id == member)?.support.as_ref()
    }

    /// Whether a member's fortification has a support.
    pub(crate) fn is_fortified_by(&self, member: PeerId) -> bool {
        self.support_of(member).is_some()
    }

    /// Whether the leader and the members that have fortified it are a quorum.
    pub(crate) fn is_fortified(&self, core: &Core) -> bool {
        is_quorum(&core.descriptor().peers, |_, peer| peer.id == core.peer().id || self.is_fortified_by(peer.id))
    }

    /// Whether the lease held at a moment.
    pub(crate) fn holds(&self, at: Uptime) -> bool {
        self.read_lease.as_ref().is_some_and(|read_lease| read_lease.holds(at))
    }

    /// Whether a read lease was issued and has not ended.
    pub(crate) fn has_read_lease(&self) -> bool {
        self.read_lease.as_ref().is_some_and(|read_lease| !read_lease.has_ended())
    }

    /// Issues a read lease, if the leader has none and may have one (V3).
    pub(crate) fn issue_read_lease(&mut self, core: &Core, range: &Range, effects: &mut Vec<Effect>) {
        if self.has_read_lease() || self.is_forfeited || !core.config().lease_reads || !self.is_fortified(core) {
            return;
        }
        // Before that, the state engine may lack writes that an earlier leader has acknowledged.
        let has_applied_own_term = core.raft().apply_to_current_term();
        planted!("new-leader-reads-early", has_applied_own_term = true);
        if !has_applied_own_term {
            return;
        }
        let Some(range_guard) = range.guard(core) else { return };
        assert!(core.leads() && core.term().0 == core.raft().term, "a read lease outside of its leadership (V3)");
        let grant = ReadGrant { range_guard, applied: core.apply_state().applied, tenure: range.tenure() };
        let supports = core.descriptor().peers.iter().map(|peer| self.support_of(peer.id).cloned()).collect();
        let read_lease = Arc::new(ReadLease::new(grant, core.peer().id, core.term(), supports));
        effects.push(Effect::Lease(LeaseEffect::Publish(Arc::clone(&read_lease))));
        self.read_lease = Some(read_lease);
    }

    /// Ends the read lease. The end of the round issues the next one, if the rules allow that.
    pub(crate) fn end_read_lease(&mut self) {
        if let Some(read_lease) = self.read_lease.take() {
            read_lease.end();
        }
    }

    /// Gives up the lease for the rest of the term. The receiver of a TimeoutNow may win at once, by votes that no
    /// fortification prevents (P7).
    pub(crate) fn forfeit(&mut self) {
        if planted!("lease-after-timeout-now") {
            return;
        }
        self.is_forfeited = true;
        self.end_read_lease();
    }

    pub(crate) fn is_forfeited(&self) -> bool {
        self.is_forfeited
    }
}

impl Drop for LeaderLease {
    fn drop(&mut self) {
        self.end_read_lease();
    }
}
