//! The groups of [`Effect`](super::Effect), and the driver's steps for each effect.

use std::sync::Arc;

use engine::{ApplyState, Child, Entry, HardState, HashTask};
use lease::Question;
use types::{
    End, EndedRegion, Generation, KeyRange, LogIndex, Peer, PeerId, RangeChanges, ReadyNumber, RegionDescriptor,
    RegionId, StoreId, Term, WriteResponder,
};

use super::input::AbsorbRequest;
use super::message::{Evidence, RegionMessage};
use super::read_lease::ReadLease;
use super::status::Role;

/// Work for the leases of the store.
#[derive(Debug)]
pub enum LeaseEffect {
    /// Let readers use this read lease, in place of the region's previous one (V3).
    Publish(Arc<ReadLease>),
    /// Ask a store about its leader, with the next liveness heartbeat. Return the answer no as
    /// [`LeaseInput::Denied`](crate::LeaseInput::Denied) (Q4).
    Ask(StoreId, Question),
}

/// Work on a snapshot: the first three on the leader, the others on the receiver.
#[derive(Debug)]
pub enum SnapshotEffect {
    /// A member needs a snapshot.
    Build(BuildSnapshot),
    /// Send a snapshot.
    Send(Box<SendSnapshot>),
    /// A snapshot for a member is no longer needed.
    Cancel(CancelSnapshot),
    /// Install a received snapshot. The machine has ended.
    Apply(Box<ApplySnapshot>),
    /// Delete a received snapshot.
    Decline(DeclineSnapshot),
}

/// A split, or a step of a merge (D13).
#[derive(Debug)]
pub enum RangeEffect {
    /// The region was split.
    Split(Split),
    /// The region is frozen. Give the request as [`RangeInput::Absorb`](crate::RangeInput::Absorb) to the neighbour's
    /// peer on this store, or to the peer of the region in which the neighbour has ended.
    AskToAbsorb(Box<AbsorbRequest>),
    /// Tell a frozen neighbour that the merge will not happen.
    Decline(Decline),
    /// The region serves again, under a new epoch. Update the table.
    Thawed(Arc<RegionDescriptor>),
    /// A neighbour's peer must end before this region continues to apply.
    Drain(Drain),
    /// The machine has ended, because its region has ended in another one.
    Yielded(Yielded),
    /// Another store says that the region has ended in its neighbour. Remember that, and answer with
    /// [`RangeInput::Dismiss`](crate::RangeInput::Dismiss) if no peer of the neighbour will need this peer.
    Ended(End),
    /// A neighbour has ended in the region.
    Absorbed(Absorbed),
}

/// A change of the leader or the members.
#[derive(Debug)]
pub enum MembersEffect {
    /// The role, leader or term changed, or the leader has become a known member.
    RoleChanged(RoleChange),
    /// The members changed. Update the table and report to the coordinator. If this peer is no longer a member, the
    /// table does not show it any more, and it sends no reports, but it runs until it is destroyed (D9).
    Changed(Arc<RegionDescriptor>),
    /// The peer has had no leader for long, and has asked the members that it knows. Ask the coordinator too, if there
    /// is one, and return its answer as [`Input::Members`](crate::Input::Members).
    LeaderMissing(RegionId),
    /// Remove the peer. The machine has ended.
    Destroy(Destroy),
}

/// A step of a consistency check.
#[derive(Debug)]
pub enum ConsistencyEffect {
    /// Hash the region on a worker, then return [`Completion::HashComputed`](crate::Completion::HashComputed).
    Hash(Generation, HashTask),
    /// This store's data in these keys differ from most others'. The region may have split since the comparison, so
    /// send [`RangeInput::Quarantine`](crate::RangeInput::Quarantine) to all present and future peers with these data.
    Quarantined(KeyRange),
    /// Replicas differ. Report it with region, range and stores, and stop serving the minority's data.
    Inconsistent(Inconsistency),
    /// The peer has another history than its leader, and has fallen silent. Record that durably: each later machine of
    /// the peer must [begin diverged](crate::Region::begin_diverged) (H4).
    Diverged {
        /// The region.
        region: RegionId,
        /// The peer.
        peer: PeerId,
    },
}

/// A write to the log engine. A region's writes must become durable in the order of these effects (D1). The driver then
/// returns [`Completion::Persisted`](crate::Completion::Persisted).
#[derive(Clone, Debug, PartialEq)]
pub struct Persist {
    /// The region.
    pub region: RegionId,
    /// The peer.
    pub peer: PeerId,
    /// The `RawNode` that asks.
    pub generation: Generation,
    /// The ready that is complete with this write.
    pub ready: ReadyNumber,
    /// The entries to append. They replace the log from the index of the first one on. May be empty.
    pub entries: Vec<Entry>,
    /// The newest term and vote. The commit index may be that of an earlier write (D1).
    pub hard_state: HardState,
}

