//! The store's handle for other crates.
//!
//! The handle has no state of its own. It checks and counts a request, and passes it to the part that serves it.
//!
//! Invariant: each responder gets exactly one answer, also when the store is busy, stops or has failed.

mod catch_up;
mod compaction;
mod expiry;
mod layers;
mod links;
mod network;
mod positions;
mod reads;
mod records;
mod recovery;
mod replace;
mod scarce;
mod splits;
mod system;
mod vitals;
mod watch;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use engine::StoreIdent;
use observe::metrics::store::ProposalKind;
use proto::log::Command;
use region::{
    Evidence, Input, Inspector, LeaseInput, MembersRequest, MembersResponder, MergeRequest, MergeResponder, Proposal,
    RangeInput, Request, SplitRequest, SplitResponder, TransferResponder,
};
use types::{
    Growth, Instant, KeyRange, LogIndex, MemberChange, Peer, PeerId, RegionEpoch, RegionId, RequestError,
    RequestHeader, Responder, SplitPlan, StoreId, WriteResponder,
};

use crate::disk::DiskStatus;
use crate::env::Engines;
use crate::parts::StoreParts;
use crate::peer::{RaftMessage, RebuildResponder};
use crate::regions::{RequestKind, Served};

pub use self::catch_up::{Backlog, CatchUp};
pub use self::expiry::ExpiryStatus;
pub use self::layers::LayerHandle;
pub use self::links::{Contact, LinkSurvey};
pub use self::vitals::Vitals;
pub use self::watch::{RegionEvent, RegionWatch};
pub use crate::env::{Outbox, RegionView, StoreObserver, StoreState};

/// What a store holds, counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCounts {
    /// Its regions.
    pub regions: usize,
    /// Those that it leads.
    pub leaders: usize,
    /// Its peers, including uninitialized peers, and removed peers that are not deleted yet.
    pub peers: usize,
    /// Those that still replay their logs after a start.
    pub replaying: usize,
}

/// All requests to a store. Cheap to clone. The functions do not block, and responders get the answers on the store's
/// threads. Functions that write to the log engine, such as [`StoreHandle::remember_instance`], do block.
#[derive(Clone)]
pub struct StoreHandle {
    parts: Arc<StoreParts>,
}

/// A handle that does not keep the store and its engines open. Objects that the store itself owns must use it, such as
/// its [`Outbox`].
#[derive(Clone, Default)]
pub struct WeakStoreHandle {
    parts: Weak<StoreParts>,
}

impl WeakStoreHandle {
    /// The store, if it is still open.
    pub fn upgrade(&self) -> Option<StoreHandle> {
        self.parts.upgrade().map(StoreHandle::new)
    }
}

impl StoreHandle {
    pub(crate) fn new(parts: Arc<StoreParts>) -> Self {
        Self { parts }
    }

    /// A handle that does not keep the store open.
    pub fn downgrade(&self) -> WeakStoreHandle {
        WeakStoreHandle { parts: Arc::downgrade(&self.parts) }
    }

    /// The store's identity.
    pub fn ident(&self) -> StoreIdent {
        self.parts.env.ident
    }

    /// This moment by the store's own clock, which its snapshots keep their times by.
    pub fn now(&self) -> Instant {
        self.parts.env.clock.now()
    }

    /// What it is doing.
    pub fn state(&self) -> StoreState {
        self.parts.env.status.get()
    }

    /// What it holds.
    pub fn counts(&self) -> StoreCounts {
        let regions = self.parts.regions.table().len();
        let leaders = self.parts.regions.table().leaders();
        let peers = self.parts.router.raft().len();
        let replaying = self.parts.env.status.replaying();
        StoreCounts { regions, leaders, peers, replaying }
    }

    /// Its regions that have had no leader for ten election timeouts, as far as the store sees: see
    /// [`region::Condition`].
    pub fn leaderless(&self) -> Vec<RegionId> {
        self.parts.regions.totals().leaderless()
    }

    /// Whether the store has regions, and none of them has a leader.
    pub fn is_cut_off(&self) -> bool {
        let leaderless = self.leaderless().len();
        leaderless > 0 && leaderless >= self.parts.regions.table().len()
    }

    /// The requests that it took for a region, by kind.
    pub fn served(&self, region: RegionId) -> Served {
        self.parts.regions.flows().get(region).map(|counters| counters.served()).unwrap_or_default()
    }

    /// Its disk, as of the last check: a second ago at the most, unless it is stopped.
    pub fn disk(&self) -> DiskStatus {
        self.parts.disk.status()
    }

    /// Its engines, only for reading their counts. A write would break the store.
    pub fn engines(&self) -> &Engines {
        &self.parts.env.engines
    }

