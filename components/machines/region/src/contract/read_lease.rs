//! What readers check on their own threads: the range guard, the tenure (the leadership of the range in one term) and
//! the read lease (the leader lease).
//!
//! A reader takes a [`RangeGuard`], reads the region's data, and *then* checks whether the guard has ended (V1). A
//! guard ends *before* an event that makes it untrue (V2). So if the guard has not ended, the reader has seen the
//! region's data, although apply, snapshots and removals continue during the read.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering, fence};
use std::sync::{Arc, OnceLock};

use lease::Support;
use types::{LogIndex, Peer, PeerId, RegionDescriptor, RequestHeader, Term, Uptime};

/// Hears that a read lease has ended, within the step of the machine that ends it.
pub type EndListener = Arc<dyn Fn() + Send + Sync>;

/// The flag of a range guard or a read lease. The machine sets it, tells the listener, and only then goes on (V2, W6).
#[derive(Default)]
pub(crate) struct EndFlag {
    is_set: AtomicBool,
    listener: OnceLock<EndListener>,
}

impl EndFlag {
    pub(crate) fn set(&self) {
        self.is_set.store(true, Ordering::Release);
        // With the fence in `listen`: a new listener is told, or its owner sees the flag.
        fence(Ordering::SeqCst);
        if let Some(listener) = self.listener.get() {
            listener();
        }
    }

    fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    fn listen(&self, listener: &EndListener) {
        self.listener.get_or_init(|| Arc::clone(listener));
        fence(Ordering::SeqCst);
    }
}

impl fmt::Debug for EndFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.is_set.fmt(f)
    }
}

/// Says that a peer's data are complete for its region's range. A guard never changes, it only ends.
#[derive(Clone, Debug)]
pub struct RangeGuard {
    /// The region.
    pub descriptor: Arc<RegionDescriptor>,
    ended: Arc<EndFlag>,
}

impl RangeGuard {
    /// A guard that ends when the flag is set.
    pub(crate) fn new(descriptor: Arc<RegionDescriptor>, ended: Arc<EndFlag>) -> Self {
        Self { descriptor, ended }
    }

    /// Whether the data may be incomplete by now. Ask after the read (V1).
    pub fn has_ended(&self) -> bool {
        // The reads of the data must not move behind the read of the flag.
        fence(Ordering::Acquire);
        self.ended.is_set()
    }
}

/// The time in which one peer leads one range in one term (T1). At its beginning every earlier write to the range is
/// applied, or never will be. It needs no lease, and outlasts changes of members and sleep. Its range and term never
/// change.
#[derive(Clone, Debug)]
pub struct Tenure(Arc<SharedTenure>);

#[derive(Debug)]
struct SharedTenure {
    range_guard: RangeGuard,
    term: Term,
    ended: AtomicBool,
    /// `HAS_KEPT` and `IS_ENDING`. One word has both, so the layer sees the planned end, or the machine sees the
    /// layer's mark (T27).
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

    /// What stands for a tenure when a follower serves a read (V9). It ends only with the range guard, and no write
    /// enters the log under it.
    pub fn of_replica(range_guard: RangeGuard) -> Self {
        Self::new(range_guard, Term(0))
    }

    /// Whether this is [a follower's](Self::of_replica).
    pub fn is_of_replica(&self) -> bool {
        self.0.term == Term(0)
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

    /// Whether the layer may keep a change only in its memory. After a yes, a planned end of the tenure waits for a
    /// handover (T27).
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

/// Lets readers on any thread find out whether a peer leads, without a message. A read lease never changes, it only
/// ends (V2).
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
    ended: EndFlag,
}

impl ReadLease {
    pub(crate) fn new(grant: ReadGrant, leader: PeerId, term: Term, supports: Vec<Option<Arc<Support>>>) -> Self {
        let ReadGrant { range_guard, applied, tenure } = grant;
        assert_eq!(supports.len(), range_guard.descriptor.peers.len(), "each member needs a slot for its support");
        Self { range_guard, term, tenure, leader, applied, supports, ended: EndFlag::default() }
    }

    /// Whether no other leader had been elected at this moment of the store's clock. If so, the state engine holds
    /// every write that was acknowledged before the moment.
    pub fn holds(&self, at: Uptime) -> bool {
        self.is_supported(at) && !self.has_ended()
    }

    /// Whether the supports of a quorum held at this moment. The read lease may have ended all the same.
    #[inline]
    pub fn is_supported(&self, at: Uptime) -> bool {
        let counts = |position: usize, peer: &Peer| {
            peer.id == self.leader || self.supports[position].as_ref().is_some_and(|support| support.holds(at))
        };
        is_quorum(&self.range_guard.descriptor.peers, counts)
    }

    /// All that [`is_supported`](Self::is_supported) depends on. Two results can be compared while both read leases
    /// live.
    pub fn backing(&self) -> Backing {
        let vote = |(peer, support): (&Peer, &Option<Arc<Support>>)| {
            let address = support.as_ref().map_or(0, |support| Arc::as_ptr(support).addr());
            (address, [peer.id == self.leader, peer.role.voted_before(), peer.role.votes_afterwards()])
        };
        let mut votes: Vec<_> = self.range_guard.descriptor.peers.iter().zip(&self.supports).map(vote).collect();
        votes.sort_unstable();
        Backing(votes)
    }

    /// Has the end of the read lease told. Ask [`has_ended`](Self::has_ended) afterwards: the end may have come before.
    /// A read lease and a range guard keep their first listener, so all listeners of a region must do the same.
    pub fn listen(&self, listener: &EndListener) {
        self.ended.listen(listener);
        self.range_guard.ended.listen(listener);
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
        self.ended.is_set() || self.range_guard.has_ended()
    }

    pub(crate) fn end(&self) {
        self.ended.set();
    }
}

/// The supports of a read lease, with the roles of their members. The order of two backings differs from run to run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backing(Vec<(usize, [bool; 3])>);

/// Whether the members that count are a majority of the voters; in a joint configuration, of both halves.
pub fn is_quorum(members: &[Peer], counts: impl Fn(usize, &Peer) -> bool) -> bool {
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
