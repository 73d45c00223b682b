//! What a region does when a store cannot read all of its replica (H1).
//!
//! The peer is *damaged*, and each of its messages says so. Its log is whole, so it votes, and it may be elected:
//! perhaps no other voter has all entries. But a damaged leader makes way for a whole voter. Without one it serves
//! the keys that it can read.

use types::{PeerId, PeerRole, planted};

use super::Health;
use crate::core::Core;

impl Health {
    /// Notes what a member says of its replica.
    pub(crate) fn note_damage(&mut self, member: PeerId, is_damaged: bool) {
        if is_damaged {
            self.damaged.insert(member);
        } else {
            self.damaged.remove(&member);
        }
    }

    /// The voter that should lead in the place of this peer, if this peer is damaged.
    pub(crate) fn whole_successor(&self, core: &Core) -> Option<PeerId> {
        if !core.is_damaged() || planted!("damaged-leader-stays") {
            return None;
        }
        self.best_successor(core, |peer| peer.role == PeerRole::Voter && !self.damaged.contains(&peer.id))
    }
}