/// Committed entries to execute, with the clients that wait for them. The entries are durable in the local log.
#[derive(Debug)]
pub struct Apply {
    /// The region.
    pub region: RegionId,
    /// The `RawNode` that hands them out.
    pub generation: Generation,
    /// The entries, consecutive, following those of the last `Apply`. Empty entries of new leaders and conf changes
    /// are among them.
    pub entries: Vec<Entry>,
    /// The waiting clients, in index order: for each entry one responder per command, in the order of the commands.
    pub waiting: Vec<(LogIndex, Vec<WriteResponder>)>,
}

/// Read a part of the log from the log engine on a worker, for members that need entries which are no longer in the
/// cache. The result is a [`Completion::LogRead`](crate::Completion::LogRead), also after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLog {
    /// The region.
    pub region: RegionId,
    /// The peer whose log it is.
    pub peer: PeerId,
    /// Which `RawNode` asks.
    pub generation: Generation,
    /// The term in which it leads.
    pub term: Term,
    /// The first entry.
    pub low: LogIndex,
    /// The end: the index after the last entry.
    pub high: LogIndex,
    /// The part ends with the entry that reaches this number of bytes.
    pub max_bytes: u64,
}

/// A region was split. The parent's descriptor changes and the children's peers start. Routing must see both in one
/// step.
///
/// The driver, in this order:
/// 1. creates the peers of the children with `created`. Their lifecycle records, with birth `Split` at `index`, are in
///    L with or before their first `Persist`, in one batch that raises the parent's commit floor to `index` (D7);
/// 2. replaces the parent's range by the ranges of all regions, in one step;
/// 3. lets the children campaign, if [`campaign`](Self::campaign) says so;
/// 4. reports to the coordinator.
///
/// A child without `created` has no peer here. Its range is cleared when no region owns it (D6). A replay reports the
/// split again, and a dormant child starts then (D8).
#[derive(Clone, Debug)]
pub struct Split {
    /// The parent.
    pub region: RegionId,
    /// Its peer on this store.
    pub peer: PeerId,
    /// The index of the split in the parent's log.
    pub index: LogIndex,
    /// The parent after the split.
    pub derived: Arc<RegionDescriptor>,
    /// The new regions, in the order of their keys.
    pub children: Vec<Child>,
    /// Whether this peer leads the parent. If so, the children's peers on this store campaign at once, and clients need
    /// not wait for an election timeout.
    pub campaign: bool,
}

/// The region's log has an entry that absorbs a neighbour. The region applies nothing from this entry on, until the
/// neighbour's peer on this store has ended. The driver sends that peer a
/// [`RangeInput::Yield`](crate::RangeInput::Yield). When the peer's machine has ended and S holds everything that it
/// applied, the driver returns an [`RangeInput::Drained`](crate::RangeInput::Drained). The machine repeats this effect
/// at every tick, because the neighbour's peer may start later, through its parent's replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drain {
    /// The region.
    pub region: RegionId,
    /// The neighbour.
    pub ended: EndedRegion,
    /// The region with the neighbour's keys.
    pub merged: Arc<RegionDescriptor>,
}

/// The peer's region has ended in another one. The machine has ended, as with [`ApplySnapshot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Yielded {
    /// The region that has ended.
    pub region: RegionId,
    /// The other one.
    pub to: RegionId,
    /// Whether the peer's data differ from most others'.
    pub is_quarantined: bool,
}

/// The region has passed the epoch under which it could absorb a frozen neighbour. The driver sends the neighbour's
/// peer an [`RangeInput::Decline`](crate::RangeInput::Decline).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decline {
    /// The neighbour.
    pub source: RegionId,
    /// The entry that froze the neighbour.
    pub freeze: LogIndex,
    /// What this peer knows.
    pub evidence: Evidence,
}

/// A neighbour has ended in the region, and its records are deleted from S. The driver updates the table of regions in
/// one step: the region has its new range, and the neighbour is gone. Then it removes the rest of the neighbour's peer,
/// without the keys (D9).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Absorbed {
    /// The region with the neighbour's keys.
    pub descriptor: Arc<RegionDescriptor>,
    /// The neighbour.
    pub ended: EndedRegion,
    /// The neighbour's peer on this store.
    pub source_peer: PeerId,
}

/// Replicas of a region differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inconsistency {
    /// The region as it was at that index.
    pub descriptor: Arc<RegionDescriptor>,
    /// This store's peer.
    pub peer: PeerId,
    /// The index at which they were hashed.
    pub index: LogIndex,
    /// This replica's hash.
    pub ours: u64,
    /// The leader's hash. On a leader that differs from most voters and has stopped leading, the hash of these voters.
    pub leaders: u64,
}

