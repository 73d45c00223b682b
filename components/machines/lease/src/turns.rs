//! The regions of a store take turns at a disk whose room holds only one write at a time (D18).
//!
//! For example, GC keeps many writes waiting in one region, and a commit waits in another one. Each region asks again
//! in its own tick. Without turns, the region that ticks first would take the room after every flush.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use types::{Growth, StoreId};

/// The store's own disk, or that of a neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberDisk {
    /// The disk of this store.
    Own,
    /// The disk of a store with which this one shares a region.
    Neighbour(StoreId),
}

/// The first waiting write of a region.
#[derive(Debug)]
pub(crate) struct WaitingWrite {
    pub(crate) growth: Growth,
    pub(crate) bytes: u64,
}

/// The place of a region among those that wait for room. The default is no place, and a drop gives the place up.
#[derive(Debug, Default)]
pub struct Turn(Option<(u64, Arc<WaitingWrite>)>);

/// The regions that wait at each disk.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// By the disk and the number of the turn. An entry counts only while its [`Turn`] keeps the write.
    waiting: BTreeMap<(MemberDisk, u64), Weak<WaitingWrite>>,
    last_number: u64,
}

impl Turns {
    /// Lets a region wait at these disks, and at no others. A region that has waited before keeps its place.
    pub(crate) fn wait(&mut self, turn: &mut Turn, disks: impl IntoIterator<Item = MemberDisk>, write: WaitingWrite) {
        let number = turn.0.as_ref().map_or_else(|| self.next_number(), |(number, _)| *number);
        let write = Arc::new(write);
        self.waiting.extend(disks.into_iter().map(|disk| ((disk, number), Arc::downgrade(&write))));
        turn.0 = Some((number, write));
    }

    /// The write that has waited longest at a disk, if it came before this turn.
    pub(crate) fn first_before(&self, turn: &Turn, disk: MemberDisk) -> Option<Arc<WaitingWrite>> {
        let number = turn.0.as_ref().map_or(u64::MAX, |(number, _)| *number);
        self.waiting.range((disk, 0)..(disk, number)).find_map(|(_, write)| write.upgrade())
    }

    fn next_number(&mut self) -> u64 {
        self.waiting.retain(|_, write| write.strong_count() > 0);
        self.last_number += 1;
        self.last_number
    }
}
