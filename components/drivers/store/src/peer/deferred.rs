//! A follower gives plain writes to apply in batches.
//!
//! No client waits for a follower's apply. A batch of entries needs one task, one apply state and one completion, and
//! its keys are neighbours in the memtable. To the region, deferred entries only look like a slow apply poller.

use raft::eraftpb::MessageType;
use region::{Apply, Completion, Input, StoreInput};

/// A batch is full at so many bytes, however few entries it has.
const FULL_BYTES: usize = 64 << 10;

/// The entries that a region has handed out, and that apply does not have yet.
#[derive(Default)]
pub(super) struct Deferred {
    batch: Option<Apply>,
    bytes: usize,
    /// Whether anything but plain writes has come in this step.
    is_due: bool,
}

impl Deferred {
    /// The region gets an input. A tick, a heartbeat or a request ends the wait.
    pub(super) fn note(&mut self, input: &Input) {
        self.is_due |= match input {
            Input::Message(message) => {
                message.raft.get_msg_type() != MessageType::MsgAppend || message.raft.entries.is_empty()
            }
            Input::Completed(_, Completion::Persisted { .. } | Completion::Applied { .. })
            | Input::Store(StoreInput::FreeDisk { .. } | StoreInput::LogShare { .. }) => false,
            _ => true,
        };
    }

    /// Adds the region's next entries.
    pub(super) fn add(&mut self, apply: Apply) {
        self.is_due |= !apply.waiting.is_empty() || !apply.entries.iter().all(apply::holds_commands);
        self.bytes += apply.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        match &mut self.batch {
            Some(batch) => {
                assert_eq!(batch.generation, apply.generation, "a peer that rests defers no entries");
                batch.entries.extend(apply.entries);
                batch.waiting.extend(apply.waiting);
            }
            None => self.batch = Some(apply),
        }
    }

    /// Ends a step. Returns the batch, unless the batch and the region can both wait.
    pub(super) fn take(&mut self, most_entries: usize, region_can_wait: impl FnOnce() -> bool) -> Option<Apply> {
        let may_grow =
            self.bytes < FULL_BYTES && self.batch.as_ref().is_some_and(|batch| batch.entries.len() < most_entries);
        if may_grow && !self.is_due && region_can_wait() { None } else { std::mem::take(self).batch }
    }
}