    /// Applies a command to a region, atomically, once it is replicated.
    ///
    /// The answer is `Invalid` when the command breaks the limits of `types::limits` or names the
    /// [reserved key](types::reserved), which a delete-range leaves out, `RegionNotFound` when the region is not here,
    /// `ServerIsBusy` when its queue is full, too many bytes wait for the disk, or the store stops; otherwise the
    /// region's.
    pub fn write(&self, header: RequestHeader, command: Command, responder: WriteResponder) {
        self.write_by(header, command, None, responder);
    }

    /// Does the same for a client that waits until `deadline`, by [`now`](Self::now). A write that comes to its turn
    /// later is refused as busy, and never takes effect.
    pub fn write_by(
        &self,
        header: RequestHeader,
        mut command: Command,
        deadline: Option<Instant>,
        responder: WriteResponder,
    ) {
        if let Err(error) = self.parts.env.kind.check_raw_write() {
            return responder.respond(Err(error));
        }
        apply::spare_reserved(&mut command);
        let keys = match apply::check_command(&command) {
            Ok(keys) => keys,
            Err(error) => return responder.respond(Err(RequestError::Invalid { reason: error.to_string() })),
        };
        if let Err(error) = self.parts.expiry.stamp(&mut command) {
            return responder.respond(Err(error));
        }
        self.propose(header, command, keys, deadline, responder);
    }

    /// Proposes a command whose keys are known and allowed.
    fn propose(
        &self,
        header: RequestHeader,
        command: Command,
        keys: KeyRange,
        deadline: Option<Instant>,
        responder: WriteResponder,
    ) {
        if let Some(error) = self.parts.env.status.refusal() {
            return responder.respond(Err(error));
        }
        self.parts.regions.flows().note_write(header.region_id, RequestKind::of_write(&command), &keys);
        let responder = self.timed(ProposalKind::Write, responder);
        self.request(
            header.region_id,
            Request::Write(Box::new(Proposal {
                header,
                command,
                keys,
                deadline,
                tenure: None,
                growth: Growth::Grows,
                responder,
            })),
        );
    }

    /// Makes a region's peer on another store its leader. Only on the leader's store.
    pub fn transfer_leader(&self, region: RegionId, to: StoreId, responder: TransferResponder) {
        self.transfer(region, to, responder, |to, responder| Request::TransferLeader { to, responder });
    }

    /// [`transfer_leader`](Self::transfer_leader), as soon as the other peer has shown that it has caught up (B7). The
    /// region serves until then. After four election timeouts the answer is "busy".
    pub fn transfer_leader_when_caught_up(&self, region: RegionId, to: StoreId, responder: TransferResponder) {
        self.transfer(region, to, responder, |to, responder| Request::TransferWhenCaughtUp { to, responder });
    }

    fn transfer(
        &self,
        region: RegionId,
        to: StoreId,
        responder: TransferResponder,
        request: fn(PeerId, TransferResponder) -> Request,
    ) {
        let Some(view) = self.region(region) else {
            return responder.respond(Err(RequestError::RegionNotFound { region }));
        };
        let Some(peer) = view.descriptor.peer_on(to) else {
            let reason = format!("region {region} has no peer on store {to}");
            return responder.respond(Err(RequestError::Invalid { reason }));
        };
        let responder = self.timed(ProposalKind::TransferLeader, responder);
        self.request(region, request(peer.id, responder));
    }

    /// Cuts a region into several. Only on the leader's store, under the epoch for which keys and ids were chosen.
    pub fn split(&self, region: RegionId, epoch: RegionEpoch, plan: SplitPlan, responder: SplitResponder) {
        if let Err(error) = plan.regions.iter().try_for_each(|new| self.check_border(&new.key)) {
            return responder.respond(Err(error));
        }
        let responder = self.timed(ProposalKind::Split, responder);
        self.request(region, Request::Split(Box::new(SplitRequest { epoch, plan, responder })));
    }

    /// Has a region end in its neighbour, which gets its keys. Only on the store of the region's leader, under the
    /// epoch for which the neighbour was chosen. The answer comes when the region serves no more and waits for the
    /// neighbour; if the neighbour changes in another way before, the region serves again. All stores with a peer of
    /// the region must understand merges.
    pub fn merge(&self, region: RegionId, epoch: RegionEpoch, into: RegionId, responder: MergeResponder) {
        let Some(target) = self.region(into) else {
            return responder.respond(Err(RequestError::RegionNotFound { region: into }));
        };
        if self.parts.lifecycle.recovery_fences().cover(&target.descriptor) {
            return responder
                .respond(Err(RequestError::ServerIsBusy { reason: "a recovery has fenced off the neighbour" }));
        }
        let stores = target
            .descriptor
            .peers
            .iter()
            .map(|peer| peer.store_id)
            .filter(|store| *store != self.parts.env.ident.store);
        if let Some(old) = stores.into_iter().find(|store| !self.parts.env.outbox.understands_merges(*store)) {
            let reason =
                format!("store {old} is not known to understand merges: upgrade it, or wait until it is in touch");
            return responder.respond(Err(RequestError::Invalid { reason }));
        }
        let responder = self.timed(ProposalKind::Merge, responder);
        let target = (*target.descriptor).clone();
        self.request(region, Request::Merge(Box::new(MergeRequest { epoch, target, responder })));
    }

