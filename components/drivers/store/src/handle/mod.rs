//! The store's handle for other crates.

pub(crate) mod catch_up;
mod replace;
pub(crate) mod vitals;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use engine::{Durability, EngineError, LogBatch, LogOp, StoreIdent, Told};
use lease::Signal;
use observe::metrics::store::ProposalKind;
use proto::log::Command;
use raft_proto::eraftpb::MessageType;
use region::{
    Evidence, Inconsistency, Input, Inspector, LeaseInput, MembersRequest, MembersResponder, MergeRequest,
    MergeResponder, Note, Proposal, RangeInput, RegionMessage, Request, Role, SplitRequest, SplitResponder, StoreInput,
    TransferResponder,
};
use runtime::system::SendError;
use snapshot::{Received, Reception, Refusal, Transfer, TransferStatus};
use types::{
    InstanceId, Instant, KeyRange, LogIndex, MemberChange, Peer, RegionDescriptor, RegionEpoch, RegionId, RequestError,
    RequestHeader, Responder, SplitPlan, StoreId, Term, WriteResponder, planted,
};

use crate::disk::usage::DiskStatus;
use crate::env::metrics;
use crate::error::StoreError;
use crate::lifecycle::merges;
use crate::peer::rest::RebuildResponder;
use crate::pollers::raft::RaftMessage;
use crate::regions::served::{RequestKind, Served};
use crate::shared::{Engines, Shared};
use crate::snapshots::incoming;

/// Carries messages to other stores. Must not block: a full queue drops the message (raft sends again).
pub trait Outbox: Send + Sync + 'static {
    /// Queues a message for the store that `message.to` names. False when it was dropped.
    fn send(&self, message: RegionMessage) -> bool;
    /// Sends the queued messages. Called once a round.
    fn flush(&self);
    /// Sends a beat or an echo at once, ahead of the queued messages. The signal may get lost. Returns false if signals never
    /// reach this store, for example because the store runs an earlier release: regions then keep their heartbeats.
    fn signal(&self, _: Signal) -> bool {
        false
    }
    /// Whether another store understands the log entries and messages of merges. An older build stops when it meets such an entry.
    fn understands_merges(&self, _store: StoreId) -> bool {
        true
    }
}

/// Gets the events of a store, on the thread of the event. Implementations must return at once.
pub trait StoreObserver: Send + Sync + 'static {
    /// A region's role, leader, term or descriptor changed, or it is new on this store.
    fn region_changed(&self, view: &RegionView);
    /// This store no longer serves a region, because its peer was removed.
    fn region_gone(&self, _: RegionId) {}
    /// A peer of this region has had no leader for long. A placement driver may know the members, and
    /// [`StoreHandle::tell_members`] tells them to the peer.
    fn leader_missing(&self, _: RegionId) {}
    /// A region's replicas differ.
    fn replicas_differ(&self, _: &Inconsistency) {}
    /// The store has failed, and answers no more requests.
    fn store_failed(&self, error: &StoreError);
}

/// A region of this store, as of its last change.
#[derive(Clone, Debug)]
pub struct RegionView {
    /// Its descriptor.
    pub descriptor: Arc<RegionDescriptor>,
    /// This store's peer.
    pub peer: Peer,
    /// The peer's role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader of that term, if it is certain.
    pub leader: Option<Peer>,
}

/// What a store is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum StoreState {
    /// It has not yet applied all entries that were committed before its start.
    Starting,
    /// It serves.
    Serving,
    /// It transfers its leaderships and stops.
    Stopping,
    /// It met a fatal error.
    Failed,
    /// It is stopped.
    Stopped,
}

/// What a store holds, counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCounts {
    /// Its regions.
    pub regions: usize,
    /// Those that it leads.
    pub leaders: usize,
    /// Its peers, including newcomers, and removed peers that are not deleted yet.
    pub peers: usize,
    /// Those that still replay their logs after a start.
    pub replaying: usize,
}

/// All requests to a store. Cheap to clone. The functions do not block, and responders get the answers on the store's
/// threads. Functions that write to the log engine, such as [`StoreHandle::remember_instance`], do block.
#[derive(Clone)]
pub struct StoreHandle {
    pub(crate) shared: Arc<Shared>,
}

/// A handle that does not keep the store and its engines open. Objects that the store itself owns must use it, such as
/// its [`Outbox`].
#[derive(Clone, Default)]
pub struct WeakStoreHandle {
    shared: Weak<Shared>,
}

