//! The process of a coordinator, single or hosted: the requests of stores and clients, and its answers.
//!
//! Stores speak pdpb as in production, through the coordinator's own conversions.

use std::sync::Arc;

use coordinator::api::convert;
use coordinator::{CommandSink, Coordinator, Journal, LoadDone, ROUTE_TIMEOUT, StoreJournal, WriteDone};
use metadata::{Change, CoordinatorError, IdBatch, Record, RecordWrite, Reply, Request, View};
use node::agent;
use node::agent::{Answer, Outcome};
use placement::RegionCommand;
use proto::log::Command;
use proto::pdpb::{RegionHeartbeatRequest, RegionHeartbeatResponse};
use region::Inconsistency;
use store::{RegionView, StoreError, StoreObserver};
use types::{ColumnFamily, NewRegionIds, RegionId, StoreId, Term, Timestamp};

use super::agent_calls::serve;
use super::cell::{Life, Outgoing};
use super::direct_moves::{ReadyMove, WantedMove};
use crate::call::{self, Call, CallId, Route};
use crate::observation::{Event, Given};

/// A store's message to the coordinator.
#[derive(Clone, Debug)]
pub(crate) enum ToCoordinator {
    /// One attempt of a call.
    Call { number: u64, call: agent::Call },
    /// A store wants a stream of heartbeats.
    OpenStream,
    /// A heartbeat on a stream.
    RegionHeartbeat { stream: u64, heartbeat: Box<RegionHeartbeatRequest> },
    /// A move of the simulator needs ids.
    Move(WantedMove),
}

impl ToCoordinator {
    /// The region whose heartbeat this is.
    pub(crate) fn reported_region(&self) -> Option<RegionId> {
        let Self::RegionHeartbeat { heartbeat, .. } = self else { return None };
        heartbeat.region.as_ref().map(|region| RegionId(region.id))
    }
}

/// The coordinator's message to a store.
#[derive(Clone, Debug)]
pub(crate) enum FromCoordinator {
    /// The end of an attempt. `Unreachable` means that a later attempt may succeed.
    Outcome { number: u64, outcome: Outcome },
    /// The store's earlier stream has ended with its process or its term, and this one is open now.
    StreamOpened(u64),
    /// A step of an operator, as the answer to a heartbeat or on its own.
    OperatorStep(Box<RegionHeartbeatResponse>),
    /// A move of the simulator has its ids.
    Move(ReadyMove),
}

impl FromCoordinator {
    /// Whether the network may deliver it twice.
    pub(crate) fn may_be_doubled(&self) -> bool {
        matches!(self, Self::OperatorStep(_) | Self::Move(_))
    }
}

impl Life {
    pub(crate) fn tell_store(&self, store: StoreId, what: FromCoordinator) {
        self.give(Outgoing::ToStore(store, Box::new(what)));
    }

    /// A request arrives. Returns the function that shows its answer to the checker `answers`.
    pub(crate) fn witness(&self) -> impl FnOnce(Given) + Send + use<> {
        let life = self.clone();
        let asked = self.cell.recorder.now();
        move |given| life.observe(|| Event::Given { asked, given })
    }
}

impl CommandSink for Life {
    fn command(&self, command: RegionCommand) {
        self.tell_store(
            command.leader.store_id,
            FromCoordinator::OperatorStep(Box::new(convert::region_command(command))),
        );
    }
}

/// Tells the coordinator who leads its region, and the simulation what happens in its store.
pub(crate) struct CoordinatorObserver {
    pub(crate) coordinator: Arc<dyn StoreObserver>,
    pub(crate) life: Life,
}

impl StoreObserver for CoordinatorObserver {
    fn region_changed(&self, view: &RegionView) {
        self.life.region_changed(view);
        self.coordinator.region_changed(view);
    }

    fn region_gone(&self, region: RegionId) {
        self.life.region_gone(region);
        self.coordinator.region_gone(region);
    }

    fn leader_missing(&self, region: RegionId) {
        self.life.leader_missing(region);
    }

    fn replicas_differ(&self, found: &Inconsistency) {
        self.life.replicas_differ(found);
    }

    fn store_failed(&self, error: &StoreError) {
        self.life.store_failed(error);
        self.coordinator.store_failed(error);
    }
}

/// The coordinator's journal, watched: its requests to its store are recorded like the requests of clients.
pub(crate) struct WatchedJournal {
    pub(crate) inner: StoreJournal,
    pub(crate) life: Life,
}

impl WatchedJournal {
    fn observe_burial(&self, write: &RecordWrite) {
        if let RecordWrite::Put(key, value) = write
            && let Ok(Record::Store(store)) = Record::decode(key, value)
            && !store.is_live()
            && self.life.is_alive()
        {
            self.life.cell.recorder.tell(store.description.id.0, "buried", String::new());
            self.life.cell.recorder.observe(store.description.id, Event::Buried);
        }
    }

    /// Takes a question down; gives what is to be called with the answer.
    fn ask(&self, command: Option<Command>) -> impl FnOnce(bool) + Send + 'static {
        let life = self.life.clone();
        let region = self.inner.region();
        let number = life.cell.recorder.number_request();
        // The requests of a dead process are not recorded.
        let was_asked = life.is_alive();
        life.observe(|| Event::Requested { number, region, command: command.map(Arc::new) });
        move |applied| {
            if was_asked {
                let applied = applied && life.is_alive();
                life.cell.recorder.observe(life.cell.store, Event::Answered { number, applied });
            }
        }
    }
}

