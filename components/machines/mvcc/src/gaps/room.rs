//! One memory budget for the caches of all leaders of a store (G4). These are their gaps (ranges of deleted keys that
//! scans skip), and their cached counts (the numbers of keys in ranges that were counted before).
//!
//! Each *tenure* (one peer's leadership of one range in one term) reserves a *share* of the budget. When the budget is
//! exceeded, the shares that grew longest ago are evicted.

use std::collections::BTreeMap;
use std::sync::Weak;

use super::Gaps;

/// The shares of the tenures that have gaps or cached counts. The share of an ended tenure stays until it is evicted as
/// the oldest one.
#[derive(Default)]
pub(crate) struct GapRoom {
    /// The owner and the bytes of each share, by the share's number. A share that grows gets a new number, so the first
    /// entry is the one to evict.
    shares: BTreeMap<u64, (Weak<Gaps>, usize)>,
    next_number: u64,
    bytes: usize,
}

/// A tenure's reservation in the budget.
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

    /// Evicts the oldest shares until the others fit into `max_bytes`. Returns the numbers and owners of the evicted
    /// shares. The caller must clear the caches of these owners.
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
