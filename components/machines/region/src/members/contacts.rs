//! Addresses of peers that are not in the region's descriptor.

use std::collections::{BTreeMap, BTreeSet};

use types::{Peer, PeerId};

/// Most peers that are asked between two periodic questions, because an answer has named them.
const MAX_NAMED: usize = 256;

/// The addresses of peers that are not in the descriptor, so that this peer can answer them.
#[derive(Debug)]
pub(super) struct Contacts {
    peers: BTreeMap<PeerId, Peer>,
    /// The peers that answers have named since the last periodic question.
    named: BTreeSet<PeerId>,
    most: usize,
}

impl Contacts {
    pub(super) fn new(most: usize) -> Self {
        Self { peers: BTreeMap::new(), named: BTreeSet::new(), most }
    }

    /// Remembers a peer. The one with the smallest id, which is the oldest, gives way when there are too many.
    pub(super) fn add(&mut self, peer: Peer) {
        self.peers.insert(peer.id, peer);
        if self.peers.len() > self.most {
            self.peers.pop_first();
        }
    }

    /// Remembers a peer that an answer has named. Returns whether to ask it: once until [`Self::forget_answers`],
    /// within a bound.
    pub(super) fn add_named(&mut self, peer: Peer) -> bool {
        self.add(peer);
        if self.named.len() == MAX_NAMED {
            return false;
        }
        self.named.insert(peer.id)
    }

    pub(super) fn forget_answers(&mut self) {
        self.named.clear();
    }

    /// All of them.
    pub(super) fn all(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values()
    }

    /// A peer that was remembered.
    pub(super) fn get(&self, id: PeerId) -> Option<Peer> {
        self.peers.get(&id).copied()
    }
}

#[cfg(test)]
mod tests {
    use types::StoreId;

    use super::*;

    #[test]
    fn answers_bring_a_bounded_number_of_questions() {
        let mut contacts = Contacts::new(16);
        let named = |contacts: &mut Contacts, id| contacts.add_named(Peer::voter(PeerId(id), StoreId(1)));
        let mut added = 0;
        for id in 1..1000 {
            if named(&mut contacts, id) {
                added += 1;
            }
        }
        assert_eq!(added, MAX_NAMED);
        contacts.forget_answers();
        assert!(named(&mut contacts, 1000));
    }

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