impl Journal for WatchedJournal {
    fn write(&self, term: Term, writes: Vec<RecordWrite>, done: WriteDone) {
        let family = ColumnFamily::Default;
        let operation = |write: &RecordWrite| match write.clone() {
            RecordWrite::Put(key, value) => apply::build::put(family, key, value),
            RecordWrite::Delete(key) => apply::build::delete(family, key),
        };
        writes.iter().for_each(|write| self.observe_burial(write));
        let answered = self.ask(Some(apply::build::batch(writes.iter().map(operation).collect())));
        let done = WriteDone::new(move |result| {
            answered(result.is_ok());
            done.respond(result);
        });
        self.inner.write(term, writes, done);
    }

    fn load(&self, done: LoadDone) {
        let answered = self.ask(None);
        let done = LoadDone::new(move |result| {
            answered(false);
            done.respond(result);
        });
        self.inner.load(done);
    }
}

/// Hands a store's message to the coordinator; the answer goes back over the network.
pub(crate) fn take(coordinator: &Coordinator, life: &Life, store: StoreId, what: ToCoordinator) {
    let life = life.clone();
    // A stream ends with the single coordinator's process, and with the hosted one's term.
    let number = life.number;
    let stream_to = move |view: View<'_>| if view.is_hosted() { stream_of(view.term()) } else { number };
    let open = coordinator.peek(|view| view.ok().map(stream_to));
    match what {
        ToCoordinator::Call { number, call } => serve(coordinator, call, move |outcome| {
            if let Ok(Answer::SplitIds(ids)) = &outcome {
                note_split(&life, ids);
            }
            life.tell_store(store, FromCoordinator::Outcome { number, outcome });
        }),
        ToCoordinator::RegionHeartbeat { stream, heartbeat } if stream == open.unwrap_or(number) => {
            let report = Box::new(convert::region_report(*heartbeat).expect("an agent's heartbeat is valid"));
            let reply = Reply::new(move |result: Result<Option<RegionCommand>, _>| {
                if let Ok(Some(command)) = result {
                    life.command(command);
                }
            });
            coordinator.request(Request::RegionHeartbeat { report, reply });
        }
        ToCoordinator::OpenStream | ToCoordinator::RegionHeartbeat { .. } => {
            if let Some(stream) = open {
                life.tell_store(store, FromCoordinator::StreamOpened(stream));
            }
        }
        ToCoordinator::Move(wanted) => wanted.take_ids(coordinator, life, store),
    }
}

/// Records the ids that the coordinator gives for a split.
pub(crate) fn note_split(life: &Life, ids: &[NewRegionIds]) {
    let given = ids.iter().flat_map(|ids| ids.peers.iter().map(|peer| peer.0).chain([ids.region.0]));
    let given = given.map(|id| (id, id)).collect();
    life.observe(|| Event::IdsGiven { ids: given });
}

/// Records a batch of ids that the coordinator gives.
pub(crate) fn note_batch<E>(life: &Life, result: &Result<IdBatch, E>) {
    if let Ok(IdBatch { last, count }) = result {
        let first = last + 1 - u64::from(*count);
        life.observe(|| Event::IdsGiven { ids: vec![(first, *last)] });
    }
}

/// Hands a client's call to the coordinator.
pub(crate) fn call(coordinator: &Coordinator, life: &Life, id: CallId, call: Call) {
    let (life, noted, witness) = (life.clone(), life.clone(), life.witness());
    let give = move |reply: Result<call::Reply, CoordinatorError>| {
        let reply = reply.unwrap_or_else(|error| call::Reply::Refused(error.to_string()));
        life.give(Outgoing::Reply(id, reply));
    };
    match call {
        Call::Route { key } => {
            let sought = key.clone();
            coordinator.query_when(
                ROUTE_TIMEOUT,
                move |view| route(view, &sought).is_some(),
                move |view| {
                    give(view.map(|view| call::Reply::Route(route(view, &key))));
                },
            );
        }
        Call::Timestamps { count } => {
            let reply = Reply::new(move |result: Result<Timestamp, _>| {
                if let Ok(last) = result {
                    witness(Given::Timestamps { last, count });
                }
                give(result.map(call::Reply::Timestamps));
            });
            coordinator.request(Request::Timestamps { count, reply });
        }
        Call::Ids { count } => {
            let reply = Reply::new(move |result: Result<IdBatch, _>| {
                note_batch(&noted, &result);
                if let Ok(IdBatch { last, count }) = result {
                    witness(Given::Ids { last, count });
                }
                give(result.map(|ids| call::Reply::Ids(ids.last)));
            });
            coordinator.request(Change::AllocateIds { count, reply });
        }
        Call::Region { .. } => unreachable!("a region's call goes to a store"),
    }
}

/// A hosted coordinator holds its routes back until the first regions have their voters.
pub(crate) fn route(view: View<'_>, key: &[u8]) -> Option<Route> {
    let info = if view.is_hosted() { view.route_at(key) } else { view.region_at(key) }?;
    Some(Route { region: info.descriptor().clone(), leader: info.leader() })
}

/// The stream of heartbeats to a hosted coordinator in a term. It is newer than each stream to a single coordinator.
pub(crate) fn stream_of(term: Term) -> u64 {
    (1 << 32) + term.0
}
