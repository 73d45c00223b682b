//! Addresses of peers that are not in the region's descriptor.

use std::collections::BTreeMap;

use raft::eraftpb::MessageType;
use types::{Peer, PeerId, Term};

use crate::machine::Region;
use crate::message::RegionMessage;

/// The addresses of peers that are not in the descriptor, so that this peer can answer them.
#[derive(Debug)]
pub(crate) struct Contacts {
    peers: BTreeMap<PeerId, Peer>,
    most: usize,
}

impl Contacts {
    pub(crate) fn new(most: usize) -> Self {
        Self { peers: BTreeMap::new(), most }
    }

    /// Remembers a peer. The one with the smallest id, which is the oldest, gives way when there are too many.
    pub(crate) fn add(&mut self, peer: Peer) {
        self.peers.insert(peer.id, peer);
        if self.peers.len() > self.most {
            self.peers.pop_first();
        }
    }

    /// All of them.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values()
    }

    /// A peer that was remembered.
    pub(crate) fn get(&self, id: PeerId) -> Option<Peer> {
        self.peers.get(&id).copied()
    }
}

impl Region {
    /// A peer's store, if known. A leader also knows the members that a change has just removed, because its last
    /// messages to them leave after the change.
    pub(crate) fn address(&self, id: PeerId) -> Option<Peer> {
        let removed = || self.leader().and_then(|leader| leader.removed.get(id));
        self.descriptor.peer(id).copied().or_else(|| self.contacts.get(id)).or_else(removed)
    }

    /// Remembers the sender of a message, before raft gets the message.
    pub(crate) fn note_sender(&mut self, message: &RegionMessage) {
        if self.descriptor.peer(message.from.id).is_none() {
            self.contacts.add(message.from);
        }
        if !self.is_initialized() {
            self.member_at = self.member_at.max(message.epoch.conf_ver);
        }
        let leads = matches!(
            message.raft.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );
        if leads && Term(message.raft.term) >= self.standing.term {
            self.note_leader();
        }
        self.note_answer(message);
        self.note_room(message);
    }
}

#[cfg(test)]
mod tests {
    use types::StoreId;

    use super::*;

    #[test]
    fn the_oldest_give_way() {
        let mut contacts = Contacts::new(16);
        for id in 1..=18 {
            contacts.add(Peer::voter(PeerId(id), StoreId(1)));
        }
        assert_eq!([2, 3].map(|id| contacts.get(PeerId(id)).is_some()), [false, true]);
        assert_eq!(contacts.all().count(), 16);
    }
}
