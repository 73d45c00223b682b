//! The coordinator's side of the requests of embedded members. The members' side is [`member`](crate::member).

use std::convert::identity;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{BoxFuture, join_all, ready};
use metadata::routing::PAGE_REGIONS;
use metadata::{Change, CoordinatorError, Reply, StoreHealth, StoreView, View};
use placement::RegionInfo;
use proto::cluster::{Answer, Refusal, answer, refusal};
use proto::remote::request::Kind as Request;
use proto::remote::response::Kind as Response;
use proto::{pdpb, remote};
use types::{KeyRange, NewRegionIds, RegionDescriptor, SafePoints, Timestamp};

use super::convert;
use super::errors::header_type;
use crate::{Coordinator, ROUTE_TIMEOUT};

/// Most region reports in one request (C6).
pub(crate) const MAX_REPORTS: usize = 256;

type Pending<T = Response> = BoxFuture<'static, Result<T, CoordinatorError>>;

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
            let refusal = header_type(&error);
            to_answer(Response::Failure(remote::Failure { refusal: refusal.map(Into::into), reason: in_words(&error) }))
        }
    }))
}

/// The text of an error for an embedding program, which cannot use `raftyard ctl`.
fn in_words(error: &CoordinatorError) -> String {
    match error {
        CoordinatorError::TooFewStores { store, up, replicas } => format!(
            "store {store} cannot leave: the cluster has {up} stores, and each region has {replicas} replicas; \
             unreachable stores are not counted; add a store first, also if this one is lost, or lower \
             replication.max-replicas"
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
    use metadata::Request::{CancelOperator, StoreHeartbeat, Timestamps};
    Ok(match request {
        Request::Survey(_) | Request::Orders(_) => {
            return Err(invalid("the request is for a member, not for the coordinator"));
        }
        Request::PutStore(store) => {
            let kind = convert::kind(&store.kind)?;
            let store = Box::new(convert::store_description(store));
            call(coordinator, |reply| Change::PutStore { store, kind, reply }, done)
        }
        Request::StoreHeartbeat(stats) => {
            let stats = Box::new(convert::store_stats(&stats));
            let respond = |answer| Response::StoreHeartbeat(convert::store_answer(answer));
            call(coordinator, |reply| StoreHeartbeat { stats, reply }, respond)
        }
        Request::Reports(remote::Reports { reports }) if reports.is_empty() => {
            query(coordinator, |_| Response::Orders(remote::Orders::default()))
        }
        Request::Reports(remote::Reports { reports }) => report(coordinator, reports)?,
        Request::RegionById(id) => query(coordinator, move |view| regions(view.region(id.into()))),
        Request::AskSplit(remote::AskSplit { region, count }) => {
            let region = Box::new(RegionDescriptor::try_from(region.unwrap_or_default()).map_err(invalid)?);
            call(coordinator, |reply| Change::AskSplit { region, count, reply }, split_ids)
        }
        Request::CancelOperator(id) => call(coordinator, |reply| CancelOperator { region: id.into(), reply }, done),
        Request::RouteAt(key) => route(coordinator, key, |view, key| view.route_at(key)),
        Request::RouteBefore(key) => route(coordinator, key, route_below),
        Request::RoutesFrom(key) => query(coordinator, move |view| page(view, key)),
        Request::Stores(_) => query(coordinator, stores),
        Request::Set(remote::Setting { name, value }) => {
            call(coordinator, |reply| Change::Configure { settings: vec![(name, value)], reply }, done)
        }
        Request::RemoveStore(id) => call(coordinator, |reply| Change::RemoveStore { store: id.into(), reply }, done),
        Request::BanStore(id) => call(coordinator, |reply| Change::BanStore { store: id.into(), reply }, done),
        Request::AllocateIds(count) => {
            call(coordinator, |reply| Change::AllocateIds { count, reply }, |ids| Response::LastId(ids.last))
        }
        Request::Timestamps(count) => {
            call(coordinator, |reply| Timestamps { count, reply }, |last| Response::Timestamp(last.0))
        }
        Request::SafePoints(_) => query(coordinator, |view| {
            let SafePoints { gc, txn, .. } = view.safe_points();
            Response::SafePoints(remote::SafePoints { gc: gc.0, txn: txn.0, birth: view.birth().0 })
        }),
        Request::AdvanceTxn(to) => {
            call(coordinator, |reply| Change::AdvanceTxnSafePoint { target: Timestamp(to), reply }, done)
        }
        Request::AdvanceGc(to) => {
            call(coordinator, |reply| Change::AdvanceGcSafePoint { target: Timestamp(to), reply }, done)
        }
        Request::Barrier(remote::Barrier { name, ttl_ms: 0, .. }) => {
            call(coordinator, |reply| Change::DeleteBarrier { name, reply }, done)
        }
        Request::Barrier(remote::Barrier { name, timestamp, ttl_ms }) => {
            let name = convert::detached(&name);
            let ttl = Duration::from_millis(ttl_ms);
            call(coordinator, |reply| Change::SetBarrier { name, at: Timestamp(timestamp), ttl, reply }, done)
        }
    })
}

/// Hands a request to the coordinator. `respond` converts the answer.
fn call<T: Send + 'static, R: Into<metadata::Request>, U: Send + 'static>(
    coordinator: &Coordinator,
    request: impl FnOnce(Reply<T>) -> R,
    respond: fn(T) -> U,
) -> Pending<U> {
    let (sender, outcome) = pending();
    coordinator.request(request(Reply::new(move |result: Result<T, _>| drop(sender.send(result.map(respond))))));
    outcome
}

fn query(coordinator: &Coordinator, look: impl FnOnce(View<'_>) -> Response + Send + 'static) -> Pending {
    let (sender, outcome) = pending();
    coordinator.query(move |view| drop(sender.send(view.map(look))));
    outcome
}

/// An outcome and its sender. The caller may stop waiting, and a coordinator that has panicked drops the sender.
fn pending<T: Send + 'static>() -> (oneshot::Sender<Result<T, CoordinatorError>>, Pending<T>) {
    let (sender, receiver) = oneshot::channel();
    (sender, Box::pin(receiver.map(|outcome| outcome.unwrap_or(Err(CoordinatorError::Undetermined)))))
}

/// The request fails if a report was not looked at, so that the member reports all its regions again. A stale report is
/// only dropped.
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
        let report = Box::new(convert::region_report(report).map_err(invalid)?);
        answers.push(call(coordinator, |reply| metadata::Request::RegionHeartbeat { report, reply }, identity));
    }
    Ok(Box::pin(async move {
        let mut orders = Vec::new();
        for answer in join_all(answers).await {
            match answer {
                Ok(command) => orders.extend(command.map(convert::region_command)),
                Err(error) if header_type(&error).is_none() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(Response::Orders(remote::Orders { orders }))
    }))
}

type FindRoute = for<'a> fn(View<'a>, &[u8]) -> Option<&'a RegionInfo>;

/// A new leader has no route until the region reports, so the request waits a moment.
fn route(coordinator: &Coordinator, key: Bytes, find: FindRoute) -> Pending {
    let (sender, outcome) = pending();
    let wanted = key.clone();
    coordinator.query_when(
        ROUTE_TIMEOUT,
        move |view| find(view, &wanted).is_some(),
        move |view| drop(sender.send(view.map(|view| regions(find(view, &key))))),
    );
    outcome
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
        let counts = view.store_counts(store.record.description.id);
        let described = convert::store(&store);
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
    Response::SplitIds(remote::SplitIds { ids: ids.into_iter().map(Into::into).collect() })
}

fn invalid(reason: impl std::fmt::Display) -> CoordinatorError {
    CoordinatorError::Invalid { reason: reason.to_string() }
}
