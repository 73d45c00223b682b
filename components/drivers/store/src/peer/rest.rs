//! A peer between two `RawNode`s: the old one has ended, and a new one will be built from the contents of both engines
//! (D10, D11).
//!
//! The new `RawNode` may start only when L and S have completed all writes of the old one, and when every completion
//! has arrived. Otherwise
//! - it would read a log that the log writer is still appending to, or give entries to apply a second time;
//! - a split could be lost that apply has executed and the old `RawNode` has not learned of, and its children
//!   would never be created.
//!
//! So the peer waits for each of the old `RawNode`'s completions. Any later ones carry the old generation and are
//! dropped.

use engine::{ChangeKind, Lifecycle};
use region::{
    Absorbed, ApplySnapshot, Completion, DeclineSnapshot, Destroy, Effect, Fortification, Input, MembersEffect,
    MessageType, RangeEffect, RangeInput, Region, SnapshotEffect, Split, Yielded,
};
use types::{Generation, LogIndex, PeerId, ReadyNumber, RegionId, Responder};

use super::order::Order;

/// Told the new `RawNode`'s generation; `None` when the region is not here, or the store stops before it begins.
pub type RebuildResponder = Responder<Option<Generation>>;

/// Why a machine has ended. The lifecycle does the rest.
pub(crate) enum Ending {
    /// A snapshot replaces the peer's log and state (D10).
    Replace(Box<ApplySnapshot>),
    /// The peer is removed (D9).
    Remove(Box<Destroy>),
    /// Another region gets the keys (D13).
    Yield(Yielded),
    /// A recovery has ended the peer (U8, U9).
    Retire(Box<Order>),
}

/// The next step after the engines have completed the writes of the last `RawNode`.
pub(crate) enum Next {
    /// Start the next `RawNode`.
    Renew,
    /// Give the peer to the lifecycle.
    End(Ending),
}

/// A split's child for which a message has already created the peer (D11).
#[derive(Clone, Copy, Debug)]
pub(crate) struct TakeOver {
    /// The child's record for L.
    pub(crate) lifecycle: Lifecycle,
    /// Whether the child campaigns at once.
    pub(crate) campaign: bool,
}

/// What passes from a resting peer to its next machine.
#[derive(Default)]
pub(crate) struct Handover {
    /// The fortification that the old machine has given. The next machine must keep it (P6).
    pub(crate) fortification: Option<Fortification>,
    /// A split that takes over this peer. Its record is written before the next `RawNode` starts (D11).
    pub(crate) take_over: Option<TakeOver>,
    /// The callers that wait for the next `RawNode`.
    pub(crate) waiting: Vec<RebuildResponder>,
}

/// A peer that rests.
pub(crate) struct Rest {
    region: RegionId,
    peer: PeerId,
    /// The generation of the old `RawNode`.
    generation: Generation,
    /// The old `RawNode`'s newest write that is not known to be durable.
    persist: Option<ReadyNumber>,
    /// The newest entry that the old `RawNode` gave to apply, until apply reports it.
    applying: Option<LogIndex>,
    /// `None` while the lifecycle has the peer.
    next: Option<Next>,
    /// The region for which the peer has ended, after that region was told.
    yielded: Option<Yielded>,
    handover: Handover,
}

impl Rest {
    pub(super) fn after(region: &Region) -> Self {
        Self {
            region: region.descriptor().id,
            peer: region.peer().id,
            generation: region.generation(),
            persist: region.unfinished_persist(),
            applying: region.unfinished_apply(),
            next: None,
            yielded: None,
            handover: Handover { fortification: region.fortification(), ..Handover::default() },
        }
    }

    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    /// Sets the step that follows after the last completion.
    pub(crate) fn plan(&mut self, next: Next) {
        self.next = Some(next);
    }

    /// Called after the lifecycle has finished with the peer. Starts the next `RawNode`, unless the peer has already
    /// had a newer one, which ended for another reason.
    pub(crate) fn resume(&mut self, generation: Generation) {
        if generation == self.generation {
            self.next.get_or_insert(Next::Renew);
        }
    }

