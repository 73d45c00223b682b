//! The writes and reads that wait in a peer.
//!
//! Invariants:
//! - A responder is in one queue at a time, and leaves the machine exactly once.
//! - All queues together hold at most `max_waiting_requests`.
//! - A read is granted only under a range guard, and after everything is applied that was committed when it was
//!   confirmed (V1).

mod follower_reads;
mod proposals;
mod reads;
mod unbooked;
mod waiting;

use types::{CommandKind, RequestError, RequestHeader};

use self::follower_reads::FollowerReads;
use self::proposals::Gathered;
pub(crate) use self::proposals::check_write;
use self::reads::{ConfirmedReads, UnconfirmedReads};
use self::unbooked::Unbooked;
use self::waiting::Waiting;
use crate::contract::{Answer, Effect, GrantResponder, is_stale_term};
use crate::core::Core;
use crate::range::Range;

/// The requests that outlast a leadership, or need none.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// Writes in the log.
    waiting: Waiting,
    confirmed: ConfirmedReads,
    follower_reads: FollowerReads,
}

/// The requests that end with a leadership.
#[derive(Debug, Default)]
pub(crate) struct LeaderRequests {
    /// Writes that wait for room on a disk.
    pub(crate) unbooked: Unbooked,
    /// Writes that have their room, and are not in the log yet.
    gathered: Gathered,
    reads: UnconfirmedReads,
}

/// Checks peer, term and epoch of a request, in the same order as TiKV. The store has checked the region and the store.
pub(crate) fn check_header(core: &Core, range: &Range, header: &RequestHeader) -> Result<(), RequestError> {
    if range.is_long_frozen(core) {
        return Err(core.try_elsewhere());
    }
    if let Some(requested) = header.peer_id.filter(|id| *id != core.peer().id) {
        return Err(RequestError::MismatchPeerId { requested, actual: core.peer().id });
    }
    if is_stale_term(header, core.term()) {
        return Err(RequestError::StaleCommand { region: core.region() });
    }
    // A client that waits for the end of a freeze is not served under this epoch.
    if range.is_frozen() { Ok(()) } else { range.check_epoch(core, CommandKind::User, header.epoch) }
}

fn refuse_reads(responders: impl Iterator<Item = GrantResponder>, error: &RequestError, effects: &mut Vec<Effect>) {
    effects.extend(responders.map(|responder| Effect::Answer(Answer::Read(responder, Err(error.clone())))));
}

impl Requests {
    /// Checks that one more request may wait.
    pub(crate) fn check_capacity(&self, core: &Core, leader: Option<&LeaderRequests>) -> Result<(), RequestError> {
        let at_leader =
            leader.map_or(0, |leader| leader.unbooked.count() + leader.gathered.count() + leader.reads.count());
        let count = at_leader + self.waiting.count() + self.confirmed.count() + self.follower_reads.count();
        if count < core.config().max_waiting_requests {
            return Ok(());
        }
        Err(RequestError::ServerIsBusy { reason: "too many requests of this region wait for an answer" })
    }

    pub(crate) fn prefetch(&self) {
        self.waiting.prefetch();
    }

    /// Whether a client waits for an entry.
    pub(crate) fn has_writes(&self) -> bool {
        self.waiting.count() > 0
    }

    /// Whether a read waits for apply, or for the leader.
    pub(crate) fn has_reads(&self) -> bool {
        self.confirmed.count() + self.follower_reads.count() > 0
    }

    /// Frees the queues of a peer that falls asleep.
    pub(crate) fn free_memory(&mut self) {
        assert!(!self.has_writes() && !self.has_reads(), "a peer falls asleep while requests wait (Q1)");
        *self = Self::default();
    }

    /// The machine ends. Refuses the reads. Dropping a write's responder answers *unknown*: the members may still
    /// commit the write.
    pub(crate) fn abandon(&mut self, error: &RequestError, effects: &mut Vec<Effect>) {
        let Self { confirmed, follower_reads, .. } = std::mem::take(self);
        refuse_reads(confirmed.into_responders().chain(follower_reads.into_responders()), error, effects);
    }
}

impl LeaderRequests {
    /// The leadership has ended. None of these requests can take effect.
    pub(crate) fn abandon(mut self, not_leader: &RequestError, effects: &mut Vec<Effect>) {
        self.refuse_writes(not_leader, effects);
        refuse_reads(self.reads.into_responders(), not_leader, effects);
    }
}
