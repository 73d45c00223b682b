//! A follower takes only the missed entries for which its store has space (D18).
//!
//! A member that is behind gets many entries at once, and its leader may ignore disks. So the limit holds whether the
//! disk is full or not. The leader sends the other entries again.

use raft::eraftpb::{Message, MessageType};

use super::disks::withhold_growth;
use crate::core::Core;

/// The space on the store's disk for the entries of the next append.
#[derive(Debug, Default)]
pub(crate) struct EntrySpace {
    /// `None` if all of them fit.
    bytes: Option<u64>,
    /// Whether an append did not fit since the leader's last heartbeat.
    is_paused: bool,
}

impl EntrySpace {
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.bytes
    }

    pub(crate) fn set_bytes(&mut self, bytes: Option<u64>) {
        self.bytes = bytes;
    }

    /// Removes from a leader's append the entries that do not fit, if the region has committed without this member.
    /// Otherwise the entries may depend on this member, and stay. False if the message must be dropped.
    pub(crate) fn admit(&mut self, core: &Core, message: &mut Message) -> bool {
        let log = &core.raft().raft_log;
        let committed = message.commit;
        self.is_paused &= message.get_msg_type() != MessageType::MsgHeartbeat;
        if message.get_msg_type() != MessageType::MsgAppend || self.bytes.is_none() && !self.is_paused {
            return true;
        }
        // Raft refuses an append after a gap, and the leader then sends the missing entries at once.
        if message.index > log.committed && !log.match_term(message.index, message.log_term) {
            return !self.is_paused;
        }
        let Some(mut space) = self.bytes else { return true };
        // An append that has waited in a queue has an old commit index. It may still show that this member is behind.
        let is_behind = committed > log.persisted;
        let is_admitted = withhold_growth(message, |entry| {
            // A leader that has lost an acknowledgement repeats entries, until the member answers.
            if entry.index <= log.committed || log.match_term(entry.index, entry.term) {
                return false;
            }
            let bytes = entry.data.len() as u64;
            // The leader counts on a member whose disk is not full, so no entry is too large for this member.
            let fits = bytes <= space || space > 0 && !core.is_disk_full();
            space = space.saturating_sub(bytes);
            !fits && (is_behind || entry.index <= committed)
        });
        self.is_paused |= !is_admitted;
        is_admitted
    }
}
