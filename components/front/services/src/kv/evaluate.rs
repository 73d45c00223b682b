//! Admits requests, and hands the raw ones to the store. Unary calls and `BatchCommands` streams both use this code.
//!
//! A raw request must fit the caller's rights, the cluster's *kind* (raw or transactional), the server's limits and the
//! quotas. A new cluster is *open*: it has no kind yet, and a client's request may decide the kind (T21). A *ticket*
//! counts a request against the limit of requests in progress. A *reservation* counts the memory of a large answer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use layer::slow::{Phase, Phases, Slow};
use node::agent::Purpose;
use node::serve::{Call, Request, Response, serve};
use observe::metrics::server::RequestType;
use observe::{Label, ServerMetrics};
use prost::Message;
use proto::convert::Refusal;
use proto::kvrpcpb::Context;
use rights::Need;
use store::{MemoryBudget, StoreHandle, StoreState};
use types::{ClusterId, ClusterKind, RegionId, RequestError, RequestHeader, Responder, StoreId};

use super::entry::EntryKey;
use super::header::{WrongCluster, check_cluster, request_header};
use super::limits::admission::{Admission, Ticket};
use super::limits::answers::{Answers, Reservation};
use super::limits::fairness::{Cost, Entry, Fairness, WindowSlot};
use super::moves::KindCheck;
use super::raw::needs;
use super::raw::plan::{Plan, RawRequest, RawResponse, Target};
use super::txn::Transactions;
use crate::access::{Access, Authorizer};
use crate::activity::{Activity, Report, Source};
use crate::config::KvConfig;

/// A raw request that has passed all checks: its region, its plan, the key at which a scan begins, and its ticket.
type Prepared<R> = (RequestHeader, Plan<R>, Option<EntryKey>, Ticket);

/// Admits and starts the requests of one store. The methods for transactions are in `kv/txn`.
pub(super) struct Evaluator {
    store: StoreHandle,
    cluster_id: ClusterId,
    store_id: StoreId,
    pub(super) config: KvConfig,
    pub(super) metrics: Arc<ServerMetrics>,
    pub(super) admission: Arc<Admission>,
    pub(super) fairness: Arc<Fairness>,
    pub(super) answers: Arc<Answers>,
    pub(super) kind: KindCheck,
    /// Has the users' rights and the quotas of disk space. Only the quotas are read from it here, because they also
    /// hold at a port without TLS and authorization.
    pub(super) authorizer: Authorizer,
    pub(super) activity: Arc<Activity>,
    /// The store's transactions. They are `None` in a store that was raw at its start.
    pub(super) transactions: Option<Transactions>,
}

impl Evaluator {
    pub(super) fn new(
        store: StoreHandle,
        kind: KindCheck,
        transactions: Option<Transactions>,
        config: KvConfig,
        metrics: Arc<ServerMetrics>,
        activity: Arc<Activity>,
        authorizer: Authorizer,
    ) -> Self {
        let ident = store.ident();
        let admission = Arc::new(Admission::new(&config));
        Self {
            store,
            cluster_id: ident.cluster,
            store_id: ident.store,
            config,
            metrics,
            fairness: Arc::new(Fairness::new(&admission, config)),
            admission,
            answers: Answers::new(config.max_answer_bytes, config.max_single_answer_bytes),
            kind,
            authorizer,
            activity,
            transactions,
        }
    }

