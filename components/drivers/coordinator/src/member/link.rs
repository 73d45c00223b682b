//! A member's link to its coordinator and to the other members: the calls that it makes, and the questions that it
//! answers.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::StoreIdent;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, join_all, select};
use layer::{Executor, Reply};
use node::agent::{CallError, CallErrorKind};
use node::members::{AskResponder, Coordination, Member};
use parking_lot::Mutex;
use prost::Message;
use proto::cluster::{Answer, Gossip, Question, answer, question};
use proto::members::ClusterQuestion;
use proto::pdpb;
use proto::remote::request::Kind as Request;
use proto::remote::response::Kind as Response;
use proto::remote::{self, Standing};
use routes::Seek;
use slog::{Logger, warn};
use types::{Instant, Peer, RegionDescriptor, RequestError, StoreId, planted};

use super::mailbox::Mailbox;
use super::wire::MemberWire;
use crate::api::member_requests::{done, to_answer};
use crate::discovery::Hosted;

/// How long a member may take to tell its standing.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// A wait that is shorter than this is part of each start, and stays out of the log.
const QUIET_WAIT: Duration = Duration::from_secs(10);

/// What the parts of a member with replicas share.
pub(super) struct Link {
    pub(super) hosted: Hosted,
    pub(super) wire: Arc<MemberWire>,
    pub(super) executor: Arc<dyn Executor>,
    pub(super) mailbox: Arc<Mailbox>,
    /// The number in the member's configuration.
    pub(super) replicas: usize,
    pub(super) opened_at: Instant,
    /// Why the member is not registered yet, and whether the log has this reason.
    pub(super) wait: Mutex<Option<(String, bool)>>,
    pub(super) logger: Logger,
}

/// The answers to a survey.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) standings: BTreeMap<StoreId, Standing>,
    /// The members that run without replicas, or an earlier release.
    pub(super) without_replicas: Vec<StoreId>,
}

impl Link {
    /// One try of a request to the coordinator, wherever it leads.
    pub(super) fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, CallError>> {
        Box::pin(self.hosted.ask_leader(self.wire.question(request)).map(|answer| {
            let unreachable = |reason: String| CallError::new(CallErrorKind::Unreachable, reason);
            match answer.map_err(|error| unreachable(error.to_string()))?.kind {
                Some(answer::Kind::Response(remote::Response { kind: Some(Response::Failure(failure)) })) => {
                    let kind = failure
                        .refusal
                        .map_or(CallErrorKind::Unreachable, |_| CallErrorKind::Refused(failure.refusal()));
                    Err(CallError::new(kind, failure.reason))
                }
                Some(answer::Kind::Response(remote::Response { kind: Some(response) })) => Ok(response),
                Some(answer::Kind::Refusal(refusal)) => Err(unreachable(refusal.reason)),
                _ => Err(unexpected_response()),
            }
        }))
    }

    /// Asks each of these members for its standing.
    pub(super) async fn survey(&self, members: Vec<StoreId>) -> Survey {
        let ask = |to: &StoreId| {
            select(self.wire.request(*to, Request::Survey(remote::Nothing {})), self.sleep(SURVEY_TIMEOUT))
        };
        let answers = join_all(members.iter().map(ask).collect::<Vec<_>>()).await;
        let mut survey = Survey::default();
        for (member, answer) in members.into_iter().zip(answers) {
            match answer {
                Either::Left((Ok(Answer { kind: Some(answer::Kind::Response(response)) }), _)) => {
                    if let Some(Response::Standing(standing)) = response.kind {
                        survey.standings.insert(member, standing);
                    }
                }
                Either::Left((Err(RequestError::Invalid { .. }), _)) => survey.without_replicas.push(member),
                _ => {}
            }
        }
        survey
    }

    pub(super) fn standing(&self, member: &Member) -> Standing {
        let store = member.store();
        let ident = self.wire.ident;
        let met = store.instances().into_iter().chain([(ident.store, ident.instance)]);
        Standing {
            cluster_id: ident.cluster.0,
            instance: ident.instance.0,
            kind: ident.kind.to_string(),
            replicas: if member.awaits_admission() { 0 } else { self.replicas as u32 },
            hosts: store.hosts().iter().map(|host| host.0).collect(),
            met: met.map(|(store, instance)| remote::Disk { store_id: store.0, instance: instance.0 }).collect(),
        }
    }