    /// Lets a region serve again that is frozen by this entry of its log. For people, where no store can prove the
    /// neighbour's decision and the store of a voter is lost. They must know that no other region has the keys: if one
    /// has, its data and this region's part from here on.
    pub fn thaw(&self, region: RegionId, freeze: LogIndex) {
        self.parts.router.ask(region, Input::Range(RangeInput::Decline { freeze, evidence: Evidence::Proof }));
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
        self.request(region, Request::ChangeMembers(MembersRequest { epoch, changes, responder }));
    }

    /// Has a region's replicas compared. Does nothing where it is not led; what is found is told to the observer and
    /// the metrics.
    pub fn check_consistency(&self, region: RegionId) {
        self.parts.router.ask(region, Input::Range(RangeInput::CheckConsistency));
    }

    /// Tells the members of a region, from the coordinator, to a peer without a leader.
    pub fn tell_members(&self, region: RegionId, epoch: RegionEpoch, members: Vec<Peer>) {
        self.parts.router.ask(region, Input::Members { epoch, members });
    }

    /// Tells a peer without a leader that the coordinator does not know its region. The peer asks these stores whether
    /// the region was merged.
    pub fn tell_unknown(&self, region: RegionId, stores: Vec<StoreId>) {
        self.parts.router.ask(region, Input::Range(RangeInput::Unknown(stores)));
    }

    /// Tells a region's peer that a client did not find the leader. The peer asks whether its leader still leads, and
    /// an election of this region comes before those of unused regions (Q5).
    pub fn miss_leader(&self, region: RegionId) {
        // If the mailbox is full, the client tries again, and then says so again.
        self.parts.router.send(region, Input::Lease(LeaseInput::LeaderMissed));
    }

    /// Turns a caller's own "busy" into "not leader", unless this store leads the region and its log works (P11).
    pub fn redirect(&self, region: RegionId, error: RequestError) -> RequestError {
        self.parts.router.redirect(region, error)
    }

    /// Asks for a region's status; `None` when it is not here.
    pub fn inspect(&self, region: RegionId, inspector: Inspector) {
        self.parts.router.ask(region, Input::Inspect(inspector));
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
        self.parts.router.send(region, RaftMessage::Rebuild(done));
    }

    /// Every region of the store that has keys, ordered by start key.
    pub fn regions(&self) -> Vec<RegionView> {
        self.parts.regions.table().all()
    }

    /// At most `count` regions behind a cursor, in a round over all regions. Moves the cursor. For periodic work that
    /// must not take all regions at once.
    pub fn next_regions(&self, cursor: &mut RegionId, count: usize) -> Vec<RegionView> {
        self.parts.regions.table().next(cursor, count)
    }

    /// The stores on which the regions of this store have members.
    pub fn hosts(&self) -> BTreeSet<StoreId> {
        self.parts.regions.table().hosts()
    }

    /// The store's last region that starts before the end of a range. An empty end is the end of all keys.
    pub fn region_before(&self, end: &[u8]) -> Option<RegionView> {
        self.parts.regions.table().before(end)
    }

    /// A region of the store.
    pub fn region(&self, id: RegionId) -> Option<RegionView> {
        self.parts.regions.table().get(id)
    }

    /// The region of the store that holds a key.
    pub fn region_at(&self, key: &[u8]) -> Option<RegionView> {
        self.parts.regions.table().at(key)
    }

    fn request(&self, region: RegionId, request: Request) {
        self.parts.router.ask(region, Input::Request(request));
    }

    /// Counts a request, and how long it takes to be answered.
    fn timed<T: 'static>(
        &self,
        kind: ProposalKind,
        responder: Responder<Result<T, RequestError>>,
    ) -> Responder<Result<T, RequestError>> {
        let metrics = Arc::clone(&self.parts.env.metrics);
        let clock = Arc::clone(&self.parts.env.clock);
        metrics.proposals[kind].inc();
        let started = clock.now();
        Responder::new(move |result| {
            metrics.request_duration[kind].observe(clock.now().since(started).as_secs_f64());
            responder.respond(result);
        })
    }
}
