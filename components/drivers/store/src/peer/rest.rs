//! A peer between two `RawNode`s: the old one has ended, and a new one will be built from the contents of both engines
//! (D10, D11).
//!
//! The new `RawNode` may start only when L and S have completed all writes of the old one, and when every completion
//! has arrived. Otherwise
//! - it would read a log that the log writer is still appending to, or give entries to apply a second time;
//! - a split could be lost that apply has executed and the old `RawNode` has not learned of, and no one would create
//!   its children.
//!
//! So the peer waits for each of the old `RawNode`'s completions. Any later ones carry the old generation and are
//! dropped.

use engine::ChangeKind;
use region::{
    Absorbed, Completion, DeclineSnapshot, Effect, Fortification, Input, MembersEffect, MessageType, Pace, RangeEffect,
    RangeInput, Region, SnapshotEffect, Split, Yielded,
};
use types::{Generation, Instant, LogIndex, PeerId, ReadyNumber, RegionId, Responder};

use crate::lifecycle::Task;
use crate::lifecycle::births::TakeOver;
use crate::regions::totals::Share;
use crate::regions::trouble::Stopwatch;

/// Told the new `RawNode`'s generation; `None` when the region is not here, or the store stops before it begins.
pub type RebuildResponder = Responder<Option<Generation>>;

/// The state of a region's mailbox.
pub(crate) enum Machine {
    /// The region's machine runs.
    Runs(Box<Region>),
    /// No machine runs, until the engines have completed the last one's writes and the next step is known.
    Rests(Box<Rest>),
}

impl Machine {
    /// The generation of the running `RawNode`, or of the last one.
    pub(crate) fn generation(&self) -> Generation {
        match self {
            Self::Runs(region) => region.generation(),
            Self::Rests(rest) => rest.generation,
        }
    }

    /// Ends the running machine, if there is one. Requests that were never proposed are refused. The others end as
    /// *unknown*, or wait for apply. Unsent messages are never sent.
    pub(crate) fn rest(&mut self, effects: &mut Vec<Effect>) -> &mut Rest {
        if let Self::Runs(region) = self {
            let rest = Rest::after(region);
            if let Self::Runs(region) = std::mem::replace(self, Self::Rests(Box::new(rest))) {
                region.shut_down(effects);
            }
        }
        match self {
            Self::Rests(rest) => rest,
            Self::Runs(_) => unreachable!("it was just given up"),
        }
    }

    /// Which ticks the peer wants. A peer that rests waits for messages only.
    pub(crate) fn pace(&self) -> Pace {
        match self {
            Self::Runs(region) => region.pace(),
            Self::Rests(_) => Pace::Asleep,
        }
    }

    /// Whether the peer is in no hurry with apply.
    pub(crate) fn is_patient(&self) -> bool {
        matches!(self, Self::Runs(region) if region.can_defer_applied())
    }

    /// What the store adds up over its regions. A peer that rests counts for nothing.
    pub(crate) fn share(&self, stopwatch: &mut Stopwatch, now: Instant) -> Share {
        match self {
            Self::Runs(region) => Share {
                cached_bytes: region.cached_bytes(),
                is_awake: region.pace() != Pace::Asleep,
                condition: region.condition(),
                trouble: stopwatch.look(region.waits(), now),
            },
            Self::Rests(_) => Share::default(),
        }
    }
}

/// The next step after the engines have completed the writes of the last `RawNode`.
pub(crate) enum Next {
    /// Wait: the lifecycle works on the peer, and says when to continue.
    Wait,
    /// Start the next `RawNode`.
    Renew,
    /// Give the peer to the lifecycle.
    Hand(Task),
    /// Tell another region that it may take the keys.
    Tell(Yielded),
}

/// A peer that rests.
pub(crate) struct Rest {
    region: RegionId,
    peer: PeerId,
    /// The old one's.
    generation: Generation,
    /// The old `RawNode`'s newest write that is not known to be durable.
    persist: Option<ReadyNumber>,
    /// The newest entry that the old `RawNode` gave to apply, until apply reports it.
    applying: Option<LogIndex>,
    /// The word that the old machine has given. The next machine must keep it (P6).
    pub(crate) fortification: Option<Fortification>,
    next: Next,
    /// The region for which the peer has ended, after that region was told.
    yielded: Option<Yielded>,
    /// A split that takes over this peer. Its record is written before the next `RawNode` starts (D11).
    take_over: Option<TakeOver>,
    waiting: Vec<RebuildResponder>,
}

impl Rest {
    fn after(region: &Region) -> Self {
        Self {
            region: region.descriptor().id,
            peer: region.peer().id,
            generation: region.generation(),
            persist: region.unfinished_persist(),
            applying: region.unfinished_apply(),
            fortification: region.fortification(),
            next: Next::Wait,
            yielded: None,
            take_over: None,
            waiting: Vec::new(),
        }
    }

    /// The content of the mailbox while the next `RawNode` is built.
    pub(crate) fn over(region: RegionId, generation: Generation) -> Self {
        Self {
            region,
            peer: PeerId(0),
            generation,
            persist: None,
            applying: None,
            fortification: None,
            next: Next::Wait,
            yielded: None,
            take_over: None,
            waiting: Vec::new(),
        }
    }