    pub(super) fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.executor.sleep_until(self.executor.now() + time)
    }

    /// Notes why the member is not registered yet. The operations of [`ClusterHandle`](super::ClusterHandle) repeat the
    /// reason.
    pub(super) fn waits(&self, reason: String) {
        let mut wait = self.wait.lock();
        let was_logged = wait.as_ref().is_some_and(|(before, was_logged)| *was_logged && *before == reason);
        let is_due = self.executor.now().since(self.opened_at) >= QUIET_WAIT;
        if is_due && !was_logged {
            warn!(self.logger, "the member has no coordinator yet"; "reason" => &reason);
        }
        *wait = Some((reason, is_due));
    }

    /// C12: the orders of a leader that this member has left are dropped.
    pub(super) fn take_orders(&self, from: StoreId, orders: Vec<pdpb::RegionHeartbeatResponse>) {
        if self.hosted.leader().is_some_and(|leader| leader.store == from) {
            self.mailbox.post_orders(orders);
        }
    }
}

impl Coordination for Link {
    fn answer(&self, member: &Member, from: StoreIdent, question: Bytes, responder: AskResponder) {
        let refuse = |responder: AskResponder, reason| responder.respond(Err(RequestError::ServerIsBusy { reason }));
        let give = |responder: AskResponder, answer: Result<Answer, RequestError>| {
            responder.respond(answer.map(|answer| answer.encode_to_vec().into()));
        };
        let Ok(ClusterQuestion { question: Some(question), instance }) = ClusterQuestion::decode(question) else {
            return refuse(responder, "the question does not decode");
        };
        let own = self.wire.ident;
        let is_stranger = from.cluster != own.cluster || member.knows_other_disk(from);
        planted!("instances-unrecorded", is_stranger = from.cluster != own.cluster);
        match question.kind {
            _ if instance != 0 && instance != own.instance.0 => refuse(responder, "the member has another disk"),
            // Strangers too: the answer tells them why they cannot join.
            Some(question::Kind::Request(remote::Request { kind: Some(Request::Survey(_)) })) => {
                give(responder, Ok(to_answer(Response::Standing(self.standing(member)))));
            }
            // A banned member is not heard, and the answer tells it of its ban (U11).
            Some(question::Kind::Gossip(gossip)) if member.store().is_banned(from.store) => {
                let gossip = Gossip { store_id: from.store.0, ..gossip };
                let answer = self.hosted.answer(Question { kind: Some(question::Kind::Gossip(gossip)), ..question });
                self.executor.spawn(Box::pin(answer.map(move |answer| give(responder, answer))));
            }
            _ if is_stranger => refuse(responder, "the caller has another disk or cluster"),
            Some(question::Kind::Request(remote::Request { kind: Some(Request::Orders(orders)) })) => {
                self.take_orders(from.store, orders.orders);
                give(responder, Ok(to_answer(done(()))));
            }
            _ => {
                // Under a lease the answer is there at once, and a timestamp needs no switch between threads.
                let mut answer = self.hosted.answer(question);
                match (&mut answer).now_or_never() {
                    Some(answer) => give(responder, answer),
                    None => self.executor.spawn(Box::pin(answer.map(move |answer| give(responder, answer)))),
                }
            }
        }
    }

    fn has_membership_list(&self) -> bool {
        self.hosted.membership_list().is_some()
    }

    fn members(&self) -> BTreeSet<StoreId> {
        self.hosted.membership_list().iter().flat_map(|list| list.live()).map(|(store, _)| store).collect()
    }

    fn address_of(&self, store: StoreId) -> Option<String> {
        self.hosted.address_of(store)
    }

    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        let request = match seek {
            Seek::At(key) => Request::RouteAt(key.clone()),
            Seek::Before(end) => Request::RouteBefore(end.clone()),
        };
        Box::pin(self.call(request).map(|response| {
            let found = response.and_then(regions).ok().and_then(|mut found| found.pop());
            found.ok_or(RequestError::ServerIsBusy { reason: "the coordinator has given no route for the key" })
        }))
    }
}

/// The regions of a response, each with its leader.
pub(super) fn regions(response: Response) -> Result<Vec<(RegionDescriptor, Option<Peer>)>, CallError> {
    let Response::Regions(remote::Regions { regions }) = response else { return Err(unexpected_response()) };
    let read = |found: pdpb::Region| {
        Some((
            RegionDescriptor::try_from(found.region?).ok()?,
            found.leader.and_then(|leader| Peer::try_from(leader).ok()),
        ))
    };
    regions.into_iter().map(|found| read(found).ok_or_else(unexpected_response)).collect()
}

/// The error for a response that does not fit its request.
pub(super) fn unexpected_response() -> CallError {
    CallError::new(
        CallErrorKind::Failed,
        "the coordinator has given an unexpected response: use the same release at all members",
    )
}