    /// Adds a caller that waits for the next `RawNode`. The next step stays the same.
    pub(crate) fn wait(&mut self, responder: RebuildResponder) {
        self.handover.waiting.push(responder);
    }

    /// A split takes over the peer. Returns the step that was planned, which is no longer needed.
    pub(crate) fn take_over(&mut self, take_over: TakeOver) -> Option<Next> {
        self.handover.take_over = Some(take_over);
        self.next.replace(Next::Renew)
    }

    /// The next step, if all completions have arrived.
    pub(crate) fn settle(&mut self) -> Option<Next> {
        if !self.is_complete() {
            return None;
        }
        let next = self.next.take()?;
        if let Next::End(Ending::Yield(yielded)) = next {
            self.yielded = Some(yielded);
        }
        Some(next)
    }

    /// Takes out what the next machine needs.
    pub(crate) fn hand_over(&mut self) -> Handover {
        assert!(self.is_complete(), "the next machine starts after all writes of the last one (D10)");
        std::mem::take(&mut self.handover)
    }

    fn is_complete(&self) -> bool {
        self.persist.is_none() && self.applying.is_none()
    }

    /// Handles inputs while the peer rests. Requests get an answer. Messages are dropped, as the network might have
    /// dropped them.
    pub(super) fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let Some(input) = input.send_away(self.region, effects) else { return };
        match input {
            Input::Completed(generation, completion) if generation == self.generation => {
                self.complete(completion, effects);
            }
            // The other region was already told, but has started a new `RawNode` since.
            Input::Range(RangeInput::Yield { to, .. }) => {
                if let Some(yielded) = self.yielded.take() {
                    self.plan(Next::End(Ending::Yield(Yielded { to, ..yielded })));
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
            Input::Message(_)
            | Input::Request(_)
            | Input::Completed(..)
            | Input::Tick
            | Input::SlowTick
            | Input::Store(_)
            | Input::Lease(_)
            | Input::Range(_)
            | Input::Members { .. }
            | Input::Inspect(_) => {}
        }
    }

    fn complete(&mut self, completion: Completion, effects: &mut Vec<Effect>) {
        match completion {
            Completion::Persisted { ready } => self.persist = self.persist.filter(|awaited| *awaited > ready),
            Completion::Applied { apply_state, changes } => {
                self.applying = self.applying.filter(|awaited| *awaited > apply_state.applied);
                for change in changes {
                    effects.extend(self.adopt(change));
                }
            }
            Completion::LogRead { .. }
            | Completion::SnapshotBuilt { .. }
            | Completion::SnapshotSent { .. }
            | Completion::HashComputed { .. }
            | Completion::HashFailed { .. } => {}
        }
    }

    /// The effect of a change that apply reports for the old `RawNode`.
    fn adopt(&mut self, change: engine::Change) -> Option<Effect> {
        let effect = match change.kind {
            ChangeKind::Split { derived, children, .. } => {
                let region = self.region;
                let peer = self.peer;
                let index = change.index;
                Effect::Range(RangeEffect::Split(Split { region, peer, index, derived, children, campaign: false }))
            }
            ChangeKind::Members { descriptor, .. } => {
                if descriptor.peer(self.peer).is_none() {
                    // Apply executes nothing after the peer's own removal, so no further completion will arrive.
                    self.applying = None;
                }
                Effect::Members(MembersEffect::Changed(descriptor))
            }
            ChangeKind::Absorbed { descriptor, ended, source_peer, .. } => {
                Effect::Range(RangeEffect::Absorbed(Absorbed { descriptor, ended, source_peer }))
            }
            ChangeKind::Thawed { descriptor } => Effect::Range(RangeEffect::Thawed(descriptor)),
            // The next `RawNode` finds this change in S.
            ChangeKind::Frozen { .. } => return None,
            ChangeKind::HashAsked(_) | ChangeKind::HashStated { .. } | ChangeKind::Refused(_) => return None,
        };
        Some(effect)
    }
}
