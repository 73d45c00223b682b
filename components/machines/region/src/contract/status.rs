//! What a peer tells about itself: for routing, metrics, the ticker, and the people who operate the store.

use engine::ApplyState;
use types::{Freeze, LogIndex, Peer, RegionDescriptor, Term};

/// A peer's raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks the voters whether it could win an election.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

/// A region's status.
#[derive(Clone, Debug, PartialEq)]
pub struct RegionStatus {
    /// Its descriptor.
    pub descriptor: RegionDescriptor,
    /// This store's peer.
    pub peer: Peer,
    /// The peer's role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<Peer>,
    /// The newest index known to be committed.
    pub committed: LogIndex,
    /// How far the log is applied and compacted. For a fenced peer, the values of the lost snapshot.
    pub apply_state: ApplyState,
    /// The newest index of the log.
    pub last_index: LogIndex,
    /// Whether the peer's state is missing. Such a peer only waits for a snapshot (D10).
    pub fenced: bool,
    /// Whether the peer's data differ from most voters' data. Such a peer does not lead.
    pub quarantined: bool,
    /// Whether the peer leads with a damaged replica, and a whole voter will take over (H1).
    pub makes_way: bool,
    /// The freeze, while the region waits to end in its neighbour and serves no requests.
    pub freeze: Option<Freeze>,
    /// The approximate size of the log since the last compaction.
    pub log_bytes: u64,
    /// On a leader: each member's newest matched index, and whether it answered within the last election timeout.
    pub members: Vec<MemberStatus>,
}

/// What a leader knows about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member.
    pub peer: Peer,
    /// Its newest index that is known to equal the leader's.
    pub matched: LogIndex,
    /// Whether it answered within the last election timeout.
    pub active: bool,
    /// Ticks since its last answer in this leadership; `None` if it has not answered yet.
    pub silent_ticks: Option<u32>,
}

/// The condition of a region, as its peer sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// Whether the region has had no leader for ten election timeouts: most of its voters do not reach each other.
    pub is_leaderless: bool,
    /// On a leader: members that lack entries which the leader had one election timeout ago.
    pub lagging_members: u32,
    /// The entries that these members lack, added up.
    pub missing_entries: u64,
}

/// What a peer waits for at this moment. Waiting is normal: the store, which has a clock, notices waits that last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// Whether the peer leads.
    pub leads: bool,
    /// Whether the region is frozen for a merge.
    pub is_frozen: bool,
    /// Whether the peer has another history than its leader, and waits for a person (H4).
    pub is_diverged: bool,
    /// Whether the peer has applied no entry of its present term.
    pub is_new_in_term: bool,
    /// The applied index, while a leader or a voter has writes that are not applied, or lacks its state.
    pub applied_so_far: Option<LogIndex>,
    /// On a leader: whether a voter is among the [lagging members](Condition::lagging_members).
    pub has_lagging_voter: bool,
}

/// Which ticks a peer wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pace {
    /// No ticks. The driver must send one when the presence of a member's store, or the level of disk usage, changes
    /// (Q3).
    Asleep,
    /// One [`Input::SlowTick`](crate::Input::SlowTick) after an election timeout or later: the peer only waits to see
    /// whether more writes come.
    Idle,
    /// Ticks as far as the store has time to spare: the peer has no leader, and no client waits for the peer (Q5).
    #[default]
    Spare,
    /// Every tick.
    Awake,
}

/// What a recovery finds when it [examines](crate::Region::examine) a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The peer has committed entries to apply first, or is about to end.
    Unsettled,
    /// The peer leads, and no change of its range is on the way.
    Leads,
    /// The peer knows no leader, or is uninitialized.
    Leaderless,
    /// Any other peer.
    Settled,
}
