//! Admits a transactional request, and hands it to the store's MVCC layer. Requests of users other than root take a
//! detour through `users.rs`.

use std::sync::Arc;
use std::time::Duration;

use layer::Call;
use layer::slow::Phase;
use mvcc::{Answer, Request};
use node::agent::Purpose;
use proto::kvrpcpb::Context;
use store::MemoryBudget;
use types::{ClusterKind, Instant, RequestError, RequestHeader, Responder};

use super::attachment::{Submission, Transactions};
use super::messages;
use super::outcome::for_client;
use super::range_deletes::delete_range;
use crate::access::Access;
use crate::activity::{Report, Source};
use crate::config::RangeDeletes;
use crate::kv::entry::EntryKey;
use crate::kv::evaluate::{Evaluator, InFlight};
use crate::kv::header::{WrongCluster, request_header};
use crate::kv::limits::answers::Reservation;
use crate::kv::limits::fairness::Cost;

/// The timeout of a request whose client names no deadline. Without it, a TSO that does not answer would hold the
/// request for ever.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The circumstances of a request: its region, its deadline and its origin. `header` is an error if the request's
/// context is invalid.
#[derive(Clone)]
pub(super) struct Conditions {
    pub(super) header: Result<RequestHeader, RequestError>,
    pub(super) deadline: Instant,
    pub(super) is_background: bool,
    /// Whether the request has come by TiKV's protocol.
    pub(super) is_from_tikv: bool,
    pub(super) source: Source,
    /// The key at which a scan begins. The scan is refused if this key lies before the region.
    entry: Option<EntryKey>,
}

impl Evaluator {
    /// Starts a request of one of TiKV's clients, which waits for the time `left`. `deliver` is called once, as in
    /// [`evaluate`](Self::evaluate). It gets an error if the client must not get any answer, as after a commit with an
    /// unknown outcome (T13).
    ///
    /// # Errors
    /// When the request is for another cluster; `deliver` is not called then.
    pub(in crate::kv) fn transact(
        self: &Arc<Self>,
        request: Request,
        left: Option<Duration>,
        access: &Access,
        deliver: impl FnOnce(Result<Answer, RequestError>, Option<Arc<Reservation>>) + Send + 'static,
    ) -> Result<(), WrongCluster> {
        let (label, context) = messages::describe(&request);
        let region = context.map_or(0, |context| context.region_id).into();
        let mut conditions = self.conditions(context, left)?;
        conditions.entry = EntryKey::of_layer(&request);
        conditions.is_from_tikv = true;
        self.call_as(access, request, conditions, move |outcome, reservation| {
            deliver(for_client(label, region, outcome), reservation);
        });
        Ok(())
    }

    /// Reads the conditions of a request from its context and its gRPC timeout `left`.
    ///
    /// # Errors
    /// When the context is for another cluster.
    pub(super) fn conditions(
        &self,
        context: Option<&Context>,
        left: Option<Duration>,
    ) -> Result<Conditions, WrongCluster> {
        self.check_cluster(context)?;
        let deadline = self.deadline(context, left).unwrap_or_else(|| self.store().now() + DEFAULT_TIMEOUT);
        let header = request_header(context, self.store_id());
        Ok(Conditions {
            header,
            deadline,
            is_background: false,
            is_from_tikv: false,
            source: Source::Main,
            entry: None,
        })
    }

    /// Checks the caller's rights and the quotas, and then runs [`call_layer`](Self::call_layer).
    pub(super) fn call_as(
        self: &Arc<Self>,
        access: &Access,
        request: Request,
        conditions: Conditions,
        deliver: impl FnOnce(Result<Answer, RequestError>, Option<Arc<Reservation>>) + Send + 'static,
    ) {
        if !access.rights().is_root() {
            return self.call_for_user(access, request, conditions, Box::new(deliver));
        }
        // Root never waits in the fair queues of the users. This call only marks root as active, so that the limits of
        // the other users apply.
        self.fairness.enter(access.rights(), Cost::Free, 0);
        match self.over_quota(&request, &conditions) {
            Some(outcome) => deliver(outcome, None),
            None => self.call_layer(access.clone(), request, conditions, |outcome, memory, _| deliver(outcome, memory)),
        }
    }

    /// Returns the outcome for a request that writes to a prefix whose quota is used up (J21). Returns `None` if the
    /// request may run.
    #[inline]
    pub(super) fn over_quota(
        self: &Arc<Self>,
        request: &Request,
        conditions: &Conditions,
    ) -> Option<Result<Answer, RequestError>> {
        let rules = self.authorizer.rules_with_full_prefix()?;
        // Another store has sent this request, and has already checked the quota for its own client.
        if matches!(conditions.source, Source::Inner) {
            return None;
        }
        let outcome = node::quotas::refusal(&rules, request)?;
        if let Err(error) = &outcome {
            InFlight::new(self, messages::describe(request).0).fail(error);
        }
        Some(outcome)
    }

