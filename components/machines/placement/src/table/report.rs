//! A region as its leader reports it.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::{Peer, PeerId, PeerRole, RegionDescriptor, RegionId, StoreId, Term};

use super::few::Few;
use super::rates::Sample;

/// A region that claims to be larger counts as that large, so that sums stay sums.
const LARGEST_REGION_BYTES: u64 = 1 << 40;

/// A peer that does not answer its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownPeer {
    /// The peer.
    pub peer: Peer,
    /// For how long, in seconds.
    pub down_seconds: u64,
}

/// What a region serves in a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionLoad {
    /// Reads and writes.
    pub requests_per_second: u64,
    /// Bytes read and written.
    pub bytes_per_second: u64,
}

impl RegionLoad {
    /// A report about fewer seconds tells no traffic. The next longer one has it.
    pub const MIN_SECONDS: u64 = 3;

    /// The load of a region that served so much in so many seconds; `None` if the time is too short.
    pub fn over(seconds: u64, requests: u64, bytes: u64) -> Option<Self> {
        (seconds >= Self::MIN_SECONDS)
            .then(|| Self { requests_per_second: requests / seconds, bytes_per_second: bytes / seconds })
    }

    /// The load of two regions together; `None` if one of the loads is unknown.
    pub fn sum(left: Option<Self>, right: Option<Self>) -> Option<Self> {
        left.zip(right).map(|(left, right)| Self {
            requests_per_second: left.requests_per_second.saturating_add(right.requests_per_second),
            bytes_per_second: left.bytes_per_second.saturating_add(right.bytes_per_second),
        })
    }
}

/// The traffic of a region since the report before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// Bytes written.
    pub bytes_written: u64,
    /// Keys written.
    pub keys_written: u64,
    /// Bytes read.
    pub bytes_read: u64,
    /// Keys read.
    pub keys_read: u64,
}

/// What the leader of a region reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionReport {
    /// The region.
    pub descriptor: Arc<RegionDescriptor>,
    /// The leader.
    pub leader: Peer,
    /// Its term.
    pub term: Term,
    /// Peers that do not answer.
    pub down_peers: Few<DownPeer>,
    /// Peers that have not caught up.
    pub pending_peers: Few<Peer>,
    /// About how many bytes the region holds; zero when unknown.
    pub approximate_bytes: u64,
    /// About how many keys it holds; zero when unknown.
    pub approximate_keys: u64,
    /// The traffic since the report before.
    pub flow: Flow,
    /// The load; `None` when the report is about too short a time.
    pub load: Option<RegionLoad>,
    /// The reads and writes since the report before; `None` when the report is about too short a time.
    pub sample: Option<Sample>,
}

impl RegionReport {
    /// The region's id.
    pub fn id(&self) -> RegionId {
        self.descriptor.id
    }

    /// Whether it is the system region.
    pub fn is_system(&self) -> bool {
        self.descriptor.is_system()
    }

    /// About how many bytes it holds, within reason.
    pub fn bytes(&self) -> u64 {
        self.approximate_bytes.min(LARGEST_REGION_BYTES)
    }

    /// The member on a store.
    pub fn peer_on(&self, store: StoreId) -> Option<Peer> {
        self.descriptor.peer_on(store).copied()
    }

    /// Members that vote, in or out of a joint configuration.
    pub fn voters(&self) -> impl Iterator<Item = Peer> {
        self.descriptor.peers.iter().copied().filter(|peer| peer.role != PeerRole::Learner)
    }

    /// Members that do not vote.
    pub fn learners(&self) -> impl Iterator<Item = Peer> {
        self.descriptor.peers.iter().copied().filter(|peer| peer.role == PeerRole::Learner)
    }

    /// The stores that have a member.
    pub fn stores(&self) -> impl Iterator<Item = StoreId> {
        self.descriptor.peers.iter().map(|peer| peer.store_id)
    }

    /// Whether it is between two configurations.
    pub fn is_joint(&self) -> bool {
        let is_joint = |peer: &Peer| matches!(peer.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter);
        self.descriptor.peers.iter().any(is_joint)
    }

    /// Whether a member has not caught up.
    pub fn is_pending(&self, peer: PeerId) -> bool {
        self.pending_peers.iter().any(|pending| pending.id == peer)
    }

    /// For how many seconds a member has not answered.
    pub fn down_seconds(&self, peer: PeerId) -> Option<u64> {
        self.down_peers.iter().find(|down| down.peer.id == peer).map(|down| down.down_seconds)
    }

    /// Whether a member answers and has caught up.
    pub fn keeps_up(&self, peer: PeerId) -> bool {
        !self.is_pending(peer) && self.down_seconds(peer).is_none()
    }

    /// Why no leader can have sent this report; `None` if it is well formed.
    pub(super) fn defect(&self) -> Option<&'static str> {
        let RegionDescriptor { id, range, epoch, peers } = &*self.descriptor;
        let checks = [
            (*id == RegionId(0), "its id must not be 0"),
            (!range.fits_a_region(), "its range must hold a key"),
            (epoch.version == 0 || epoch.conf_ver == 0, "its epoch must begin at 1"),
            (self.stores().collect::<BTreeSet<_>>().len() != peers.len(), "it must have one peer on a store at most"),
            (
                self.peer_on(self.leader.store_id).is_none_or(|peer| peer.id != self.leader.id),
                "its leader must be one of its peers",
            ),
        ];
        checks.into_iter().find_map(|(is_so, reason)| is_so.then_some(reason))
    }

    /// Leaves only members in the lists of down and pending peers, and each member once.
    pub(super) fn retain_members(&mut self) {
        if self.pending_peers.is_empty() && self.down_peers.is_empty() {
            return;
        }
        let members: BTreeSet<PeerId> = self.descriptor.peers.iter().map(|peer| peer.id).collect();
        let mut not_pending = members.clone();
        let mut not_down = members;
        let mut pending_peers = Vec::new();
        for peer in self.pending_peers.iter() {
            if not_pending.remove(&peer.id) {
                pending_peers.push(*peer);
            }
        }
        let mut down_peers = Vec::new();
        for down in self.down_peers.iter() {
            if not_down.remove(&down.peer.id) {
                down_peers.push(*down);
            }
        }
        self.pending_peers = pending_peers.into_iter().collect();
        self.down_peers = down_peers.into_iter().collect();
    }
}
