//! Carries out what a request comes to, for single calls and for streams alike.

use std::sync::Arc;
use std::time::{Duration, Instant};

use observe::ServerMetrics;
use observe::metrics::server::RequestType;
use proto::convert::Refusal;
use proto::kvrpcpb::Context;
use store::{MemoryBudget, ReadAnswer, ReadRequest, StoreHandle, StoreState};
use types::{ClusterId, RegionId, RequestError, RequestHeader, Responder, StoreId};

use super::KvConfig;
use super::admission::{Admission, Ticket};
use super::answers::{Answers, Place};
use super::entry::EntryKey;
use super::header::{WrongCluster, check_cluster, request_header};
use super::plan::{Plan, RawRequest, RawResponse, Target};

/// Carries requests out.
pub(super) struct Evaluator {
    store: StoreHandle,
    cluster_id: ClusterId,
    store_id: StoreId,
    pub(super) config: KvConfig,
    pub(super) metrics: Arc<ServerMetrics>,
    admission: Arc<Admission>,
    pub(super) answers: Arc<Answers>,
}

impl Evaluator {
    pub(super) fn new(store: StoreHandle, config: KvConfig, metrics: Arc<ServerMetrics>) -> Self {
        let ident = store.ident();
        Self {
            store,
            cluster_id: ident.cluster,
            store_id: ident.store,
            config,
            metrics,
            admission: Arc::new(Admission::new(&config)),
            answers: Answers::new(config.max_answer_bytes),
        }
    }

    /// Sets a request going, whose client waits so long for it. `deliver` gets its answer, wrapped, once: at once, or later on a
    /// thread of the store. With it comes the place of a large answer, to be kept until that has left.
    ///
    /// # Errors
    /// When the request is for another cluster; `deliver` is not called then.
    pub(super) fn evaluate<C: RawRequest, T: 'static>(
        self: &Arc<Self>,
        request: C,
        left: Option<Duration>,
        wrap: fn(C::Response) -> T,
        deliver: impl FnOnce(T, Option<Arc<Place>>) + Send + 'static,
    ) -> Result<(), WrongCluster> {
        self.check_cluster(request.context())?;
        let left = patience(request.context()).into_iter().chain(left).min();
        let replica_read = request.context().is_some_and(|context| context.replica_read);
        let mut asked = Asked::new(self, C::KIND);
        let (header, plan) = match self.prepare(request) {
            Ok((header, plan, ticket)) => {
                asked.ticket = Some(ticket);
                (header, plan)
            }
            Err(error) => {
                deliver(wrap(asked.refuse(&error)), None);
                return Ok(());
            }
        };
        let deadline = left.map(|left| self.store.now() + left);
        match plan {
            Plan::Write(command, answer) => {
                let responder = Responder::new(move |result: types::WriteResult| {
                    let response = match result {
                        Ok(output) => asked.served(answer(output)),
                        Err(error) => {
                            let error = asked.evaluator.send_away(header.region_id, error);
                            asked.refuse(&error)
                        }
                    };
                    deliver(wrap(response), None);
                });
                self.store.write_by(header, command, deadline, responder);
            }
            Plan::Read(query, answer) => {
                let place = self.answers.place();
                let room: Arc<dyn MemoryBudget> = place.clone();
                let entry = EntryKey::of(&query);
                let responder = Responder::new(move |result: Result<ReadAnswer, RequestError>| {
                    // Only the answer has the range under which the data were read.
                    let result =
                        result.and_then(|read| entry.map_or(Ok(()), |key| key.check(&read.region)).map(|()| read));
                    let response = match result {
                        Ok(read) => asked.served(answer(read.found)),
                        Err(error) => asked.refuse(&read_elsewhere(header.region_id, error)),
                    };
                    deliver(wrap(response), Some(place));
                });
                self.store.query(ReadRequest { header, query, deadline, room: Some(room), replica_read }, responder);
            }
        }
        Ok(())
    }

    /// # Errors
    /// When a request is for another cluster.
    pub(super) fn check_cluster(&self, context: Option<&Context>) -> Result<(), WrongCluster> {
        check_cluster(context, self.cluster_id)
    }

    /// A place among the requests that the store works on.
    ///
    /// # Errors
    /// `ServerIsBusy` when there is none.
    pub(super) fn admit(&self) -> Result<Ticket, RequestError> {
        self.admission.admit(0)
    }

    pub(super) fn store(&self) -> &StoreHandle {
        &self.store
    }

    fn prepare<C: RawRequest>(&self, request: C) -> Result<(RequestHeader, Plan<C::Response>, Ticket), RequestError> {
        let header = request_header(request.context(), self.store_id)?;
        let ticket = self.admission.admit(request.write_bytes())?;
        let plan = request.plan(&Target { header: &header, store: &self.store })?;
        Ok((header, plan, ticket))
    }

    /// A store that stops or has failed is not busy, which some clients take for final: others lead its regions soon.
    fn send_away(&self, region: RegionId, error: RequestError) -> RequestError {
        let takes_requests = matches!(self.store.state(), StoreState::Starting | StoreState::Serving);
        match error {
            RequestError::ServerIsBusy { .. } if !takes_requests => not_here(region),
            other => other,
        }
    }

    /// How well the store does, from 1 for well to 100, as `HealthFeedback` tells it.
    pub(super) fn slow_score(&self) -> i32 {
        if self.store.state() == StoreState::Serving { 1 } else { 100 }
    }

    pub(super) fn store_id(&self) -> StoreId {
        self.store_id
    }
}

/// How long the client says that it waits.
fn patience(context: Option<&Context>) -> Option<Duration> {
    let longest_ms = context.map_or(0, |context| context.max_execution_duration_ms);
    (longest_ms > 0).then(|| Duration::from_millis(longest_ms))
}

/// A read without an answer had no effect, and the next store may have time for it. "Busy" would be final for some
/// clients.
fn read_elsewhere(region: RegionId, error: RequestError) -> RequestError {
    match error {
        RequestError::Undetermined { .. } | RequestError::ServerIsBusy { .. } => not_here(region),
        other => other,
    }
}

/// Sends a client elsewhere, without a hint: nobody knows where to.
fn not_here(region: RegionId) -> RequestError {
    RequestError::NotLeader { region, leader: None }
}

/// A request that is not answered yet: its place in the store's bound, and what the metrics count. It ends before the
/// answer leaves, so that a client who looks at the metrics behind its answer finds the request there.
struct Asked {
    evaluator: Arc<Evaluator>,
    kind: RequestType,
    since: Instant,
    ticket: Option<Ticket>,
}

impl Asked {
    fn new(evaluator: &Arc<Evaluator>, kind: RequestType) -> Self {
        evaluator.metrics.in_flight[kind].inc();
        Self { evaluator: Arc::clone(evaluator), kind, since: Instant::now(), ticket: None }
    }

    /// The answer of a request that was served.
    fn served<R>(self, response: R) -> R {
        response
    }

    /// The answer of a request that was not.
    fn refuse<R: RawResponse>(self, error: &RequestError) -> R {
        let metrics = &self.evaluator.metrics;
        let refusal = Refusal::from(error);
        match refusal {
            Refusal::Region(_) => metrics.region_errors[error.into()].inc(),
            Refusal::Text(_) => metrics.failures[self.kind].inc(),
        }
        R::refused(refusal)
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        let metrics = &self.evaluator.metrics;
        metrics.in_flight[self.kind].dec();
        metrics.request_duration[self.kind].observe(self.since.elapsed().as_secs_f64());
    }
}
