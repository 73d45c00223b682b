//! Drives a member's [`Agent`], and carries the coordinator's orders to the other members.

use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, StreamExt};
use layer::{Pauses, Retry};
use node::agent::{Agent, Answer, Call, CallError, CallErrorKind, Input, Outcome, Output};
use placement::RegionCommand;
use proto::metapb::StoreState;
use proto::remote::request::Kind as Request;
use proto::remote::response::Kind as Response;
use proto::{pdpb, remote};

use super::link::{Link, regions, unexpected_response};
use super::mailbox::Mailbox;
use super::wire::MemberWire;
use crate::CommandSink;
use crate::api::convert;
use crate::api::member_requests::MAX_REPORTS;
use crate::discovery::Jobs;

/// Most reports that wait for the coordinator. Further reports are dropped, and the regions' next ones make up for
/// them.
const MAX_WAITING_REPORTS: usize = 16 << 10;

/// The first and the longest pause while the coordinator does not serve.
const PAUSES: Pauses = Pauses::growing_ms(20, 500);

/// The time between two updates of the coordinator's gauges.
const GAUGE_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is dropped. The agent's inbox wakes the link's mailbox.
pub(super) async fn drive(mut agent: Agent, link: Arc<Link>, jobs: Jobs) {
    let (mut reports, waiting) = mpsc::channel(MAX_WAITING_REPORTS);
    link.executor.spawn(Box::pin(report(Arc::clone(&link), waiting)));
    let mut input = Input::Wake;
    let mut out = Vec::new();
    loop {
        agent.step(link.executor.now(), input, &mut out);
        for output in out.drain(..) {
            match output {
                Output::RegionHeartbeat(heartbeat) => _ = reports.try_send(*heartbeat),
                Output::Call(id, request) => {
                    let mailbox = Arc::clone(&link.mailbox);
                    let answered = call(&link, request).map(move |outcome| mailbox.post(Input::Answer(id, outcome)));
                    link.executor.spawn(Box::pin(answered));
                }
                Output::Job(job) => jobs(Box::new(move || job.run())),
            }
        }
        let mut due = agent.deadline().map(|deadline| link.executor.sleep_until(deadline));
        input = poll_fn(|context| match link.mailbox.take(context) {
            Some(input) => Poll::Ready(input),
            None => due.as_mut().map_or(Poll::Pending, |due| due.poll_unpin(context).map(|()| Input::Wake)),
        })
        .await;
    }
}

/// Takes the place of a server's stream of region heartbeats. One request is under way at a time, so reports keep their
/// order.
async fn report(link: Arc<Link>, waiting: mpsc::Receiver<pdpb::RegionHeartbeatRequest>) {
    let send = |reports| link.call(Request::Reports(remote::Reports { reports }));
    let mut retry = Retry::endless(&*link.executor, PAUSES);
    let mut batches = waiting.ready_chunks(MAX_REPORTS);
    loop {
        let leader = link.hosted.next_leader(None).await;
        if send(Vec::new()).await.is_ok() {
            // The agent reports all regions anew.
            while let Some(Some(_)) = batches.next().now_or_never() {}
            link.mailbox.post(Input::StreamOpened);
            let mut successor = link.hosted.next_leader(Some(leader.clone()));
            while let Either::Right((Some(reports), _)) = select(&mut successor, batches.next()).await {
                let Ok(Response::Orders(orders)) = send(reports).await else { break };
                link.take_orders(leader.store, orders.orders);
                retry.reset();
            }
        }
        retry.pause().await;
    }
}

fn call(link: &Link, call: Call) -> BoxFuture<'static, Outcome> {
    let (request, read): (Request, fn(Response) -> Outcome) = match call {
        Call::StoreHeartbeat { stats, .. } => (Request::StoreHeartbeat(*stats), |response| match response {
            Response::StoreHeartbeat(answer) => Ok(Answer::StoreHeartbeat(Box::new(answer))),
            _ => Err(unexpected_response()),
        }),
        Call::GetRegionById(region) => (Request::RegionById(region.0), |response| {
            Ok(Answer::Region(regions(response)?.pop().map(|(region, _)| region)))
        }),
        Call::GetStores => (Request::Stores(remote::Nothing {}), stores),
        Call::AskSplit { region, count, .. } => {
            (Request::AskSplit(remote::AskSplit { region: Some((&region).into()), count }), split_ids)
        }
        Call::CancelOperator(region) => (Request::CancelOperator(region.0), |_| Ok(Answer::Done)),
        // A member has its kind from the start, and registers before its agent runs.
        other => {
            let error = CallError::new(CallErrorKind::Failed, format!("an embedded member does not call {other:?}"));
            return Box::pin(ready(Err(error)));
        }
    };
    Box::pin(link.call(request).map(move |response| response.and_then(read)))
}

fn stores(response: Response) -> Outcome {
    let Response::Stores(remote::Stores { stores }) = response else { return Err(unexpected_response()) };
    let live = stores.iter().filter(|store| store.state() != StoreState::Tombstone);
    Ok(Answer::Stores(live.map(|store| store.id.into()).collect()))
}

fn split_ids(response: Response) -> Outcome {
    let Response::SplitIds(remote::SplitIds { ids }) = response else { return Err(unexpected_response()) };
    Ok(Answer::SplitIds(ids.into_iter().map(Into::into).collect()))
}

/// Updates the gauges of the member's own coordinator, once there is one.
pub(super) async fn refresh_gauges(link: Arc<Link>) {
    let coordinator = link.hosted.next_coordinator().await;
    loop {
        link.sleep(GAUGE_INTERVAL).await;
        coordinator.refresh_gauges();
    }
}

/// Takes the orders of the member's own coordinator to the agents.
pub(super) struct Orders {
    pub(super) wire: Arc<MemberWire>,
    pub(super) mailbox: Arc<Mailbox>,
}

impl CommandSink for Orders {
    fn command(&self, command: RegionCommand) {
        let to = command.leader.store_id;
        let orders = vec![convert::region_command(command)];
        if to == self.wire.ident.store {
            self.mailbox.post_orders(orders);
        } else {
            // A lost order is given again when its region reports.
            drop(self.wire.request(to, Request::Orders(remote::Orders { orders })));
        }
    }
}
