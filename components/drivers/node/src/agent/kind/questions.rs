//! The questions of a store that believes its cluster open.
//!
//! One question is under way at a time. A request waits for the next question, never for one that has left: the answer
//! "open" must have been true after the request arrived. The store also asks by itself. So it soon knows of a decision
//! at another store, and needs no coordinator for reads and writes from then on.

use std::time::Duration;

use proto::pdpb::RegionHeartbeatResponse;
use slog::{error, info};
use store::StoreHandle;
use types::{ClusterKind, Instant, Responder, planted};

use super::purpose::Purpose;
use crate::agent::call::{Answer, Call, CallErrorKind, Caller, Outcome};
use crate::agent::contract::{AgentEnv, Output};
use crate::agent::inbox::{Event, Inbox};

/// The time from an answer to the next question, if no request asks earlier.
const INTERVAL: Duration = Duration::from_millis(250);

/// Most requests and operator steps that wait for the next question.
const MAX_WAITING: usize = 16 << 10;

/// Finds out the kind of the cluster for the requests of clients; clones are the same.
#[derive(Clone)]
pub struct Kinds {
    store: StoreHandle,
    inbox: Inbox,
}

impl Kinds {
    pub(in crate::agent) fn new(env: &AgentEnv) -> Self {
        Self { store: env.store.clone(), inbox: env.inbox.clone() }
    }

    /// Gives the kind for the [verdict](Purpose::verdict) on a request; at once, unless the store believes its cluster
    /// open. The store has the kind on disk by then. The answer is `None` if the coordinator cannot be asked now.
    pub fn ask(&self, purpose: Purpose, responder: Responder<Option<ClusterKind>>) {
        match self.store.kind() {
            ClusterKind::Open => self.inbox.post(Event::KindWanted(purpose.wanted_kind(), responder)),
            kind => responder.respond(Some(kind)),
        }
    }
}

/// All that waits for one question.
#[derive(Default)]
struct Waiting {
    /// Each request with the kind that it wants.
    requests: Vec<(ClusterKind, Responder<Option<ClusterKind>>)>,
    steps: Vec<RegionHeartbeatResponse>,
}

impl Waiting {
    fn len(&self) -> usize {
        self.requests.len() + self.steps.len()
    }

    /// The kind that the first deciding request wants.
    fn wanted_kind(&self) -> ClusterKind {
        let mut kinds = self.requests.iter().map(|(wanted, _)| *wanted);
        kinds.find(|wanted| *wanted != ClusterKind::Open).unwrap_or(ClusterKind::Open)
    }
}

/// Asks the coordinator, and writes its decision down.
pub(in crate::agent) struct KindQuestions {
    next: Waiting,
    /// The question, or the write of its answer, that is under way.
    current: Option<Waiting>,
    /// When the store asks by itself. `None` during a question, and after the last one.
    due: Option<Instant>,
    /// Operator steps whose question has ended.
    released: Vec<RegionHeartbeatResponse>,
    last_refusal: String,
}

impl KindQuestions {
    pub(in crate::agent) fn new(now: Instant, store: &StoreHandle) -> Self {
        let due = (store.kind() == ClusterKind::Open).then_some(now);
        Self { next: Waiting::default(), current: None, due, released: Vec::new(), last_refusal: String::new() }
    }

    pub(in crate::agent) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    pub(in crate::agent) fn wanted(&mut self, wanted: ClusterKind, responder: Responder<Option<ClusterKind>>) {
        if self.next.len() < MAX_WAITING {
            self.next.requests.push((wanted, responder))
        } else {
            responder.respond(None)
        }
    }

    /// Keeps a split back in an open store, and returns any other step. The coordinator may have decided for this very
    /// split.
    pub(in crate::agent) fn hold(
        &mut self,
        store: &StoreHandle,
        step: RegionHeartbeatResponse,
    ) -> Option<RegionHeartbeatResponse> {
        if step.split_region.is_none() || store.kind() != ClusterKind::Open || self.next.len() >= MAX_WAITING {
            return Some(step);
        }
        self.next.steps.push(step);
        None
    }

    /// Begins the next question, if one is needed. Returns the operator steps that may go on.
    pub(in crate::agent) fn advance(
        &mut self,
        now: Instant,
        env: &AgentEnv,
        out: &mut Vec<Output>,
    ) -> Vec<RegionHeartbeatResponse> {
        if self.current.is_none() && (self.next.len() > 0 || self.due.is_some_and(|due| due <= now)) {
            let wanted = self.next.wanted_kind();
            let kind = env.store.kind();
            (self.current, self.due) = (Some(std::mem::take(&mut self.next)), None);
            if kind != ClusterKind::Open {
                self.end(now, env, Some(kind));
            } else if planted!("store-decides-kind") && wanted != ClusterKind::Open {
                write(env, wanted, out);
            } else {
                out.push(Output::call(Caller::Kind, Call::DecideKind(wanted)));
            }
        }
        std::mem::take(&mut self.released)
    }

    pub(in crate::agent) fn answered(&mut self, now: Instant, env: &AgentEnv, outcome: Outcome, out: &mut Vec<Output>) {
        match outcome {
            Ok(Answer::Kind(ClusterKind::Open)) => self.end(now, env, Some(ClusterKind::Open)),
            Ok(Answer::Kind(kind)) => write(env, kind, out),
            Ok(other) => other.unexpected(),
            Err(error) => {
                if error.kind != CallErrorKind::Unreachable && error.to_string() != self.last_refusal {
                    self.last_refusal = error.to_string();
                    error!(env.logger, "the coordinator does not tell the kind of the cluster, so this store serves no \
                        client"; "reason" => %error);
                }
                self.end(now, env, None);
            }
        }
    }

    /// Ends the question that is under way, with the kind that the store has on disk.
    pub(in crate::agent) fn end(&mut self, now: Instant, env: &AgentEnv, kind: Option<ClusterKind>) {
        let waiting = self.current.take().expect("a question has one end");
        self.due = (env.store.kind() == ClusterKind::Open).then(|| now + INTERVAL);
        self.released.extend(waiting.steps);
        waiting.requests.into_iter().for_each(|(_, responder)| responder.respond(kind));
    }
}

fn write(env: &AgentEnv, kind: ClusterKind, out: &mut Vec<Output>) {
    info!(env.logger, "the cluster has got its kind"; "kind" => %kind);
    let store = env.store.clone();
    let done = env.inbox.responder(Event::KindWritten);
    // A store that cannot write fails by itself, and says why.
    out.push(Output::job(move || done.respond(store.decide_kind(kind).ok())));
}
