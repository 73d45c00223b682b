//! Creating, replacing and removing peers while the store runs.
//!
//! A split, a message, a snapshot and a removal all ask [`Claims`] before they create, replace or remove a peer. There
//! are two kinds of changes:
//! - **Removals ([`removal`]) and snapshots ([`replacement`])** cannot be replayed from a raft log. They are machines
//!   of durable steps, and one thread per store does the steps one at a time (D6). After a crash between two steps, the
//!   restart continues from what L and S hold (D8, `restart`).
//! - **Splits ([`births`]) and merges ([`merges`])** replay from the raft log. Children start in the round of their
//!   parent. A merged region's peer is removed after its neighbour has the keys.
//!
//! Several operations can be under way at once, and those that wait for a fence (D4) share one flush. Each operation
//! reserves its key ranges from beginning to end, so two operations never touch the same keys.

pub(crate) mod births;
pub(crate) mod claims;
mod early;
mod ends;
pub(crate) mod merges;
pub(crate) mod newcomers;
pub(crate) mod removal;
pub(crate) mod replacement;
pub(crate) mod sources;
pub(crate) mod start;
mod steps;
mod worker;

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};
use region::{ApplySnapshot, Destroy, RegionMessage};
use types::{Capacities, KeyRange, PeerId, RegionId};

use early::EarlyVotes;

pub(crate) use claims::{Claim, Claims, Standing};
pub(crate) use steps::{StateWriter, clear, holds_keys, install};
pub(crate) use worker::LifecycleWorker;

/// A task for the lifecycle's queue.
pub(crate) enum Task {
    /// A message for a region without a peer on this store. The message may create the peer.
    Stranger(Box<RegionMessage>),
    /// Replaces a peer's log and state by a received snapshot. The peer's machine has ended, and its writes are
    /// complete.
    Replace(Box<ApplySnapshot>),
    /// Removes a peer. The peer's machine has ended, and its writes are complete.
    Remove(Box<Destroy>),
    /// Removes the rest of a peer whose region has ended in its neighbour. The neighbour has the keys.
    Bury {
        /// The region.
        region: RegionId,
        /// The peer.
        peer: PeerId,
    },
    /// Clears a range, if no region owns it by then. A split created the range for a child that this store may not
    /// have.
    Clear(KeyRange),
}

/// The store's claims, and the way into its queue.
pub(crate) struct Lifecycle {
    pub(crate) claims: Arc<Claims>,
    tasks: Sender<Task>,
    queue: Receiver<Task>,
    early: EarlyVotes,
    most_strangers: usize,
}

impl Lifecycle {
    pub(crate) fn new(claims: Claims, capacities: &Capacities) -> Self {
        let (tasks, queue) = unbounded();
        let early = EarlyVotes::new(capacities.early_votes);
        Self { claims: Arc::new(claims), tasks, queue, early, most_strangers: capacities.strangers }
    }

    /// Puts a task into the queue; bounded by the number of regions.
    pub(crate) fn push(&self, task: Task) {
        self.tasks.send(task).expect("the queue's other end lives as long as this one");
    }

    /// Takes a message for a region without a peer here, if the message may create the peer. False when the message is
    /// dropped.
    pub(crate) fn stranger(&self, message: Box<RegionMessage>) -> bool {
        let taken = message.may_make_a_peer() && self.queue.len() < self.most_strangers;
        if taken {
            self.push(Task::Stranger(message));
        }
        taken
    }

    /// How many tasks wait.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn queue(&self) -> &Receiver<Task> {
        &self.queue
    }
}
