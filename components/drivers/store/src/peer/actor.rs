//! The contents of a peer's two mailboxes, and their messages.

use apply::{ApplyTask, RegionApplier, Truncation};
use region::{Apply, Effect, Finding, Input, MembersEffect, Pace, Region, RegionError, Role, RoleChange};
use runtime::system::Actor;
use types::prefetch::{self, Depth};
use types::{Generation, Instant, RegionDescriptor, RegionId, Responder};

use super::deferred::Deferred;
use super::order::Order;
use super::rest::{RebuildResponder, Rest, TakeOver};
use super::unwritten::Charge;
use crate::regions::{RegionTable, Share, Stopwatch};

/// A message to a region's mailbox.
pub(crate) enum RaftMessage {
    /// An input for the machine.
    Input(Input),
    /// An input that brings bytes for the log: an append, or a client's write.
    Charged(Input, Charge),
    /// Start a new `RawNode` from the contents of both engines.
    Rebuild(RebuildResponder),
    /// The lifecycle has finished the operation for which this `RawNode` ended. Start a new one.
    Renew(Generation),
    /// A split has created this region, whose peer a message had created before. Start again, as the split's child
    /// (D11).
    TakeOver(TakeOver),
    /// The region knows that its log is compacted. The deleted part may leave L when the compaction is durable in S
    /// (D5).
    Compacted(Truncation),
    /// A recovery asks how the peer stands (U5).
    Examine(Responder<Option<Finding>>),
    /// A recovery ends the peer, if the peer is still as the order says (U8, U9).
    Retire(Box<Order>),
}

impl RaftMessage {
    /// The input of a message that was not delivered.
    pub(super) fn into_input(self) -> Option<Input> {
        match self {
            Self::Input(input) | Self::Charged(input, _) => Some(input),
            _ => None,
        }
    }
}

impl From<Input> for RaftMessage {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

enum Machine {
    /// The region's machine runs.
    Runs(Box<Region>),
    /// No machine runs, until the engines have completed the last one's writes and the next step is known.
    Rests(Box<Rest>),
}

/// A peer in its raft mailbox.
pub(crate) struct RaftActor {
    id: RegionId,
    machine: Machine,
    /// Since when the peer has been campaigning.
    campaigning: Option<Instant>,
    /// The peer's share in the store's sums.
    counted: Share,
    stopwatch: Stopwatch,
    /// The kind of tick that the peer has ordered and not got yet.
    ordered: Pace,
    /// Whether the peer has ordered a slow tick and not got it yet.
    awaits_slow_tick: bool,
    deferred: Deferred,
    /// For the inputs whose entries are not in a `Persist` yet.
    charge: Charge,
}

impl RaftActor {
    pub(crate) fn new(region: Region) -> Self {
        Self {
            id: region.descriptor().id,
            machine: Machine::Runs(Box::new(region)),
            campaigning: None,
            counted: Share::default(),
            stopwatch: Stopwatch::default(),
            ordered: Pace::Asleep,
            awaits_slow_tick: false,
            deferred: Deferred::default(),
            charge: Charge::default(),
        }
    }

    pub(crate) fn id(&self) -> RegionId {
        self.id
    }

    /// The generation of the running `RawNode`, or of the last one.
    pub(crate) fn generation(&self) -> Generation {
        match &self.machine {
            Machine::Runs(region) => region.generation(),
            Machine::Rests(rest) => rest.generation(),
        }
    }

    /// The machine, while it runs.
    pub(crate) fn running(&self) -> Option<&Region> {
        match &self.machine {
            Machine::Runs(region) => Some(region),
            Machine::Rests(_) => None,
        }
    }

    /// See [`Region::shed_cache`].
    pub(crate) fn shed_cache(&mut self) {
        if let Machine::Runs(region) = &mut self.machine {
            region.shed_cache();
        }
    }

    /// See [`Region::examine`]. A resting peer is unsettled.
    pub(crate) fn examine(&mut self) -> Result<Finding, RegionError> {
        match &mut self.machine {
            Machine::Runs(region) => region.examine(),
            Machine::Rests(_) => Ok(Finding::Unsettled),
        }
    }

    /// The peer, while it rests.
    pub(crate) fn resting(&mut self) -> Option<&mut Rest> {
        match &mut self.machine {
            Machine::Runs(_) => None,
            Machine::Rests(rest) => Some(rest),
        }
    }

    /// Since when the peer has been campaigning.
    pub(crate) fn campaigning(&mut self) -> &mut Option<Instant> {
        &mut self.campaigning
    }

    /// Gives an input to the machine, or to the resting peer.
    pub(crate) fn step(
        &mut self,
        input: Input,
        table: &RegionTable,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        match input {
            Input::Tick => self.ordered = Pace::Asleep,
            Input::SlowTick => self.awaits_slow_tick = false,
            _ => {}
        }
        match &mut self.machine {
            Machine::Runs(region) => {
                self.deferred.note(&input);
                region.step(input, effects)?;
                // At once, because the next input in the mailbox may be a completion that the resting peer waits for
                // (D10).
                if region.has_ended() {
                    self.rest(table, effects);
                }
            }
            Machine::Rests(rest) => rest.step(input, effects),
        }
        Ok(())
    }

    /// Lets a running machine turn the inputs of the round into effects.
    pub(crate) fn finish_round(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        match &mut self.machine {
            Machine::Runs(region) => region.finish_round(effects),
            Machine::Rests(_) => Ok(()),
        }
    }