    /// Starts a raw request whose client waits for the time `left`. `deliver` is called once with the answer, which
    /// `wrap` has converted: immediately, or later on a thread of the store. The answer to a read comes with its
    /// reservation, which must live until the answer is sent.
    ///
    /// # Errors
    /// When the request is for another cluster; `deliver` is not called then.
    pub(super) fn evaluate<C: RawRequest, T: 'static>(
        self: &Arc<Self>,
        request: C,
        left: Option<Duration>,
        access: &Access,
        wrap: fn(C::Response) -> T,
        deliver: impl FnOnce(T, Option<Arc<Reservation>>) + Send + 'static,
    ) -> Result<(), WrongCluster> {
        self.check_cluster(request.context())?;
        let deadline = self.deadline(request.context(), left);
        if self.store.kind() == ClusterKind::Raw {
            let is_scan =
                matches!(C::KIND, RequestType::RawScan | RequestType::RawBatchScan | RequestType::RawChecksum);
            let cost = if is_scan { Cost::Scan } else { Cost::Keys };
            match self.fairness.enter(access.rights(), cost, request.write_bytes()) {
                Entry::Now(slot) => self.start(request, deadline, access, slot, wrap, deliver),
                Entry::Later(waiter) => {
                    let (evaluator, access) = (Arc::clone(self), access.clone());
                    waiter.then(Box::new(move |slot| evaluator.start(request, deadline, &access, slot, wrap, deliver)));
                }
                Entry::Never(busy) => deliver(wrap(InFlight::new(self, C::KIND).refuse(&busy)), None),
            }
            return Ok(());
        }
        // The cluster is not known to be raw, so the request must pass the check of the kind. Check a user's rights
        // first, and drop the result of `prepare`. The check of the kind may decide the kind, or answer in place of the
        // region, and a caller without the right must cause neither.
        if !access.rights().is_root()
            && let Err(error) = self.prepare(request.clone(), request.write_bytes(), access)
        {
            deliver(wrap(InFlight::new(self, C::KIND).refuse(&error)), None);
            return Ok(());
        }
        let access = access.clone();
        let evaluator = Arc::clone(self);
        let bytes = request.write_bytes();
        let go_on = Responder::new(move |checked| match checked {
            Ok(true) => evaluator.start(request, deadline, &access, None, wrap, deliver),
            Ok(false) => {
                // The drop counts the request, so that the metrics have it before the client has the answer.
                drop(InFlight::new(&evaluator, C::KIND));
                deliver(wrap(C::Response::default()), None);
            }
            Err(error) => deliver(wrap(InFlight::new(&evaluator, C::KIND).refuse(&error)), None),
        });
        self.check_kind(C::PURPOSE, bytes, go_on);
        Ok(())
    }

    /// Checks that a raw request fits the cluster's kind. `responder` gets true if the request shall run, and false if
    /// it succeeds without a write. The request holds a ticket while it waits for the coordinator's answer.
    fn check_kind(&self, purpose: Purpose, bytes: usize, responder: Responder<Result<bool, RequestError>>) {
        let ticket = match self.admission.admit(bytes) {
            Ok(ticket) => ticket,
            Err(error) => return responder.respond(Err(error)),
        };
        let checked = Responder::new(move |checked| {
            // Free the ticket first, because the request takes another one when it starts.
            drop(ticket);
            responder.respond(checked);
        });
        self.kind.check(purpose, checked);
    }

    fn start<C: RawRequest, T: 'static>(
        self: &Arc<Self>,
        request: C,
        deadline: Option<types::Instant>,
        access: &Access,
        slot: Option<WindowSlot>,
        wrap: fn(C::Response) -> T,
        deliver: impl FnOnce(T, Option<Arc<Reservation>>) + Send + 'static,
    ) {
        let replica_read = request.context().is_some_and(|context| context.replica_read);
        let mut in_flight = InFlight::new(self, C::KIND);
        let bytes = request.write_bytes();
        let (header, Plan { request, answer }, entry) = match self.prepare(request, bytes, access) {
            Ok((header, plan, entry, ticket)) => {
                in_flight.ticket = Some(ticket);
                (header, plan, entry)
            }
            Err(error) => return deliver(wrap(in_flight.refuse(&error)), None),
        };
        let subject = request.subject().map(|(key, rest)| (access.clone(), key.clone(), rest));
        let is_read = matches!(request, Request::Read(_));
        let reservation = is_read.then(|| self.answers.reserve());
        let budget = reservation.clone().map(|reservation| reservation as Arc<dyn MemoryBudget>);
        serve(&self.store, Call { header, request, deadline, replica_read, budget }, move |result| {
            drop(slot);
            // The start of a scan is checked only now, because only the response has the region's range at the time of
            // the read.
            let result = result.and_then(|response| match (&response, entry) {
                (Response::Read(read), Some(key)) => key.check(&read.region).map(|()| response),
                _ => Ok(response),
            });
            let result = result.map(answer);
            if let Some((access, key, rest)) = &subject {
                // The size of the answer raises the chance that a read becomes a load sample.
                let read_bytes = if is_read { result.as_ref().map_or(0, Message::encoded_len) } else { 0 };
                let bytes = bytes.max(key.len()) + read_bytes;
                let kind = C::KIND.value();
                let conflict = result.as_ref().is_ok_and(C::is_conflict).then_some(&key[..]);
                let report = Report { kind, access, source: Source::Main, key, bytes, conflict };
                in_flight.report(&report, header.region_id, *rest, result.as_ref().err());
            }
            let response = match result {
                Ok(response) => {
                    drop(in_flight);
                    response
                }
                Err(busy @ RequestError::ServerIsBusy { .. }) if C::WAITS_WHEN_BUSY => {
                    let error = in_flight.evaluator.send_away(header.region_id, busy);
                    in_flight.refuse(&error)
                }
                Err(error) if is_read => in_flight.refuse(&read_elsewhere(header.region_id, error)),
                Err(error) => {
                    let error = in_flight.evaluator.send_away(header.region_id, error);
                    in_flight.refuse(&error)
                }
            };
            deliver(wrap(response), reservation);
        });
    }

    /// Returns when the client stops waiting, by the store's clock. The client may name a timeout in the context and in
    /// gRPC's header (`left`). The shorter one counts.
    pub(super) fn deadline(&self, context: Option<&Context>, left: Option<Duration>) -> Option<types::Instant> {
        client_timeout(context).into_iter().chain(left).min().map(|left| self.store.now() + left)
    }

    /// Checks the cluster id in a request's context.
    ///
    /// # Errors
    /// When the request is for another cluster.
    pub(super) fn check_cluster(&self, context: Option<&Context>) -> Result<(), WrongCluster> {
        check_cluster(context, self.cluster_id)
    }

    /// Counts one more request against the store's limit of requests in progress.
    ///
    /// # Errors
    /// `ServerIsBusy` when the bound is reached.
    pub(super) fn admit(&self) -> Result<Ticket, RequestError> {
        self.admission.admit(0)
    }

    /// Counts a request to a region, and the bytes that it writes, against the store's limits. The refusal may send the
    /// client to another leader.
    pub(super) fn admit_for(&self, region: RegionId, bytes: usize) -> Result<Ticket, RequestError> {
        self.admission.admit(bytes).map_err(|busy| self.send_away(region, busy))
    }

    pub(super) fn store(&self) -> &StoreHandle {
        &self.store
    }

    #[inline]
    fn prepare<C: RawRequest>(
        &self,
        request: C,
        write_bytes: usize,
        access: &Access,
    ) -> Result<Prepared<C::Response>, RequestError> {
        let is_root = access.rights().is_root();
        if !is_root {
            // This also refuses a request that has no keys, or that is too malformed to get a plan.
            let need = if matches!(C::PURPOSE, Purpose::RawRead) { Need::User } else { Need::Writer };
            access.authorize(need).map_err(refused)?;
        }
        let header = request_header(request.context(), self.store_id)?;
        let ticket = self.admit_for(header.region_id, write_bytes)?;
        let mut plan = request.plan(&Target { header: &header, store: &self.store })?;
        // Take the start key before the authorization, which may cut the scan to the one prefix that this user is
        // confined to (J11). The client has chosen the region by the start key that it has sent.
        let entry = if let Request::Read(query) = &plan.request { EntryKey::of(query) } else { None };
        if !is_root {
            needs::authorize(access, &mut plan.request).map_err(refused)?;
        }
        if let Request::Write(command) = &plan.request
            && let Some(rules) = self.authorizer.rules_with_full_prefix()
        {
            node::quotas::check_raw(&rules, command)?;
        }
        Ok((header, plan, entry, ticket))
    }

    /// Replaces "busy", which some clients take as final, by "not leader" where another store can help. That is so if
    /// this store stops or has failed, because others will lead its regions soon. It is also so if this peer is a
    /// follower, or a leader whose log writes hang (P11).
    pub(super) fn send_away(&self, region: RegionId, error: RequestError) -> RequestError {
        let takes_requests = matches!(self.store.state(), StoreState::Starting | StoreState::Serving);
        match error {
            RequestError::ServerIsBusy { .. } if !takes_requests => not_here(region),
            other => self.store.redirect(region, other),
        }
    }

    /// Returns the slow score for TiKV's `HealthFeedback`: 1 while the store serves, and otherwise 100.
    pub(super) fn slow_score(&self) -> i32 {
        if self.store.state() == StoreState::Serving { 1 } else { 100 }
    }

    pub(super) fn store_id(&self) -> StoreId {
        self.store_id
    }
}