impl WeakStoreHandle {
    /// The store, if it is still open.
    pub fn upgrade(&self) -> Option<StoreHandle> {
        self.shared.upgrade().map(StoreHandle::new)
    }
}

impl StoreHandle {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// A handle that does not keep the store open.
    pub fn downgrade(&self) -> WeakStoreHandle {
        WeakStoreHandle { shared: Arc::downgrade(&self.shared) }
    }

    /// The store's identity.
    pub fn ident(&self) -> StoreIdent {
        self.shared.ident
    }

    /// This moment by the store's own clock, which its snapshots keep their times by.
    pub fn now(&self) -> Instant {
        self.shared.around.clock.now()
    }

    /// What it is doing.
    pub fn state(&self) -> StoreState {
        self.shared.status.get()
    }

    /// What it holds.
    pub fn counts(&self) -> StoreCounts {
        let (regions, leaders) = (self.shared.table.len(), self.shared.table.leaders());
        let (peers, replaying) = (self.shared.raft.len(), self.shared.status.replaying());
        StoreCounts { regions, leaders, peers, replaying }
    }

    /// Its regions that have had no leader for ten election timeouts, as far as the store sees: see [`region::Condition`].
    pub fn leaderless(&self) -> Vec<RegionId> {
        self.shared.totals.leaderless()
    }

    /// Whether the store has regions, and none of them has a leader.
    pub fn is_cut_off(&self) -> bool {
        let leaderless = self.leaderless().len();
        leaderless > 0 && leaderless >= self.shared.table.len()
    }

    /// The requests that it took for a region, by kind.
    pub fn served(&self, region: RegionId) -> Served {
        self.shared.splits.flows.get(region).map(|counters| counters.served.get()).unwrap_or_default()
    }

    /// Its disk, as of the last look: a second ago at the most, unless it is stopped.
    pub fn disk(&self) -> DiskStatus {
        self.shared.disk.status()
    }

    /// Its engines, only for reading their counts. A write would break the store.
    pub fn engines(&self) -> &Engines {
        &self.shared.engines
    }

    /// Applies a command to a region, atomically, once it is replicated.
    ///
    /// The answer is `Invalid` when the command breaks the limits of `types::limits` or names the
    /// [reserved key](types::reserved), which a delete-range leaves out, `RegionNotFound` when the region is not here, `ServerIsBusy` when its
    /// queue is full, too many bytes wait for the disk, or the store stops; otherwise the region's.
    pub fn write(&self, header: RequestHeader, command: Command, responder: WriteResponder) {
        self.write_by(header, command, None, responder);
    }

    /// Does the same for a client that waits until `deadline`, by [`now`](Self::now). A write that comes to its turn later is
    /// refused as busy, and never takes effect.
    pub fn write_by(
        &self,
        header: RequestHeader,
        mut command: Command,
        deadline: Option<Instant>,
        responder: WriteResponder,
    ) {
        apply::spare_reserved(&mut command);
        let keys = match apply::check_command(&command) {
            Ok(keys) => keys,
            Err(error) => return responder.respond(Err(RequestError::Invalid { reason: error.to_string() })),
        };
        self.propose(header, command, keys, deadline, responder);
    }

    /// Proposes a command whose keys are known and allowed.
    pub(crate) fn propose(
        &self,
        header: RequestHeader,
        command: Command,
        keys: KeyRange,
        deadline: Option<Instant>,
        responder: WriteResponder,
    ) {
        if let Some(error) = self.refusal() {
            return responder.respond(Err(error));
        }
        self.shared.splits.flows.note_write(header.region_id, RequestKind::of_write(&command), &keys);
        let responder = self.timed(ProposalKind::Write, responder);
        self.ask(
            header.region_id,
            Input::Request(Request::Write(Proposal { header, command, keys, deadline, responder })),
        );
    }

    /// Makes a region's peer on another store its leader. Only on the leader's store.
    pub fn transfer_leader(&self, region: RegionId, to: StoreId, responder: TransferResponder) {
        let Some(view) = self.region(region) else {
            return responder.respond(Err(RequestError::RegionNotFound { region }));
        };
        let Some(peer) = view.descriptor.peer_on(to) else {
            let reason = format!("region {region} has no peer on store {to}");
            return responder.respond(Err(RequestError::Invalid { reason }));
        };
        let responder = self.timed(ProposalKind::TransferLeader, responder);
        self.ask(region, Input::Request(Request::TransferLeader { to: peer.id, responder }));
    }