    /// Starts the next `RawNode` as soon as possible, and then tells `responder`.
    pub(crate) fn renew(&mut self, responder: Option<RebuildResponder>) {
        self.next = Next::Renew;
        self.waiting.extend(responder);
    }

    /// Called after the lifecycle has finished with the peer. Starts the next `RawNode`, unless the peer has already
    /// had a newer one, which ended for another reason.
    pub(crate) fn resume(&mut self, generation: Generation) {
        if generation == self.generation && matches!(self.next, Next::Wait) {
            self.next = Next::Renew;
        }
    }

    /// Gives the peer to the lifecycle as soon as possible.
    pub(crate) fn hand(&mut self, task: Task) {
        self.next = Next::Hand(task);
    }

    /// Tells another region as soon as S holds everything that the peer applied.
    pub(crate) fn yield_to(&mut self, yielded: Yielded) {
        self.next = Next::Tell(yielded);
    }

    /// Adds a caller that waits for the next `RawNode`. The next step stays the same.
    pub(crate) fn wait(&mut self, responder: RebuildResponder) {
        self.waiting.push(responder);
    }

    /// A split takes over the peer. Returns the task that the peer was waiting for, which is no longer needed.
    pub(crate) fn take_over(&mut self, take_over: TakeOver) -> Option<Task> {
        self.take_over = Some(take_over);
        match std::mem::replace(&mut self.next, Next::Renew) {
            Next::Hand(task) => Some(task),
            Next::Wait | Next::Renew | Next::Tell(_) => None,
        }
    }

    /// A planted bug: does not wait for completions.
    pub(crate) fn hurry(&mut self) {
        (self.persist, self.applying) = (None, None);
    }

    /// The next step, if all completions have arrived.
    pub(crate) fn settle(&mut self) -> Option<Next> {
        if self.persist.is_some() || self.applying.is_some() || matches!(self.next, Next::Wait) {
            return None;
        }
        let next = std::mem::replace(&mut self.next, Next::Wait);
        if let Next::Tell(yielded) = next {
            self.yielded = Some(yielded);
        }
        Some(next)
    }

    /// The split that takes over the peer, and all callers that wait for the next `RawNode`.
    pub(crate) fn end(self) -> (Option<TakeOver>, Vec<RebuildResponder>) {
        (self.take_over, self.waiting)
    }

    /// Handles inputs while the peer rests. Requests get an answer. Messages are dropped, as the network might have
    /// dropped them.
    pub(crate) fn take(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let Some(input) = input.send_away(self.region, effects) else { return };
        match input {
            Input::Completed(generation, Completion::Persisted { ready }) if generation == self.generation => {
                if self.persist.is_some_and(|awaited| awaited <= ready) {
                    self.persist = None;
                }
            }
            Input::Completed(generation, Completion::Applied { apply_state, changes })
                if generation == self.generation =>
            {
                if self.applying.is_some_and(|awaited| awaited <= apply_state.applied) {
                    self.applying = None;
                }
                changes.into_iter().for_each(|change| self.adopt(change, effects));
            }
            // The other region was already told, but has started a new `RawNode` since.
            Input::Range(RangeInput::Yield { to, .. }) => {
                if let Some(yielded) = self.yielded.take() {
                    self.next = Next::Tell(Yielded { to, ..yielded });
                }
            }
            // The data of the snapshot are not needed either.
            Input::Message(message) if message.raft.get_msg_type() == MessageType::MsgSnapshot => {
                let index = message.raft.get_snapshot().get_metadata().index.into();
                let (region, from) = (message.region, message.from);
                effects.push(Effect::Snapshot(SnapshotEffect::Decline(DeclineSnapshot { region, from, index })));
            }
            // Requests were answered above. A request for the status is dropped, which tells the caller that there is
            // none.
            Input::Inspect(_)
            | Input::Request(_)
            | Input::Message(_)
            | Input::Completed(..)
            | Input::Tick
            | Input::SlowTick
            | Input::Store(_)
            | Input::Lease(_)
            | Input::Range(_)
            | Input::Members { .. } => {}
        }
    }

    /// Handles the changes that apply reports for the old `RawNode`.
    fn adopt(&mut self, change: engine::Change, effects: &mut Vec<Effect>) {
        match change.kind {
            ChangeKind::Split { derived, children, .. } => {
                let (region, peer, index) = (self.region, self.peer, change.index);
                effects.push(Effect::Range(RangeEffect::Split(Split {
                    region,
                    peer,
                    index,
                    derived,
                    children,
                    campaign: false,
                })));
            }
            ChangeKind::Members { descriptor, .. } => {
                if descriptor.peer(self.peer).is_none() {
                    // Apply executes nothing after the peer's own removal, so no further completion will arrive.
                    self.applying = None;
                }
                effects.push(Effect::Members(MembersEffect::Changed(descriptor)));
            }
            ChangeKind::Absorbed { descriptor, ended, source_peer, .. } => {
                effects.push(Effect::Range(RangeEffect::Absorbed(Absorbed { descriptor, ended, source_peer })));
            }
            // The next `RawNode` finds this change in S.
            ChangeKind::Frozen { .. } => {}
            ChangeKind::Thawed { descriptor } => effects.push(Effect::Range(RangeEffect::Thawed(descriptor))),
            ChangeKind::HashAsked(_) | ChangeKind::HashStated { .. } | ChangeKind::Refused(_) => {}
        }
    }
}
