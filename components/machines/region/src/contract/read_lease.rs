//! What readers check on their own threads: the range guard, the tenure and the read lease.
//!
//! A reader takes a [`RangeGuard`], reads the region's data, and *then* checks whether the guard has ended (V1). A guard
//! ends *before* an event that makes it untrue (V2). So if the guard has not ended, the reader has seen the region's
//! data, although apply, snapshots and removals continue during the read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering, fence};

use lease::Support;
use types::{Instant, LogIndex, Peer, PeerId, RegionDescriptor, RequestHeader, Term};

/// Says that a peer's data are complete for its region's range. A guard never changes, it only ends.
#[derive(Clone, Debug)]
pub struct RangeGuard {
    /// The region.
    pub descriptor: Arc<RegionDescriptor>,
    ended: Arc<AtomicBool>,
}

impl RangeGuard {
    /// A guard that ends when the flag is set.
    pub(crate) fn new(descriptor: Arc<RegionDescriptor>, ended: Arc<AtomicBool>) -> Self {
        Self { descriptor, ended }
    }

    /// Whether the data may be incomplete by now. Ask after the read (V1).
    pub fn has_ended(&self) -> bool {
        // The reads of the data must not move behind the read of the flag.
        fence(Ordering::Acquire);
        self.ended.load(Ordering::Acquire)
    }
}

/// The time in which one peer leads one range in one term (T1). At its beginning every earlier write to the range is applied, or never
/// will be. It needs no lease, and outlasts changes of members and sleep. Its range and term never change.
#[derive(Clone, Debug)]
pub struct Tenure(Arc<SharedTenure>);

#[derive(Debug)]
struct SharedTenure {
    range_guard: RangeGuard,
    term: Term,
    ended: AtomicBool,
    /// `HAS_KEPT` and `IS_ENDING`. One word has both, so the layer sees the planned end, or the machine sees the layer's mark (T27).
    handover: AtomicU8,
}

/// The layer may have kept a change only in its memory.
const HAS_KEPT: u8 = 1;
/// The leader plans to end the tenure.
const IS_ENDING: u8 = 2;

impl Tenure {
    pub(crate) fn new(range_guard: RangeGuard, term: Term) -> Self {
        Self(Arc::new(SharedTenure { range_guard, term, ended: AtomicBool::new(false), handover: AtomicU8::new(0) }))
    }

    /// The region at the beginning. Only its members may have changed.
    pub fn descriptor(&self) -> &Arc<RegionDescriptor> {
        &self.0.range_guard.descriptor
    }

    /// The term of the leadership.
    pub fn term(&self) -> Term {
        self.0.term
    }

    /// Whether the range guard or the leadership has ended. Ask after the read (V1).
    pub fn has_ended(&self) -> bool {
        self.0.range_guard.has_ended() || self.0.ended.load(Ordering::Acquire)
    }

    /// Whether both are the same tenure. A split that apply refuses begins a new one, under the same term and version.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether the layer may keep a change only in its memory. After a yes, a planned end of the tenure waits for a handover (T27).
    pub fn may_keep(&self) -> bool {
        let mark = |bits| (bits == 0).then_some(HAS_KEPT);
        let (Ok(bits) | Err(bits)) = self.0.handover.fetch_update(Ordering::SeqCst, Ordering::SeqCst, mark);
        bits & IS_ENDING == 0
    }

    /// Lets the layer keep no further change in its memory. Returns whether the layer may have kept one before.
    pub(crate) fn plan_end(&self) -> bool {
        self.0.handover.fetch_or(IS_ENDING, Ordering::SeqCst) & HAS_KEPT != 0
    }

    /// The planned end has not come.
    pub(crate) fn cancel_end(&self) {
        self.0.handover.fetch_and(!IS_ENDING, Ordering::SeqCst);
    }

    pub(crate) fn end(&self) {
        self.0.ended.store(true, Ordering::Release);
    }
}

/// Permission to read the region from the state engine, now or later. The reader reads first, and then checks whether
/// the range guard has ended (V1, V2). If it has, the reader drops the result and asks again.
///
/// The reason: apply runs in parallel to the machine, and may have executed a split that the machine does not know yet.
/// The children's leaders may already have acknowledged newer writes. Then the read would combine old values of the
/// children's keys with newer values of the parent's keys, which never existed together.
#[derive(Clone, Debug)]
pub struct ReadGrant {
    /// The region, and whether its data are whole.
    pub range_guard: RangeGuard,
    /// An index that is applied. Under a lease, many later entries may be applied too.
    pub applied: LogIndex,
    /// The peer's tenure, if the peer leads.
    pub tenure: Option<Tenure>,
}

/// Lets readers on any thread find out whether a peer leads, without a message. A read lease never changes, it only ends (V2).
#[derive(Debug)]
pub struct ReadLease {
    /// The region. A reader checks the guard again after the read (V1).
    pub range_guard: RangeGuard,
    /// The term of the leadership.
    pub term: Term,
    /// The tenure. It lasts at least as long as the read lease.
    pub tenure: Option<Tenure>,
    leader: PeerId,
    applied: LogIndex,
    /// The support behind each member's fortification, in the order of the region's members.
    supports: Vec<Option<Arc<Support>>>,
    ended: AtomicBool,
}

impl ReadLease {
    pub(crate) fn new(grant: ReadGrant, leader: PeerId, term: Term, supports: Vec<Option<Arc<Support>>>) -> Self {
        let ReadGrant { range_guard, applied, tenure } = grant;
        assert_eq!(supports.len(), range_guard.descriptor.peers.len(), "each member needs a slot for its support");
        Self { range_guard, term, tenure, leader, applied, supports, ended: AtomicBool::new(false) }
    }

    /// Whether no other leader had been elected at this moment of the store's clock. If so, the state engine holds every
    /// write that was acknowledged before the moment.
    pub fn holds(&self, at: Instant) -> bool {
        let counts = |position: usize, peer: &Peer| {
            peer.id == self.leader || self.supports[position].as_ref().is_some_and(|support| support.holds(at))
        };
        is_quorum(&self.range_guard.descriptor.peers, counts) && !self.has_ended()
    }

    /// Whether the machine would accept the header. The machine names the error in all other cases.
    pub fn admits(&self, header: &RequestHeader) -> bool {
        header.epoch.version == self.range_guard.descriptor.epoch.version
            && header.peer_id.is_none_or(|peer| peer == self.leader)
            && !is_stale_term(header, self.term)
    }

    /// The grant for a read that began while the lease held.
    pub fn grant(&self) -> ReadGrant {
        ReadGrant { range_guard: self.range_guard.clone(), applied: self.applied, tenure: self.tenure.clone() }
    }

    /// Whether the lease will never hold again.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire) || self.range_guard.has_ended()
    }

    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Release);
    }
}

/// Whether the members that count are a majority of the voters; in a joint configuration, of both halves.
pub(crate) fn is_quorum(members: &[Peer], counts: impl Fn(usize, &Peer) -> bool) -> bool {
    let mut before = 0;
    let mut afterwards = 0;
    for (position, member) in members.iter().enumerate() {
        let vote = if counts(position, member) { 1 } else { -1 };
        before += vote * i32::from(member.role.voted_before());
        afterwards += vote * i32::from(member.role.votes_afterwards());
    }
    before > 0 && afterwards > 0
}

/// Whether a request names a term that is more than one election old.
pub(crate) fn is_stale_term(header: &RequestHeader, present: Term) -> bool {
    header.term.is_some_and(|term| term.0.saturating_add(1) < present.0)
}