    /// Cuts a region into several. Only on the leader's store, under the epoch for which keys and ids were chosen.
    pub fn split(&self, region: RegionId, epoch: RegionEpoch, plan: SplitPlan, responder: SplitResponder) {
        let responder = self.timed(ProposalKind::Split, responder);
        self.ask(region, Input::Request(Request::Split(SplitRequest { epoch, plan, responder })));
    }

    /// Has a region end in its neighbour, which gets its keys. Only on the store of the region's leader, under the epoch for which the
    /// neighbour was chosen. The answer comes when the region serves no more and waits for the neighbour; if the neighbour changes in
    /// another way before, the region serves again. All stores with a peer of the region must understand merges.
    pub fn merge(&self, region: RegionId, epoch: RegionEpoch, into: RegionId, responder: MergeResponder) {
        let Some(target) = self.region(into) else {
            return responder.respond(Err(RequestError::RegionNotFound { region: into }));
        };
        let stores =
            target.descriptor.peers.iter().map(|peer| peer.store_id).filter(|store| *store != self.shared.ident.store);
        if let Some(old) = stores.into_iter().find(|store| !self.shared.around.outbox.understands_merges(*store)) {
            let reason =
                format!("store {old} is not known to understand merges: upgrade it, or wait until it is in touch");
            return responder.respond(Err(RequestError::Invalid { reason }));
        }
        let responder = self.timed(ProposalKind::Merge, responder);
        let target = (*target.descriptor).clone();
        self.ask(region, Input::Request(Request::Merge(MergeRequest { epoch, target, responder })));
    }

    /// Lets a region serve again that is frozen by this entry of its log. For people, where no store can prove the neighbour's
    /// decision and the store of a voter is lost. They must know that no other region has the keys: if one has, its data and this
    /// region's part from here on.
    pub fn thaw(&self, region: RegionId, freeze: LogIndex) {
        self.ask(region, Input::Range(RangeInput::Decline { freeze, evidence: Evidence::Proof }));
    }

    /// Makes a region's members what they shall be in the end: see [`MembersRequest`]. Only on the leader's store.
    pub fn change_members(
        &self,
        region: RegionId,
        epoch: RegionEpoch,
        changes: Vec<MemberChange>,
        responder: MembersResponder,
    ) {
        let responder = self.timed(ProposalKind::ChangeMembers, responder);
        self.ask(region, Input::Request(Request::ChangeMembers(MembersRequest { epoch, changes, responder })));
    }

    /// Has a region's replicas compared. Does nothing where it is not led; what is found is told to the observer and the
    /// metrics.
    pub fn check_consistency(&self, region: RegionId) {
        self.ask(region, Input::Range(RangeInput::CheckConsistency));
    }

    /// Tells the members of a region, from the placement driver, to a peer without a leader.
    pub fn tell_members(&self, region: RegionId, epoch: RegionEpoch, members: Vec<Peer>) {
        self.ask(region, Input::Members { epoch, members });
    }

    /// Asks for a region's status; `None` when it is not here.
    pub fn inspect(&self, region: RegionId, inspector: Inspector) {
        self.ask(region, Input::Inspect(inspector));
    }

    /// Ends a region's `RawNode`, and builds a new one from the contents of both engines, with the next generation.
    ///
    /// The new one starts when both engines have completed all writes of the old one. It starts as after a restart: as
    /// a follower with the same term and vote, which takes no part in elections for one election timeout. Until then
    /// the store refuses requests for the region. Requests that the old `RawNode` had accepted are refused or end as
    /// *unknown*, unless apply has them and answers them.
    ///
    /// The store does the same when a split takes over a peer (D11), and after it has installed a snapshot (D10).
    pub fn rebuild(&self, region: RegionId, done: RebuildResponder) {
        // A responder that is dropped says that there was nothing to rebuild.
        let _ = self.shared.raft.send(region.0, RaftMessage::Rebuild(done));
    }

    /// Takes a message that came from another store; dropped when its region or the store has no room, or its region is not here.
    pub fn receive(&self, message: RegionMessage) {
        let (metrics, kind) = (&self.shared.around.metrics, metrics::message_type(&message));
        metrics.messages_received[kind].inc();
        let here = message.to.store_id == self.shared.ident.store;
        // A snapshot's message comes with its data, and is judged before that: see `offer_snapshot`.
        let bare_snapshot = message.note.is_none() && message.raft.get_msg_type() == MessageType::MsgSnapshot;
        if !here || bare_snapshot || !self.deliver(message) {
            metrics.messages_dropped[kind].inc();
        }
    }