/// Converts a refusal of the authorizer into an error that clients do not retry (J12). A store that does not know the
/// policy (the users and their rights), such as a removed store, answers "region not found", so that the client tries
/// another store (J18).
pub(super) fn refused(refusal: rights::Refusal) -> RequestError {
    match refusal {
        rights::Refusal::UnknownPolicy => RequestError::RegionNotFound { region: RegionId::default() },
        refusal => RequestError::Invalid { reason: refusal.to_string() },
    }
}

/// Returns the timeout that the client has put into the context.
fn client_timeout(context: Option<&Context>) -> Option<Duration> {
    let longest_ms = context.map_or(0, |context| context.max_execution_duration_ms);
    (longest_ms > 0).then(|| Duration::from_millis(longest_ms))
}

/// Replaces "busy" and "unknown outcome" of a read by "not leader". The read had no effect, and another store may have
/// time for it. Some clients would take "busy" as final.
fn read_elsewhere(region: RegionId, error: RequestError) -> RequestError {
    match error {
        RequestError::Undetermined { .. } | RequestError::ServerIsBusy { .. } => not_here(region),
        other => other,
    }
}

/// Returns "not leader" without a hint at the leader, which makes a client try another store.
fn not_here(region: RegionId) -> RequestError {
    RequestError::NotLeader { region, leader: None }
}

