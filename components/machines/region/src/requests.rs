//! Whether a region may serve a request at all.

use prost::Message as _;
use types::{CommandKind, KeyRange, RegionId, RequestError, RequestHeader, Term};

use crate::cache::entries_bytes;
use crate::effect::Effect;
use crate::input::{Input, Request};
use crate::machine::Region;
use crate::snapshots::is_snapshot;

impl Input {
    /// The bytes that the input brings for the log; `None` unless it is a write, or a message with entries.
    pub fn log_bytes(&self) -> Option<u64> {
        match self {
            Self::Request(Request::Write(proposal)) => Some(proposal.command.encoded_len() as u64),
            Self::Message(message) if !message.raft.entries.is_empty() => Some(entries_bytes(&message.raft.entries)),
            _ => None,
        }
    }

    /// Answers a request with "not leader", because the store has no running peer for the moment. Returns the input if
    /// it is not a request. The answer is not "busy", because some clients do not repeat the request after that; after
    /// "not leader" they look for the leader.
    pub fn send_away(self, region: RegionId, effects: &mut Vec<Effect>) -> Option<Self> {
        let Self::Request(request) = self else { return Some(self) };
        effects.push(Effect::Answer(request.refuse(RequestError::NotLeader { region, leader: None })));
        None
    }
}

/// Whether a request names a term that is more than one election old.
pub(crate) fn is_stale_term(header: &RequestHeader, present: Term) -> bool {
    header.term.is_some_and(|term| term.0.saturating_add(1) < present.0)
}

impl Region {
    /// Handles inputs after the machine has ended. Requests get an answer, messages and completions are dropped. A
    /// request for the status is dropped too, which tells the caller that there is none.
    pub(crate) fn refuse(&self, input: Input, effects: &mut Vec<Effect>) {
        if let Some(Input::Message(message)) = input.send_away(self.descriptor.id, effects)
            && is_snapshot(&message.raft)
        {
            self.decline_snapshot(message.from, message.raft.get_snapshot(), effects);
        }
    }

    /// Checks what every request says about the region, in the order in which TiKV does. That the region is here, and on the
    /// right store, was the store's to check.
    pub(crate) fn check_header(&self, header: &RequestHeader) -> Result<(), RequestError> {
        if self.leader().is_none() { Err(self.not_leader()) } else { self.check_address(header) }
    }

    /// Checks peer, term and epoch of a request, in any role.
    pub(crate) fn check_address(&self, header: &RequestHeader) -> Result<(), RequestError> {
        let region = self.descriptor.id;
        self.check_patience()?;
        if let Some(requested) = header.peer_id.filter(|id| *id != self.peer.id) {
            return Err(RequestError::MismatchPeerId { requested, actual: self.peer.id });
        }
        if is_stale_term(header, self.standing.term) {
            return Err(RequestError::StaleCommand { region });
        }
        // A client that waits for the end of a freeze is not served under this epoch.
        if self.freeze.is_some() { Ok(()) } else { self.check_epoch(CommandKind::User, header.epoch) }
    }

    /// Checks that all keys of a request are the region's own.
    pub(crate) fn check_keys(&self, keys: &KeyRange) -> Result<(), RequestError> {
        let range = &self.descriptor.range;
        if range.encloses(keys) {
            return Ok(());
        }
        // The start lies inside when only the end sticks out: then the end is what the client should see.
        let key = if range.contains(&keys.start) { keys.end.clone() } else { keys.start.clone() };
        Err(RequestError::KeyNotInRegion { key, region: self.descriptor.id, range: range.clone() })
    }

    /// Checks that one more request may wait.
    pub(crate) fn check_room(&self) -> Result<(), RequestError> {
        let asked = self.leader().map_or(0, |leader| leader.gathered.count() + leader.reads.count());
        if asked + self.waiting.count() + self.confirmed.count() + self.follower_reads.count()
            < self.config.max_waiting_requests
        {
            return Ok(());
        }
        Err(RequestError::ServerIsBusy { reason: "too many requests of this region wait for an answer" })
    }
}