    /// Puts a message into its region's mailbox, or has the peer made that it is for. False when it is dropped.
    fn deliver(&self, message: RegionMessage) -> bool {
        let region = message.region.0;
        if let Some(Note::AskIndex { number }) = message.note {
            let asked = Input::Lease(LeaseInput::IndexAsked {
                from: message.from,
                number,
                at: self.shared.around.clock.uptime(),
            });
            return self.shared.raft.send(region, asked.into()).is_ok();
        }
        let Ok(message) = self.admit(Input::Message(Box::new(message))) else { return false };
        match self.shared.raft.send(region, message) {
            Ok(()) => true,
            Err(SendError::Unknown(message)) => match message.into_input() {
                Some(Input::Message(message)) => {
                    merges::answer(&self.shared, &message) || self.shared.lifecycle.stranger(message)
                }
                _ => false,
            },
            Err(_) => false,
        }
    }

    /// Counts the bytes that an input brings for the log. Gives the input back when too many bytes wait already.
    #[expect(clippy::result_large_err, reason = "the message is as large as the input")]
    fn admit(&self, input: Input) -> Result<RaftMessage, Input> {
        let Some(bytes) = input.log_bytes() else { return Ok(input.into()) };
        match self.shared.unwritten.admit(bytes) {
            Some(charge) => Ok(RaftMessage::Charged(input, charge)),
            None => Err(input),
        }
    }

    /// Judges a snapshot that another store offers, by its head: raft's message and its manifest. What it gives takes the
    /// data in.
    ///
    /// # Errors
    /// What to answer the sender when it is not wanted, or not now.
    pub fn offer_snapshot(
        &self,
        from: StoreId,
        message: &RegionMessage,
        manifest: Bytes,
    ) -> Result<Reception, Refusal> {
        incoming::offer(&self.shared, from, message, manifest)
    }

    /// Takes a snapshot whose data is there and verified: its message goes to its peer, which decides about it. Until it is
    /// applied the transfer counts as in flight.
    pub fn snapshot_received(&self, message: RegionMessage, received: Received, transfer: Transfer) {
        let (region, from) = (message.region, message.from.id);
        let index = message.raft.get_snapshot().get_metadata().index.into();
        let incoming = &self.shared.snapshots.incoming;
        incoming.keep(&message, received, transfer);
        if self.shared.raft.force_send(region.0, Input::Message(Box::new(message)).into()).is_err() {
            incoming.decline(region, from, index);
        }
    }

    /// The snapshots in flight, in the order in which they began.
    pub fn snapshots(&self) -> Vec<TransferStatus> {
        self.shared.snapshots.transfers.list()
    }

    /// Notes that nothing can be delivered to a store just now.
    pub fn unreachable(&self, store: StoreId) {
        // A sleeping region has nothing on its way.
        for view in self.shared.ticks.awake().into_iter().filter_map(|region| self.region(region)) {
            if let Some(peer) = view.descriptor.peer_on(store) {
                // A full mailbox has more urgent news, and raft finds out by itself.
                let _ = self
                    .shared
                    .raft
                    .send(view.descriptor.id.0, Input::Store(StoreInput::Unreachable { peer: peer.id }).into());
            }
        }
    }

