//! Reads of the log for members that are behind.
//!
//! Raft reads a follower's next entries on the thread that steps the region. If the entries are no longer in the cache,
//! they are in the log engine, and all regions of the poller would wait for the disk (V5). So raft gets the answer that
//! the entries are not available yet. A worker reads them, and then raft asks again.

use std::collections::BTreeMap;

use engine::{EngineError, Entry};
use raft::{GetEntriesContext, StateRole};
use types::{LogIndex, Term};

use super::Core;
use crate::contract::{Effect, ReadLog, RegionError};

/// Most questions of raft that wait for a piece. Raft repeats a further one at the answer to the next heartbeat.
const MAX_WAITING: usize = 16;

/// A piece of the log that raft wants.
#[derive(Debug)]
struct Wanted {
    high: LogIndex,
    max_bytes: u64,
    is_ordered: bool,
    waiting: Vec<GetEntriesContext>,
}

/// The pieces that raft wants, by their first index, and the one that has come.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    wanted: BTreeMap<LogIndex, Wanted>,
    here: Vec<Entry>,
}

impl Pieces {
    /// The entries from an index to another one (excluded), if they have just come: at least one, or none.
    pub(super) fn find(&self, low: LogIndex, high: LogIndex) -> Option<Vec<Entry>> {
        self.here.first().filter(|first| first.index == low.0)?;
        Some(self.here.iter().take_while(|entry| entry.index < high.0).cloned().collect())
    }

    /// Raft wants a piece and waits for it. While raft takes a piece the next one is not ordered: raft asks for that
    /// one at the member's answer, so that no more is on its way than the member takes.
    pub(super) fn want(&mut self, low: LogIndex, high: LogIndex, max_bytes: u64, context: GetEntriesContext) {
        if !self.here.is_empty() {
            return;
        }
        let new = || Wanted { high, max_bytes, is_ordered: false, waiting: Vec::new() };
        let waiting = &mut self.wanted.entry(low).or_insert_with(new).waiting;
        if waiting.len() < MAX_WAITING {
            waiting.push(context);
        }
    }
}

impl Core {
    /// Orders the pieces that raft has asked for.
    pub(crate) fn order_log_reads(&mut self, effects: &mut Vec<Effect>) {
        let region = self.descriptor.id;
        let peer = self.peer.id;
        let generation = self.generation;
        let term = Term(self.node.raft.term);
        let pieces = self.node.mut_store().pieces.get_mut();
        for (low, wanted) in pieces.wanted.iter_mut().filter(|(_, wanted)| !wanted.is_ordered) {
            wanted.is_ordered = true;
            let low = *low;
            let high = wanted.high;
            let max_bytes = wanted.max_bytes;
            effects.push(Effect::ReadLog(ReadLog { region, peer, generation, term, low, high, max_bytes }));
        }
    }

    /// A piece has come: none when the log is compacted so far, or no worker had time to read.
    pub(crate) fn on_log_read(
        &mut self,
        term: Term,
        low: LogIndex,
        read: Result<Vec<Entry>, EngineError>,
    ) -> Result<(), RegionError> {
        let pieces = self.node.mut_store().pieces.get_mut();
        let Some(Wanted { waiting, .. }) = pieces.wanted.remove(&low) else { return Ok(()) };
        let entries = read?;
        // A leader's log is the same for a whole term. Before and after that term other leaders may have replaced these
        // entries.
        let is_sound = self.node.raft.term == term.0 && self.node.raft.state == StateRole::Leader;
        if !is_sound || entries.is_empty() {
            return Ok(());
        }
        self.node.mut_store().pieces.get_mut().here = entries;
        waiting.into_iter().for_each(|context| self.node.on_entries_fetched(context));
        self.node.mut_store().pieces.get_mut().here = Vec::new();
        Ok(())
    }
}