    /// Starts a request at the layer, and checks no rights. `deliver` gets the outcome once, with the memory
    /// reservation of an answer that may be large. `access` only names the caller in the slow log and the samples, and
    /// is passed on to `deliver`.
    pub(super) fn call_layer(
        self: &Arc<Self>,
        access: Access,
        request: Request,
        Conditions { header, deadline, is_background, entry, source, .. }: Conditions,
        deliver: impl FnOnce(Result<Answer, RequestError>, Option<Arc<Reservation>>, Access) + Send + 'static,
    ) {
        let mut in_flight = InFlight::new(self, messages::describe(&request).0);
        let bytes = messages::write_bytes(&request);
        let admitted = header.and_then(|header| {
            in_flight.ticket = Some(self.admit_for(header.region_id, bytes)?);
            Ok(header)
        });
        let header = match admitted {
            Ok(header) => header,
            Err(error) => {
                in_flight.fail(&error);
                return deliver(Err(error), None, access);
            }
        };
        let subject = if is_background { None } else { request.subject().map(|(kind, key)| (kind, key.cloned())) };
        let has_inner = matches!(request, Request::Command(_) | Request::DeleteRange(_));
        let reservation = messages::may_answer_much(&request).then(|| self.answers.reserve());
        let budget = reservation.clone().map(|reservation| reservation as Arc<dyn MemoryBudget>);
        let responder = Responder::new(move |outcome: Result<Answer, RequestError>| {
            let evaluator = &in_flight.evaluator;
            let mut outcome = outcome.map_err(|error| evaluator.send_away(header.region_id, error));
            if let Some(key) = entry {
                outcome = outcome.and_then(|answer| evaluator.check_entry(&header, key).map(|()| answer));
            }
            if let Some((kind, key)) = &subject {
                let key = key.as_deref().unwrap_or_default();
                let bytes = bytes.max(key.len()) + outcome.as_ref().map_or(0, Answer::read_bytes);
                let conflict = outcome.as_ref().ok().and_then(Answer::conflict);
                let conflict = conflict.map(|at| if at.is_empty() { key } else { at });
                let report = Report { kind, access: &access, source, key, bytes, conflict };
                let rest = if has_inner { Phase::Store } else { Phase::Other };
                in_flight.report(&report, header.region_id, rest, outcome.as_ref().err());
            }
            match &outcome {
                Ok(_) => drop(in_flight),
                Err(error) => in_flight.fail(error),
            }
            deliver(outcome, reservation, access);
        });
        let call = Call { header, deadline: Some(deadline), is_background, request };
        self.submit(Submission { call, budget, responder });
    }

    fn submit(self: &Arc<Self>, submission: Submission) {
        if let Some(transactions) = &self.transactions
            && self.store().kind() == ClusterKind::TXN
        {
            return self.enter(transactions, submission);
        }
        let evaluator = Arc::clone(self);
        let go_on = Responder::new(move |checked: Result<bool, RequestError>| {
            match checked.and_then(|_| evaluator.attached()) {
                Ok(transactions) => evaluator.enter(transactions, submission),
                Err(error) => submission.responder.respond(Err(error)),
            }
        });
        self.kind.check(Purpose::Transaction, go_on);
    }

    fn enter(&self, transactions: &Transactions, submission: Submission) {
        if matches!(&submission.call.request, Request::DeleteRange(request) if !request.notify_only)
            && transactions.config().range_deletes != RangeDeletes::Destroy
        {
            return delete_range(self.store(), transactions, submission);
        }
        transactions.submit(submission);
    }

    /// Returns the store's transactions.
    ///
    /// # Errors
    /// When the service was made without transactions.
    pub(in crate::kv) fn attached(&self) -> Result<&Transactions, RequestError> {
        let reason = "this store's service was started without transactions";
        self.transactions.as_ref().ok_or_else(|| RequestError::Invalid { reason: reason.to_owned() })
    }

    /// Checks that a scan began inside its region. A region's range changes only with its version. So if the region
    /// still has the request's version, its present range is that of the scan. Otherwise the client must repeat the
    /// scan.
    fn check_entry(&self, header: &RequestHeader, key: EntryKey) -> Result<(), RequestError> {
        let region = self.store().addressed_region(header);
        key.check(region.as_deref().ok_or(RequestError::StaleCommand { region: header.region_id })?)
    }
}