/// A request that is not answered yet, with its ticket and its metrics. It is dropped before the answer is sent, so
/// that a client that reads the metrics after its answer finds the request there.
pub(super) struct InFlight {
    pub(super) evaluator: Arc<Evaluator>,
    kind: RequestType,
    /// When the request began. It is `None` once the duration is recorded in the metrics.
    since: Option<Instant>,
    pub(super) ticket: Option<Ticket>,
}

impl InFlight {
    pub(super) fn new(evaluator: &Arc<Evaluator>, kind: RequestType) -> Self {
        evaluator.metrics.in_flight[kind].inc();
        Self { evaluator: Arc::clone(evaluator), kind, since: Some(Instant::now()), ticket: None }
    }

    /// Counts the request as failed, and returns the answer with this error.
    fn refuse<R: RawResponse>(self, error: &RequestError) -> R {
        self.fail(error);
        R::refused(Refusal::from(error))
    }

    /// Reports the request to the slow log and the load samples. Call it inside the store's callback, because the
    /// store's measurements of the request's phases are available only there. The time outside of these phases is
    /// attributed to the phase `rest`.
    pub(super) fn report(&mut self, report: &Report<'_>, region: RegionId, rest: Phase, error: Option<&RequestError>) {
        let Some(total) = self.stop_clock() else { return };
        self.evaluator.activity.report(report, total, || Slow {
            region,
            phases: Phases::take().filled(rest, total),
            error: error.map(ToString::to_string),
            ..Slow::default()
        });
    }

    #[inline]
    fn stop_clock(&mut self) -> Option<Duration> {
        let total = self.since.take()?.elapsed();
        self.evaluator.metrics.request_duration[self.kind].observe(total.as_secs_f64());
        Some(total)
    }

    /// Counts the request as failed, and ends it.
    pub(super) fn fail(self, error: &RequestError) {
        let metrics = &self.evaluator.metrics;
        match error {
            RequestError::Invalid { .. } | RequestError::Undetermined { .. } => metrics.failures[self.kind].inc(),
            _ => metrics.region_errors[error.into()].inc(),
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.evaluator.metrics.in_flight[self.kind].dec();
        self.stop_clock();
    }
}