    /// Returns the remembered instance id of another store. The first call for a store remembers `instance` for ever. A
    /// store that comes with another instance id does not have the disk that voted, and must be refused (D14).
    ///
    /// Blocks on the log engine the first time that a store is met.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn remember_instance(&self, store: StoreId, instance: InstanceId) -> Result<InstanceId, StoreError> {
        self.remember_instances(&[(store, instance)])?;
        let listens = planted!("wiped-store-votes");
        Ok(self.instance_of(store).filter(|_| !listens).unwrap_or(instance))
    }

    /// [`remember_instance`](Self::remember_instance) of several stores that are met together, in one write: a crash leaves
    /// all of them or none.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn remember_instances(&self, met: &[(StoreId, InstanceId)]) -> Result<(), StoreError> {
        self.shared.instances.remember(met, &*self.shared.engines.log).map_err(|error| self.fail_by_log(error))
    }

    /// The remembered instance id of another store, if there is one. Does not block.
    pub fn instance_of(&self, store: StoreId) -> Option<InstanceId> {
        self.shared.instances.get(store)
    }

    /// The last state from the coordinator; `None` before the first one.
    ///
    /// # Errors
    /// The log engine's.
    pub fn told(&self) -> Result<Option<Told>, StoreError> {
        Ok(self.shared.engines.log.told()?)
    }

    /// Whether the placement driver has said last that the store is no member of the cluster.
    pub fn is_removed(&self) -> bool {
        self.told().is_ok_and(|told| told.is_some_and(|told| told.state == types::StoreState::Tombstone))
    }

    /// Stores the last state from the coordinator, durably. The bounds only grow. Only one caller at a time.
    ///
    /// Blocks on the log engine when there is something new.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn remember_told(&self, told: Told) -> Result<(), StoreError> {
        let known = self.told()?;
        let told = Told { bounds: told.bounds.max(known.unwrap_or_default().bounds), ..told };
        if known == Some(told) {
            return Ok(());
        }
        self.write_log(LogOp::PutTold(told)).map_err(|error| self.fail_by_log(error))
    }

    fn write_log(&self, op: LogOp) -> Result<(), EngineError> {
        self.shared.engines.log.write(LogBatch { ops: vec![op] }, Durability::Synced)
    }

    /// An idle store would not notice by itself that its log engine takes no more writes (D15).
    fn fail_by_log(&self, error: EngineError) -> StoreError {
        self.shared.fail(EngineError::Poisoned { engine: "log", cause: error.to_string() }.into());
        error.into()
    }

    /// Every region of the store, ordered by start key.
    pub fn regions(&self) -> Vec<RegionView> {
        self.shared.table.all()
    }

    /// At most `count` regions behind a cursor, in a round over all regions. Moves the cursor. For periodic work that must
    /// not take all regions at once.
    pub fn next_regions(&self, cursor: &mut RegionId, count: usize) -> Vec<RegionView> {
        self.shared.table.next(cursor, count)
    }

    /// The stores on which the regions of this store have members.
    pub fn hosts(&self) -> BTreeSet<StoreId> {
        self.shared.table.hosts()
    }

    /// The store's last region that starts before the end of a range. An empty end is the end of all keys.
    pub fn region_before(&self, end: &[u8]) -> Option<RegionView> {
        self.shared.table.before(end)
    }

    /// A region of the store.
    pub fn region(&self, id: RegionId) -> Option<RegionView> {
        self.shared.table.get(id)
    }

    /// The region of the store that holds a key.
    pub fn region_at(&self, key: &[u8]) -> Option<RegionView> {
        self.shared.table.at(key)
    }

    /// Counts a request, and how long it takes to be answered.
    fn timed<T: 'static>(
        &self,
        kind: ProposalKind,
        responder: Responder<Result<T, RequestError>>,
    ) -> Responder<Result<T, RequestError>> {
        let (metrics, clock) = (Arc::clone(&self.shared.around.metrics), Arc::clone(&self.shared.around.clock));
        metrics.proposals[kind].inc();
        let started = clock.now();
        Responder::new(move |result| {
            metrics.request_duration[kind].observe(clock.now().since(started).as_secs_f64());
            responder.respond(result);
        })
    }

    /// Why no request is taken just now.
    pub(crate) fn refusal(&self) -> Option<RequestError> {
        match self.state() {
            StoreState::Starting | StoreState::Serving => None,
            StoreState::Stopping => Some(RequestError::ServerIsBusy { reason: "the store is stopping" }),
            StoreState::Failed => Some(RequestError::ServerIsBusy { reason: "the store has failed, see its log" }),
            StoreState::Stopped => Some(RequestError::ServerIsBusy { reason: "the store is stopped" }),
        }
    }

    /// Puts a request into a region's mailbox, or answers why not.
    pub(crate) fn ask(&self, region: RegionId, input: Input) {
        let (input, error) = match self.admit(input) {
            Ok(message) => match self.shared.raft.send(region.0, message) {
                Ok(()) => return,
                Err(SendError::Unknown(message) | SendError::Closed(message)) => {
                    (message.into_input(), RequestError::RegionNotFound { region })
                }
                Err(SendError::Full(message)) => {
                    (message.into_input(), RequestError::ServerIsBusy { reason: "the region's queue is full" })
                }
            },
            Err(input) => {
                (Some(input), RequestError::ServerIsBusy { reason: "too many bytes wait for the store's disk" })
            }
        };
        metrics::refused(&self.shared.around.metrics, &error);
        // Other inputs have no waiting caller, or tell the caller by being dropped.
        if let Some(Input::Request(request)) = input {
            request.refuse(error).deliver();
        }
    }
}
