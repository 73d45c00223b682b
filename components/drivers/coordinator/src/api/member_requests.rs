//! The coordinator's side of the requests of embedded members. The members' side is [`member`](crate::member).

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{BoxFuture, join_all, ready};
use metadata::routing::PAGE_REGIONS;
use metadata::{Change, CoordinatorError, IdBatch, Reply, StoreHealth, StoreView, View};
use placement::{RegionCommand, RegionInfo};
use proto::cluster::{Answer, Refusal, answer, refusal};
use proto::remote::request::Kind as Request;
use proto::remote::response::Kind as Response;
use proto::{pdpb, remote};
use types::{KeyRange, NewRegionIds, RegionDescriptor, SafePoints, Timestamp};

use crate::api::convert;
use crate::{Coordinator, ROUTE_PATIENCE};

/// Most region reports in one request (C6).
pub(crate) const MAX_REPORTS: usize = 256;

type Outcome = Result<Response, CoordinatorError>;
type Pending = BoxFuture<'static, Outcome>;

/// Hands a request to the coordinator at once, so that reports keep their order.
pub(crate) fn answer(coordinator: Option<Coordinator>, request: remote::Request) -> BoxFuture<'static, Answer> {
    let begun = match (coordinator, request.kind) {
        (None, _) => Err(CoordinatorError::NotLeader),
        (_, None) => Err(invalid("the request is of a later release")),
        (Some(coordinator), Some(request)) => begin(&coordinator, request),
    };
    Box::pin(begun.unwrap_or_else(|error| Box::pin(ready(Err(error)))).map(|outcome| match outcome {
        Ok(response) => to_answer(response),
        Err(error @ CoordinatorError::NotLeader) => {
            let refusal = Refusal { code: refusal::Code::NotLeader.into(), reason: error.to_string() };
            Answer { kind: Some(answer::Kind::Refusal(refusal)) }
        }
        Err(error) => {
            let refusal = convert::header_type(&error);
            to_answer(Response::Failure(remote::Failure { refusal: refusal.map(Into::into), reason: in_words(&error) }))
        }
    }))
}

/// The text of an error for an embedding program, which cannot use `raftyard ctl`.
fn in_words(error: &CoordinatorError) -> String {
    match error {
        CoordinatorError::TooFewStores { store, up, replicas } => format!(
            "store {store} cannot leave: the cluster has {up} stores, and each region has {replicas} replicas; silent \
             stores do not count; add a store first, also if this one is lost, or lower replication.max-replicas"
        ),
        other => other.to_string(),
    }
}

pub(crate) fn to_answer(response: Response) -> Answer {
    Answer { kind: Some(answer::Kind::Response(remote::Response { kind: Some(response) })) }
}

pub(crate) fn done<T>(_: T) -> Response {
    Response::Done(remote::Nothing {})
}

fn begin(coordinator: &Coordinator, request: Request) -> Result<Pending, CoordinatorError> {
    let (sender, receiver) = oneshot::channel();
    let end = End(sender);
    match request {
        Request::Survey(_) | Request::Orders(_) => {
            return Err(invalid("the request is for a member, not for the coordinator"));
        }
        Request::PutStore(store) => {
            let (kind, store) = (convert::kind(&store.kind)?, Box::new(convert::store_description(store)));
            coordinator.request(Change::PutStore { store, kind, reply: end.reply(done) });
        }
        Request::StoreHeartbeat(stats) => {
            let reply = end.reply(|answer| Response::StoreHeartbeat(convert::store_answer(answer)));
            coordinator
                .request(metadata::Request::StoreHeartbeat { stats: Box::new(convert::store_stats(&stats)), reply });
        }
        Request::Reports(remote::Reports { reports }) if reports.is_empty() => {
            coordinator.query(end.look(|_| Ok(Response::Orders(remote::Orders::default()))));
        }
        Request::Reports(remote::Reports { reports }) => return report(coordinator, reports),
        Request::RegionById(id) => coordinator.query(end.look(move |view| Ok(regions(view.region(id.into()))))),
        Request::AskSplit(remote::AskSplit { region, count }) => {
            let region = Box::new(RegionDescriptor::try_from(region.unwrap_or_default()).map_err(invalid)?);
            coordinator.request(Change::AskSplit { region, count, reply: end.reply(split_ids) });
        }
        Request::CancelOperator(id) => {
            coordinator.request(metadata::Request::CancelOperator { region: id.into(), reply: end.reply(done) })
        }
        Request::RouteAt(key) => route(coordinator, key, |view, key| view.route_at(key), end),
        Request::RouteBefore(key) => route(coordinator, key, route_below, end),
        Request::RoutesFrom(key) => coordinator.query(end.look(move |view| Ok(page(view, key)))),
        Request::Stores(_) => coordinator.query(end.look(|view| Ok(stores(view)))),
        Request::Set(remote::Setting { name, value }) => {
            coordinator.request(Change::Configure { settings: vec![(name, value)], reply: end.reply(done) });
        }
        Request::RemoveStore(id) => {
            coordinator.request(Change::RemoveStore { store: id.into(), reply: end.reply(done) })
        }
        Request::BanStore(id) => coordinator.request(Change::BanStore { store: id.into(), reply: end.reply(done) }),
        Request::AllocateIds(count) => {
            coordinator
                .request(Change::AllocateIds { count, reply: end.reply(|ids: IdBatch| Response::LastId(ids.last)) });
        }
        Request::Timestamps(count) => {
            coordinator.request(metadata::Request::Timestamps {
                count,
                reply: end.reply(|last: Timestamp| Response::Timestamp(last.0)),
            });
        }
        Request::SafePoints(_) => {
            let response = |SafePoints { gc, txn }| Response::SafePoints(remote::SafePoints { gc: gc.0, txn: txn.0 });
            coordinator.request(metadata::Request::SafePoints { reply: end.reply(response) });
        }
        Request::AdvanceTxn(to) => {
            coordinator.request(Change::AdvanceTxnSafePoint { target: Timestamp(to), reply: end.reply(done) });
        }
        Request::AdvanceGc(to) => {
            coordinator.request(Change::AdvanceGcSafePoint { target: Timestamp(to), reply: end.reply(done) });
        }
        Request::Barrier(remote::Barrier { name, timestamp, ttl_ms }) => {
            let (name, at, ttl) = (convert::detached(&name), Timestamp(timestamp), Duration::from_millis(ttl_ms));
            coordinator.request(Change::SetBarrier { name, at, ttl, reply: end.reply(done) });
        }
    }
    Ok(Box::pin(receiver.map(|outcome| outcome.unwrap_or(Err(CoordinatorError::Undetermined)))))
}

