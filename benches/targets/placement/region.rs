//! A region of the model: how it obeys, and what its leader reports.

use std::sync::Arc;

use bytes::Bytes;
use placement::{CommandKind, DownPeer, Rates, RegionCommand, RegionLoad, RegionReport, Sample};
use types::{
    KeyRange, MemberChange, MemberChangeKind, Peer, PeerId, PeerRole, RegionDescriptor, RegionEpoch, RegionId, StoreId,
    Term,
};

/// The length of a border between two rows of an SQL table, as such clients encode it.
const KEY_BYTES: usize = 27;

/// A region never has more members in the model, so its list of members never grows.
const MOST_MEMBERS: usize = 5;

/// What a command did.
pub enum Effect {
    /// Nothing: it was stale, or was refused.
    None,
    /// The leader or a role has changed.
    Changed,
    /// A store has a new learner, which needs a copy.
    Added(StoreId),
    /// A store has lost its peer.
    Removed(StoreId),
}

/// A region. Its keys follow from its id.
pub struct Region {
    pub id: RegionId,
    pub peers: Vec<Peer>,
    pub leader: StoreId,
    pub bytes: u64,
    pub rates: Rates,
    /// The learner whose copy is under way.
    pub copying: Option<PeerId>,
    is_last: bool,
    conf_ver: u64,
    term: Term,
}

impl Region {
    /// One of the regions with ids from 1 to `count`.
    pub fn new(id: RegionId, count: u64, members: &[Peer], leader: StoreId, bytes: u64, rates: Rates) -> Self {
        let mut peers = Vec::with_capacity(MOST_MEMBERS);
        peers.extend(members);
        Self { id, peers, leader, bytes, rates, copying: None, is_last: id.0 == count, conf_ver: 1, term: Term(6) }
    }

    pub fn elect(&mut self, leader: StoreId) {
        (self.leader, self.term) = (leader, Term(self.term.0 + 1));
    }

    pub fn obey(&mut self, command: &RegionCommand, is_alive: impl Fn(StoreId) -> bool) -> Effect {
        if command.epoch != self.epoch() || command.leader.store_id != self.leader || !is_alive(self.leader) {
            return Effect::None;
        }
        match &command.kind {
            CommandKind::TransferLeader(to) => match to.iter().find(|peer| is_alive(peer.store_id)) {
                Some(successor) => self.elect(successor.store_id),
                None => return Effect::None,
            },
            CommandKind::ChangePeer(change) => return self.change(*change),
            CommandKind::ChangePeers(changes) => match changes[..] {
                // A leader does not make its own demotion final.
                [] if self.leading().role == PeerRole::DemotingVoter => return Effect::None,
                [] => self.leave_joint(),
                [change] => return self.change(change),
                _ => changes.iter().for_each(|change| self.enter_joint(*change)),
            },
            CommandKind::Split(_) | CommandKind::Merge(_) => panic!("no region of the model needs {command:?}"),
        }
        Effect::Changed
    }

    fn change(&mut self, change: MemberChange) -> Effect {
        self.conf_ver += 1;
        match (change.kind, self.peers.iter().position(|peer| peer.id == change.peer)) {
            (MemberChangeKind::Learn, None) => {
                self.peers.push(Peer { id: change.peer, store_id: change.store, role: PeerRole::Learner });
                self.copying = Some(change.peer);
                return Effect::Added(change.store);
            }
            (MemberChangeKind::Remove, Some(at)) if change.store != self.leader => {
                return Effect::Removed(self.peers.remove(at).store_id);
            }
            (MemberChangeKind::Learn, Some(at)) => self.peers[at].role = PeerRole::Learner,
            (MemberChangeKind::Vote, Some(at)) => self.peers[at].role = PeerRole::Voter,
            _ => panic!("region {} cannot {change}", self.id),
        }
        Effect::Changed
    }

    fn enter_joint(&mut self, change: MemberChange) {
        let peer = self.peers.iter_mut().find(|peer| peer.id == change.peer).expect("only members change their roles");
        let is_incoming = change.kind == MemberChangeKind::Vote;
        peer.role = if is_incoming { PeerRole::IncomingVoter } else { PeerRole::DemotingVoter };
        self.conf_ver += 1;
    }

    fn leave_joint(&mut self) {
        for peer in &mut self.peers {
            let role = if peer.role.votes_afterwards() { PeerRole::Voter } else { PeerRole::Learner };
            self.conf_ver += u64::from(role != peer.role);
            peer.role = role;
        }
    }

    fn leading(&self) -> Peer {
        *self.peers.iter().find(|peer| peer.store_id == self.leader).expect("the leader is a member")
    }

    fn epoch(&self) -> RegionEpoch {
        RegionEpoch { conf_ver: self.conf_ver, version: 1 }
    }

    /// A report about so many seconds. Each part is allocated anew, as if it came from the network. A peer on a lost
    /// store is both down and pending, as it is once its leader has cut the log.
    pub fn report(&self, seconds: u32, lost_for_seconds: impl Fn(StoreId) -> Option<u64>) -> RegionReport {
        let start = if self.id.0 == 1 { Bytes::new() } else { key(self.id.0) };
        let end = if self.is_last { Bytes::new() } else { key(self.id.0 + 1) };
        let mut peers = Vec::new();
        self.peers.iter().for_each(|peer| peers.push(*peer));
        let down = |peer: &Peer| Some(DownPeer { peer: *peer, down_seconds: lost_for_seconds(peer.store_id)? });
        let is_pending = |peer: &&Peer| self.copying == Some(peer.id) || lost_for_seconds(peer.store_id).is_some();
        let requests = u64::from(self.rates.reads + self.rates.writes) * u64::from(seconds);
        let load = RegionLoad::over(seconds.into(), requests, requests * 256);
        RegionReport {
            descriptor: Arc::new(RegionDescriptor {
                id: self.id,
                range: KeyRange { start, end },
                epoch: self.epoch(),
                peers,
            }),
            leader: self.leading(),
            term: self.term,
            down_peers: self.peers.iter().filter_map(down).collect(),
            pending_peers: self.peers.iter().filter(is_pending).copied().collect(),
            approximate_bytes: self.bytes,
            approximate_keys: self.bytes >> 8,
            load,
            sample: load.map(|_| Sample { rates: self.rates, seconds }),
            ..RegionReport::default()
        }
    }
}

/// The first key of a region.
fn key(id: u64) -> Bytes {
    let mut key = [b't'; KEY_BYTES];
    key[KEY_BYTES - 8..].copy_from_slice(&id.to_be_bytes());
    Bytes::copy_from_slice(&key)
}
