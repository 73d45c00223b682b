//! The memory budget for the gaps and tallies (cached facts about ranges) of all leaders of a store (G4).

use std::collections::BTreeMap;
use std::sync::Weak;

use super::Gaps;

/// The shares of the tenures that have gaps or tallies. The share of an ended tenure stays until it is the oldest one.
#[derive(Default)]
pub(crate) struct GapRoom {
    /// Each share by its number, with its bytes. A share that grows gets a new number.
    shares: BTreeMap<u64, (Weak<Gaps>, usize)>,
    next_number: u64,
    bytes: usize,
}

/// A tenure's part of the room.
#[derive(Clone, Copy)]
pub(super) struct Share {
    pub(super) number: u64,
    pub(super) bytes: usize,
}

impl GapRoom {
    /// Gives a tenure a new share in the place of its old one.
    pub(super) fn replace(&mut self, old: Option<Share>, owner: Weak<Gaps>, bytes: usize) -> Share {
        let freed = old.and_then(|old| self.shares.remove(&old.number)).map_or(0, |(_, bytes)| bytes);
        self.bytes = self.bytes - freed + bytes;
        let number = self.next_number;
        self.next_number += 1;
        self.shares.insert(number, (owner, bytes));
        Share { number, bytes }
    }

    /// Takes the oldest shares away until the others fit. Returns their numbers and their owners.
    pub(super) fn trim(&mut self, max_bytes: usize) -> Vec<(u64, Weak<Gaps>)> {
        let mut taken = Vec::new();
        while self.bytes > max_bytes {
            let (number, (owner, bytes)) = self.shares.pop_first().expect("a byte belongs to a share");
            self.bytes -= bytes;
            taken.push((number, owner));
        }
        taken
    }
}
