//! Old entries for members that are behind.
//!
//! Raft reads a follower's next entries on the thread that steps the region, and as many as the follower may have on
//! their way. But all regions of the poller would wait for the disk (V5), and all regions together would send more than
//! the follower's store takes (H8). So raft gets the answer that the entries are not available yet. `log::laggards`
//! brings them piece by piece.

use std::collections::BTreeSet;

use engine::Entry;
use types::{LogIndex, PeerId};

use super::Core;
use crate::contract::ReadLog;

/// The first indexes of the pieces that raft wants, and the piece that raft may take now.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    pub(super) wanted: BTreeSet<LogIndex>,
    here: Vec<Entry>,
}

impl Pieces {
    /// The entries from an index to another one (excluded), if they have just come: at least one, or none.
    pub(super) fn find(&self, low: LogIndex, high: LogIndex) -> Option<Vec<Entry>> {
        self.here.first().filter(|first| first.index == low.0)?;
        Some(self.here.iter().take_while(|entry| entry.index < high.0).cloned().collect())
    }
}

impl Core {
    /// Whether raft has asked for a piece in vain.
    pub(crate) fn wants_pieces(&mut self) -> bool {
        !self.node.mut_store().pieces.get_mut().wanted.is_empty()
    }

    /// The first indexes of those pieces.
    pub(crate) fn take_wanted_pieces(&mut self) -> BTreeSet<LogIndex> {
        std::mem::take(&mut self.node.mut_store().pieces.get_mut().wanted)
    }

    /// The piece that begins at an index, or the order to read it. The piece is empty if raft needs none: the entries
    /// are compacted, or raft still holds them itself.
    pub(crate) fn piece(&self, low: LogIndex, max_bytes: u64) -> Result<Vec<Entry>, ReadLog> {
        let storage = self.storage();
        let end = LogIndex(self.node.raft.raft_log.unstable.offset);
        if low <= storage.apply_state().truncated || low >= end {
            return Ok(Vec::new());
        }
        let high = storage.cached_from(end);
        if low >= high {
            return Ok(storage.slice(low, end, max_bytes));
        }
        let (region, peer, generation) = (self.descriptor.id, self.peer.id, self.generation);
        Err(ReadLog { region, peer, generation, term: self.term(), low, high, max_bytes })
    }

    /// Lets raft send a member one append, for which it may take these entries.
    pub(crate) fn send_piece(&mut self, member: PeerId, entries: Vec<Entry>) {
        self.node.mut_store().pieces.get_mut().here = entries;
        self.node.raft.send_append(member.0);
        self.node.mut_store().pieces.get_mut().here = Vec::new();
    }
}
