//! Vote requests that arrive before the split has created their receiver.
//!
//! A child campaigns as soon as its parent's leader has applied the split. The child's other peers may start a moment
//! later. If their stores dropped the vote request, the region would have no leader until the next election timeout.

use std::collections::VecDeque;

use parking_lot::Mutex;
use region::{Input, MessageType, RegionMessage};
use types::RegionId;

use super::Lifecycle;

/// Vote requests whose receivers do not exist yet.
pub(super) struct EarlyVotes {
    votes: Mutex<VecDeque<RegionMessage>>,
    most: usize,
}

impl EarlyVotes {
    pub(super) fn new(most: usize) -> Self {
        Self { votes: Mutex::default(), most }
    }

    fn keep(&self, message: RegionMessage) {
        let mut votes = self.votes.lock();
        votes.retain(|vote| (vote.region, vote.from.id) != (message.region, message.from.id));
        if votes.len() == self.most {
            votes.pop_front();
        }
        votes.push_back(message);
    }

    fn take(&self, region: RegionId) -> VecDeque<RegionMessage> {
        let mut votes = self.votes.lock();
        let (found, others) = std::mem::take(&mut *votes).into_iter().partition(|vote| vote.region == region);
        *votes = others;
        found
    }
}

impl Lifecycle {
    /// Keeps a message without a receiver, if it is a vote request.
    pub(super) fn keep_early_vote(&self, message: RegionMessage) {
        if message.raft.get_msg_type() != MessageType::MsgRequestVote {
            return;
        }
        let region = message.region;
        self.early.keep(message);
        // After `keep`: the receiver may have started in between, and may have missed the request.
        if self.router.raft().mailbox_len(region.0).is_some() {
            self.deliver_early_votes(region);
        }
    }

    /// Gives a new peer the vote requests that arrived before it.
    pub(super) fn deliver_early_votes(&self, region: RegionId) {
        for message in self.early.take(region) {
            // If the mailbox is full, the request is lost, and the candidate asks again.
            self.router.send(region, Input::Message(Box::new(message)));
        }
    }
}