/// Where the outcome of a request goes. The caller may have stopped waiting.
struct End(oneshot::Sender<Outcome>);

impl End {
    fn reply<T: Send + 'static>(self, response: fn(T) -> Response) -> Reply<T> {
        Reply::new(move |result: Result<T, CoordinatorError>| drop(self.0.send(result.map(response))))
    }

    fn look(
        self,
        look: impl FnOnce(View<'_>) -> Outcome + Send + 'static,
    ) -> impl FnOnce(Result<View<'_>, CoordinatorError>) + Send + 'static {
        move |view| drop(self.0.send(view.and_then(look)))
    }
}

/// The request fails if a report was not looked at, so that the member reports all its regions again. A stale report is only dropped.
fn report(coordinator: &Coordinator, reports: Vec<pdpb::RegionHeartbeatRequest>) -> Result<Pending, CoordinatorError> {
    if reports.len() > MAX_REPORTS {
        return Err(CoordinatorError::Count {
            what: "reports",
            count: reports.len() as u32,
            limit: MAX_REPORTS as u32,
        });
    }
    let mut answers = Vec::new();
    for report in reports {
        let (report, (sender, answer)) =
            (Box::new(convert::region_report(report).map_err(invalid)?), oneshot::channel());
        let reply =
            Reply::new(move |result: Result<Option<RegionCommand>, CoordinatorError>| drop(sender.send(result)));
        coordinator.request(metadata::Request::RegionHeartbeat { report, reply });
        answers.push(answer);
    }
    Ok(Box::pin(async move {
        let mut orders = Vec::new();
        for answer in join_all(answers).await {
            match answer.unwrap_or(Err(CoordinatorError::Undetermined)) {
                Ok(command) => orders.extend(command.map(convert::region_command)),
                Err(error) if convert::header_type(&error).is_none() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(Response::Orders(remote::Orders { orders }))
    }))
}

type FindRoute = for<'a> fn(View<'a>, &[u8]) -> Option<&'a RegionInfo>;

/// A new leader has no route until the region reports, so the request waits a moment.
fn route(coordinator: &Coordinator, key: Bytes, find: FindRoute, end: End) {
    let wanted = key.clone();
    let look = end.look(move |view| Ok(regions(find(view, &key))));
    coordinator.query_when(ROUTE_PATIENCE, move |view| find(view, &wanted).is_some(), look);
}

/// The route for the keys just below the end of a range.
fn route_below<'a>(view: View<'a>, end: &[u8]) -> Option<&'a RegionInfo> {
    if !end.is_empty() {
        let route = view.route_at(end)?;
        return if route.start() == end { view.route_before(end) } else { Some(route) };
    }
    let mut last = view.route_at(&[u8::MAX; 16])?;
    while !last.descriptor().range.end.is_empty() {
        last = view.route_at(&last.descriptor().range.end)?;
    }
    Some(last)
}

/// The known regions from a key on. They may have gaps: a region without a quorum never reports to a new leader.
fn page(view: View<'_>, start: Bytes) -> Response {
    regions(view.scan_regions(&KeyRange::new(start, Bytes::new()), PAGE_REGIONS))
}

fn regions<'a>(infos: impl IntoIterator<Item = &'a RegionInfo>) -> Response {
    Response::Regions(remote::Regions { regions: infos.into_iter().map(convert::region).collect() })
}

fn stores(view: View<'_>) -> Response {
    let store = |store: StoreView<'_>| {
        let (counts, described) = (view.store_counts(store.record.description.id), convert::store(&store));
        remote::Store {
            id: described.id,
            address: described.address,
            state: described.state,
            is_connected: store.health == StoreHealth::Up,
            regions: counts.regions,
            leaders: counts.leaders,
        }
    };
    Response::Stores(remote::Stores { stores: view.stores(false).map(store).collect() })
}

fn split_ids(ids: Vec<NewRegionIds>) -> Response {
    let split = |NewRegionIds { region, peers }| pdpb::SplitId {
        new_region_id: region.0,
        new_peer_ids: peers.iter().map(|peer| peer.0).collect(),
    };
    Response::SplitIds(remote::SplitIds { ids: ids.into_iter().map(split).collect() })
}

fn invalid(reason: impl std::fmt::Display) -> CoordinatorError {
    CoordinatorError::Invalid { reason: reason.to_string() }
}
