//! The workload's clients as programs at the members.
//!
//! A client sees the cluster as one region, whose leader is any member. That member runs the client's request as an
//! operation of its node, which finds the real region, forwards the request to its leader, and retries it.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use node::route::ScanOptions;
use node::serve::{Request, Response};
use node::{Error, StaticNode};
use store::{Found, Query, ReadAnswer, Scan};
use txn::Oracle;
use types::{Peer, PeerId, RegionDescriptor, RegionId, RequestError, Timestamp};

use crate::call::{Call, CallId, Reply, Route};
use crate::node::Endpoint;
use crate::node::cell::Outgoing;
use crate::node::guests::RemoteCall;
use crate::node::member::Processes;
use crate::observation::Given;
use crate::observation::trace::Kind;
use crate::world::wire::{Cargo, Packet};
use crate::world::{World, Wrong};

/// The one region that clients see.
const WHOLE: RegionId = RegionId(1);

/// Makes a client try again, at any member.
const TRY_AGAIN: RequestError = RequestError::NotLeader { region: WHOLE, leader: None };

const CALLED: Kind = Kind { name: "call", numbers: "id" };

/// The oracle that the transactions of a running member would have.
pub(crate) fn oracle_of(world: &mut World, at: usize) -> Option<Arc<dyn Oracle>> {
    let store = world.nodes[at].store;
    Some(world.cluster().processes.get(store)?.cluster.oracle())
}

/// A program at a member asks its oracle for a timestamp. The checker `answers` sees the answer.
pub(crate) fn ask_oracle(
    world: &mut World,
    at: usize,
    oracle: &dyn Oracle,
) -> Result<oneshot::Receiver<Timestamp>, Wrong> {
    let store = world.nodes[at].store;
    let (sender, receiver) = oneshot::channel();
    if let Some(network) = world.cluster().processes.get(store).map(|process| process.network) {
        let witness = network.life.witness();
        let reply = oracle.timestamps(1);
        network.spawn(async move {
            let Ok(last) = reply.await else { return };
            witness(Given::Timestamps { last, count: 1 });
            _ = sender.send(last);
        });
    }
    world.run(at, true, |_, _| {}).map(|()| receiver)
}

/// Sends a client's call to a member, or answers it in place of the coordinator.
pub(super) fn call_member(world: &mut World, id: CallId, call: Call) {
    let from = world.clients_endpoint();
    let answer = |reply| (from, Cargo::Reply { id, reply: Box::new(reply) });
    let (to, cargo) = match call {
        Call::Region { to, request, replica_read, .. } => {
            let processes = world.cluster().processes.clone();
            let may_grow = world.cluster().growth.is_some();
            let operation = RemoteCall::new(move |host| {
                let Some(process) = processes.get(host.id()) else { return };
                let node = process.node;
                let life = process.network.life.clone();
                life.note(CALLED, &[id.0]);
                process.network.spawn(async move {
                    let result =
                        operate(&node, may_grow.then_some(&processes), request, replica_read).await.map_err(for_client);
                    life.give(Outgoing::Reply(id, Reply::Region(result)));
                });
            });
            (Endpoint(to.0 as usize - 1), Cargo::RemoteCall(operation))
        }
        Call::Route { .. } => answer(Reply::Route(Some(any_route(world)))),
        Call::Timestamps { .. } | Call::Ids { .. } => answer(Reply::Refused("there is no coordinator".to_owned())),
    };
    world.send(Duration::ZERO, Packet { from, to, cargo });
}

fn any_route(world: &mut World) -> Route {
    let cluster = world.cluster();
    let peers: Vec<Peer> = cluster.members.iter().map(|store| Peer::voter(PeerId(store.0), *store)).collect();
    let leader = Some(*cluster.dice.pick(&peers));
    Route { region: RegionDescriptor { id: WHOLE, peers, ..RegionDescriptor::default() }, leader }
}

/// `others` are all members, if this one may lack regions.
async fn operate(
    node: &StaticNode,
    others: Option<&Processes>,
    request: Request,
    replica_read: bool,
) -> Result<Response, Error> {
    let reader = if replica_read { node.replica() } else { node.reader() };
    match request {
        Request::Write(command) => node.writer().command(command).await.map(Response::Written),
        Request::Read(Query::Get { family, key }) => {
            let region = Arc::new(RegionDescriptor { id: WHOLE, ..RegionDescriptor::default() });
            Ok(Response::Read(ReadAnswer { region, found: Found::Value(reader.get_from(family, key).await?) }))
        }
        Request::Read(Query::Scan(Scan { family, ranges, limit, .. })) => {
            let range = &ranges[0];
            // The client expects the pairs of one moment. A scan gives that if it stays within one region.
            let find = |at_leaders| match others {
                Some(others) => others.region_at(&range.start, at_leaders),
                None => node.store().region_at(&range.start).map(|view| view.descriptor),
            };
            // A merge counts only when the leader has applied it, and a split as soon as any member has.
            let region = find(true).ok_or(Error::Refused(TRY_AGAIN))?;
            let options = ScanOptions { family, limit, ..ScanOptions::default() };
            let pairs = reader.scan(range.intersect(&region.range), options).await?;
            let is_same =
                find(false).is_some_and(|now| (now.id, now.epoch.version) == (region.id, region.epoch.version));
            let found = Found::Pairs { exhausted: pairs.len() < limit, pairs };
            if is_same { Ok(Response::Read(ReadAnswer { region, found })) } else { Err(Error::Refused(TRY_AGAIN)) }
        }
        other => unreachable!("no client asks for {other:?}"),
    }
}

/// Only `Undetermined` leaves the outcome open. The checkers of the history hold each other error to
/// "it had no effect".
fn for_client(error: Error) -> RequestError {
    match error {
        Error::Refused(error) => error,
        Error::Undetermined(_) => RequestError::Undetermined { reason: "the member does not know the outcome" },
        Error::DiskFull { stores } => RequestError::DiskFull { region: WHOLE, stores },
        Error::AcrossRegions { .. } => RequestError::Invalid { reason: error.to_string() },
        _ => TRY_AGAIN,
    }
}
