//! A leader brings members up to date, within the window of each member's store (H8).
//!
//! A piece of the log gets a send permit, is read, is sent, and keeps the permit until the member has answered. The
//! permits end with the leadership.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::Entry;
use lease::{SendPermit, Urgency};
use raft::ProgressState;
use types::{LogIndex, Peer, PeerId};

use super::Log;
use crate::contract::{Effect, entries_bytes, is_quorum};
use crate::core::{Core, PROBE_PARTS};

/// A piece without an answer frees its bytes after so many election timeouts.
const ANSWER_TIMEOUTS: u32 = 2;

/// The members that get old entries.
#[derive(Debug, Default)]
pub(crate) struct Laggards(BTreeMap<PeerId, Laggard>);

#[derive(Debug, Default)]
struct Laggard {
    next: Option<NextPiece>,
    sent: Vec<SentPiece>,
}

#[derive(Debug)]
struct NextPiece {
    /// `None` if no window applies.
    permit: Option<SendPermit>,
    max_bytes: u64,
    /// The first index, while a worker reads the piece.
    reading: Option<LogIndex>,
}

#[derive(Debug)]
struct SentPiece {
    last: LogIndex,
    ticks: u32,
    _permit: SendPermit,
}

impl Laggards {
    /// Frees the bytes of answered pieces, and begins the pieces that raft has asked for.
    #[inline]
    pub(crate) fn drive(&mut self, core: &mut Core, log: &Log, effects: &mut Vec<Effect>) {
        if core.wants_pieces() || !self.0.is_empty() {
            self.drive_members(core, log, effects);
        }
    }

    #[cold]
    fn drive_members(&mut self, core: &mut Core, log: &Log, effects: &mut Vec<Effect>) {
        let wanted = core.take_wanted_pieces();
        let descriptor = Arc::clone(core.descriptor());
        let own = core.peer().id;
        for member in descriptor.peers.iter().filter(|member| member.id != own) {
            let Some(progress) = core.progress(member.id) else { continue };
            let (matched, low) = (LogIndex(progress.matched), LogIndex(progress.next_idx));
            let is_read = self.0.values().any(|other| other.reading() == Some(low));
            let laggard = self.0.entry(member.id).or_default();
            // After a refusal raft goes back, and the pieces behind that point will get no answer.
            laggard.sent.retain(|piece| matched < piece.last && piece.last < low);
            if progress.is_paused() {
                laggard.next.take_if(|next| next.reading.is_none());
            } else if laggard.next.is_none() && wanted.contains(&low) {
                laggard.next = Some(NextPiece::new(core, log, member));
            }
            let Some(next) = laggard.next.as_mut().filter(|next| next.may_begin()) else { continue };
            match core.piece(low, next.max_bytes) {
                Ok(entries) => laggard.send(core, member.id, entries),
                Err(read) => {
                    next.reading = Some(low);
                    effects.extend((!is_read).then_some(Effect::ReadLog(read)));
                }
            }
        }
        self.0
            .retain(|member, laggard| core.is_member(*member) && (laggard.next.is_some() || !laggard.sent.is_empty()));
    }

    /// A worker has read a piece. It is empty if the log is compacted so far, or if no worker had time. Raft then asks
    /// again at the answer to the next heartbeat.
    pub(crate) fn on_read(&mut self, core: &mut Core, low: LogIndex, entries: &[Entry]) {
        for (member, laggard) in self.0.iter_mut().filter(|(_, laggard)| laggard.reading() == Some(low)) {
            if entries.is_empty() || core.progress(*member).is_none() {
                laggard.next = None;
            } else {
                laggard.send(core, *member, entries.to_vec());
            }
        }
    }

    /// One tick passed.
    pub(crate) fn tick(&mut self, core: &Core) {
        for (member, laggard) in &mut self.0 {
            laggard.sent.iter_mut().for_each(|piece| piece.ticks += 1);
            laggard.sent.retain(|piece| piece.ticks <= core.election_timeouts(ANSWER_TIMEOUTS));
            // Another member may have failed during the wait.
            if let Some(permit) = laggard.next.as_mut().and_then(|next| next.permit.as_mut()) {
                permit.set_urgency(urgency(core, *member));
            }
        }
    }
}

impl Laggard {
    fn reading(&self) -> Option<LogIndex> {
        self.next.as_ref()?.reading
    }

    fn send(&mut self, core: &mut Core, member: PeerId, entries: Vec<Entry>) {
        let permit = self.next.take().and_then(|next| next.permit);
        let next_index = |core: &Core| core.progress(member).map_or(0, |progress| progress.next_idx);
        let low = next_index(core);
        let bytes = entries_bytes(&entries);
        core.send_piece(member, entries);
        // A probe leaves the index where it is. It is small, and needs no permit on its way.
        if let Some(mut permit) = permit.filter(|_| next_index(core) > low) {
            permit.resize(bytes);
            self.sent.push(SentPiece { last: LogIndex(next_index(core) - 1), ticks: 0, _permit: permit });
        }
    }
}

impl NextPiece {
    fn new(core: &Core, log: &Log, member: &Peer) -> Self {
        let is_probe = core.progress(member.id).is_some_and(|progress| progress.state == ProgressState::Probe);
        let max_bytes = core.config().max_message_bytes / if is_probe { PROBE_PARTS } else { 1 };
        // Users' data must not delay the coordinator's few records (C1).
        let Some(neighbours) = core.neighbours().filter(|_| !core.descriptor().is_system()) else {
            return Self { permit: None, max_bytes, reading: None };
        };
        let windows = neighbours.windows();
        let max_bytes = max_bytes.min(windows.bytes(member.store_id));
        // A piece has at least one entry, whose size is unknown before it is read.
        let mean_entry_bytes = log.bytes() / (core.last_index().0 - core.apply_state().truncated.0).max(1);
        let bytes = max_bytes.max(mean_entry_bytes);
        let permit = windows.ask(member.store_id, core.region(), bytes, urgency(core, member.id));
        Self { permit: Some(permit), max_bytes, reading: None }
    }

    fn may_begin(&self) -> bool {
        self.reading.is_none() && self.permit.as_ref().is_none_or(SendPermit::is_granted)
    }
}

/// Whether the region can commit without a member.
fn urgency(core: &Core, member: PeerId) -> Urgency {
    let keeps_up = |peer: &Peer| core.matched(peer.id) >= core.committed() && core.silence_of(peer.store_id).is_none();
    let counts = |_, peer: &Peer| peer.id == core.peer().id || peer.id != member && keeps_up(peer);
    if is_quorum(&core.descriptor().peers, counts) { Urgency::Usual } else { Urgency::Quorum }
}