    /// Ends the running machine, if there is one. From now on the peer neither leads nor follows.
    ///
    /// Requests that were never proposed are refused. The others end as *unknown*, or wait for apply. Unsent messages
    /// are never sent.
    pub(crate) fn rest(&mut self, table: &RegionTable, effects: &mut Vec<Effect>) -> &mut Rest {
        let view = table.get(self.id).filter(|view| view.role != Role::Follower);
        if let Machine::Runs(region) = &self.machine {
            let rest = Machine::Rests(Box::new(Rest::after(region)));
            if let Machine::Runs(region) = std::mem::replace(&mut self.machine, rest) {
                region.shut_down(effects);
            }
        }
        // After `shut_down`: the table shows a leadership until its read lease has ended (Q4).
        effects.extend(view.map(|view| {
            let change = RoleChange { region: self.id, role: Role::Follower, term: view.term, leader: None };
            Effect::Members(MembersEffect::RoleChanged(change))
        }));
        self.resting().expect("the machine has ended")
    }

    /// Ends the rest with the peer's next machine.
    pub(crate) fn run(&mut self, region: Region) {
        assert!(self.running().is_none(), "a peer has one machine at a time");
        assert_eq!(region.descriptor().id, self.id, "a mailbox belongs to one region");
        assert!(region.generation() > self.generation(), "each machine has a new generation (D11)");
        self.machine = Machine::Runs(Box::new(region));
    }

    /// Counts the bytes of an input as unwritten, until a `Persist` takes them along.
    pub(crate) fn add_charge(&mut self, charge: Charge) {
        self.charge.join(charge);
    }

    /// The charge for the entries of a `Persist`.
    pub(crate) fn take_charge(&mut self) -> Charge {
        std::mem::take(&mut self.charge)
    }

    /// Ends the charge of inputs that the machine has refused. The charge stays while the machine keeps entries or
    /// writes until the log engine has caught up.
    pub(crate) fn release_charge(&mut self) {
        if !self.running().is_some_and(|region| region.has_unstable_entries() || region.holds_writes()) {
            self.charge.release();
        }
    }

    /// Keeps committed entries for [`take_committed`](Self::take_committed).
    pub(crate) fn add_committed(&mut self, apply: Apply) {
        assert_eq!(apply.region, self.id, "a peer hands out only the entries of its region");
        self.deferred.add(apply);
    }

    /// The committed entries that must go to apply now (Q6).
    pub(crate) fn take_committed(&mut self, most_deferred: usize) -> Option<Apply> {
        // Only an idle peer is sure of a slow tick, which ends the wait.
        let can_wait = |region: &Region| region.pace() == Pace::Idle && region.can_defer_applied();
        self.deferred.take(most_deferred, || matches!(&self.machine, Machine::Runs(region) if can_wait(region)))
    }

    /// The tick to order, if the peer wants one that it has not ordered yet (Q1). A resting peer waits for messages
    /// only.
    pub(crate) fn take_wanted_tick(&mut self) -> Option<Pace> {
        let pace = self.running()?.pace();
        if pace == Pace::Idle {
            return (!std::mem::replace(&mut self.awaits_slow_tick, true)).then_some(pace);
        }
        (pace > self.ordered).then(|| {
            self.ordered = pace;
            pace
        })
    }

    /// The peer's old and new share in the store's sums, if the share has changed. A resting peer counts for nothing.
    pub(crate) fn take_changed_share(&mut self, now: Instant) -> Option<(Share, Share)> {
        let share = match &self.machine {
            Machine::Runs(region) => Share {
                cached_bytes: region.cached_bytes(),
                is_awake: region.pace() != Pace::Asleep,
                condition: region.condition(),
                problem: self.stopwatch.observe(region.waits(), now),
            },
            Machine::Rests(_) => Share::default(),
        };
        (share != self.counted).then(|| (std::mem::replace(&mut self.counted, share), share))
    }
}

impl Actor for RaftActor {
    type Message = RaftMessage;

    fn is_asleep(&self) -> bool {
        self.ordered != Pace::Awake && !self.awaits_slow_tick
    }

    fn is_patient(&self) -> bool {
        self.running().is_some_and(Region::can_defer_applied)
    }

    fn prefetch(&self, depth: Depth) {
        match depth {
            Depth::Zero => prefetch::value(self),
            Depth::One => self.running().into_iter().for_each(prefetch::value),
            Depth::Two => self.running().into_iter().for_each(Region::prefetch_parts),
            Depth::Three => self.running().into_iter().for_each(Region::prefetch_members),
        }
    }
}

/// A region's apply state, in its mailbox.
pub(crate) struct ApplyActor {
    pub(crate) applier: RegionApplier,
}

/// Entries on their way to be applied.
pub(crate) struct ApplyMessage {
    /// When they were handed out.
    pub(crate) since: Instant,
    pub(crate) charge: Charge,
    pub(crate) task: ApplyTask,
}

impl Actor for ApplyActor {
    type Message = ApplyMessage;

    /// Apply does not know when its region falls asleep.
    fn is_asleep(&self) -> bool {
        true
    }

    fn prefetch(&self, depth: Depth) {
        match depth {
            Depth::Zero => prefetch::value(self),
            Depth::One => prefetch::value(&*self.applier.descriptor),
            Depth::Two => {
                let RegionDescriptor { range, peers, .. } = &*self.applier.descriptor;
                prefetch::value(&**peers);
                prefetch::value(&*range.start);
                prefetch::value(&*range.end);
            }
            Depth::Three => {}
        }
    }
}