/// Build a snapshot of the region for a member. Data, descriptor and applied index must come from one snapshot of the
/// state engine, taken after this effect. Then return [`Completion::SnapshotBuilt`](crate::Completion::SnapshotBuilt),
/// also after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BuildSnapshot {
    /// The region.
    pub region: RegionId,
    /// The `RawNode` that asks.
    pub generation: Generation,
    /// The member that needs the snapshot. A member has one snapshot at a time.
    pub to: Peer,
    /// The lowest useful applied index.
    pub at_least: LogIndex,
    /// Whether the snapshot is useful only without files, because the receiver's disk is full.
    pub must_be_tiny: bool,
}

/// Send a finished snapshot to the member's store: first the message, then the data. Then return
/// [`Completion::SnapshotSent`](crate::Completion::SnapshotSent), also after a failure, because raft sends the member
/// nothing else until then.
#[derive(Clone, Debug, PartialEq)]
pub struct SendSnapshot {
    /// The `RawNode` that sends.
    pub generation: Generation,
    /// Raft's message. The receiver's machine gets it after the data have arrived and are verified.
    pub message: RegionMessage,
    /// The snapshot's index.
    pub index: LogIndex,
}

/// A snapshot for a member is no longer needed. Stop building or sending it, and delete it. No result is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CancelSnapshot {
    /// The region.
    pub region: RegionId,
    /// The member.
    pub to: PeerId,
}

/// A received snapshot replaces this peer's log and state (D10). The machine has ended: it refuses requests, drops
/// messages, and returns no further effects. The driver, in the order of D10:
/// 1. checks and syncs the files;
/// 2. waits until this peer's writes are complete, and reserves the new range, the old one and those of absorbed
///    regions;
/// 3. fences;
/// 4. writes one synced batch to L: marker, `hard_state`, log reset;
/// 5. clears the reserved ranges, and ingests the files;
/// 6. writes one batch to S: descriptor, `apply_state`, `range_changes`;
/// 7. fences, and deletes the marker with one synced batch to L;
/// 8. creates a new machine from the contents of both engines, with a new generation (D11). This peer may have voted.
///
/// If the driver cannot take the snapshot and has not written the marker yet, it does only step 8. If a restart finds a
/// marker with damaged files, the peer starts [fenced](crate::Restored::fenced).
#[derive(Clone, Debug, PartialEq)]
pub struct ApplySnapshot {
    /// This store's peer.
    pub peer: Peer,
    /// The `RawNode` that ends.
    pub generation: Generation,
    /// The sender. The data are those received from this sender, for this region and index.
    pub from: Peer,
    /// The region before the snapshot. For an uninitialized peer it has no members and no range.
    pub old: Arc<RegionDescriptor>,
    /// The region after the snapshot.
    pub descriptor: RegionDescriptor,
    /// The apply state after the snapshot.
    pub apply_state: ApplyState,
    /// The hard state after the snapshot: the newest term and vote, which may not be in L yet.
    pub hard_state: HardState,
    /// The last changes of the region's range, from the leader's message. Empty from older releases.
    pub range_changes: RangeChanges,
}

/// The peer does not take a received snapshot. Delete its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeclineSnapshot {
    /// The region.
    pub region: RegionId,
    /// Who sent it.
    pub from: Peer,
    /// Its index.
    pub index: LogIndex,
}

/// The peer is no longer a member and must be removed (D9). The machine has ended, as with [`ApplySnapshot`]. The
/// driver, in the order of D9:
/// 1. waits until this peer's writes are complete, and until the children of its splits have started;
/// 2. writes one batch to S, which deletes descriptor and apply state and adds `gone`;
/// 3. fences;
/// 4. writes one synced batch to L, which deletes hard state and log and sets `next_peer`;
/// 5. clears the data;
/// 6. releases range and mailbox.
///
/// A peer without a range has nothing in S, and needs only step 4.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destroy {
    /// The region as this peer knew it; without members for an uninitialized peer.
    pub descriptor: Arc<RegionDescriptor>,
    /// The peer.
    pub peer: PeerId,
    /// The `RawNode` that ends.
    pub generation: Generation,
    /// The smallest id that a future peer of the region may have on this store.
    pub next_peer: PeerId,
    /// Regions that have ended in this one. Their peers on this store are removed together with this peer.
    pub ended: Vec<EndedRegion>,
}

/// A peer's role, leader or term changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The region.
    pub region: RegionId,
    /// The peer's role now.
    pub role: Role,
    /// Its term now.
    pub term: Term,
    /// The leader of that term, if it is certain.
    pub leader: Option<Peer>,
}
