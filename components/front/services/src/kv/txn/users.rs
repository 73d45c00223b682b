//! Serves the transactional requests of callers other than root.
//!
//! In Percolator, a client that meets a lock resolves it. That needs the right to write the lock's keys. A lock is
//! *foreign* to a caller that may not write its key, its primary or one of its secondaries. For example, a user who may
//! only read meets the lock of a crashed writer, and would be blocked for ever. So the store resolves foreign locks
//! with its own client (J10).
//!
//! A new cluster is *open*: its kind (raw or transactional) is not decided yet. A request of root can decide the kind,
//! but a request of these callers cannot (T21).

use std::collections::BTreeSet;
use std::sync::Arc;

use mvcc::{Answer, MAX_PUSHED, Request};
use node::agent::Purpose;
use proto::kvrpcpb::{
    BatchGetResponse, Context, KeyError, LockInfo, PessimisticLockResponse, PessimisticRollbackRequest,
    PrewriteResponse, ResolveLockRequest, ScanLockRequest, ScanResponse,
};
use proto::txn::{
    ChangesRequest, ChangesResponse, CommandResponse, PollRequest, PollResponse, Pushed, command_response,
};
use rights::{Keys, Need, Rights};
use tokio::sync::oneshot;
use types::{ClusterKind, Instant, RequestError, Responder, Timestamp, successor};

use super::call::Conditions;
use super::messages;
use super::needs::{self, Way};
use crate::access::Access;
use crate::activity::Source;
use crate::kv::evaluate::{Evaluator, InFlight, refused};
use crate::kv::limits::answers::Reservation;
use crate::kv::limits::fairness::{Entry, WindowSlot};
use crate::kv::moves::ask;

type Deliver = Box<dyn FnOnce(Result<Answer, RequestError>, Option<Arc<Reservation>>) + Send>;
type Outcome = Result<(Answer, Option<Arc<Reservation>>), RequestError>;

const NO_KIND: &str = "this new cluster has no data and no kind yet, and a read-only certificate cannot choose the kind: \
    write a first key with another certificate";
const STOPPED: RequestError = RequestError::ServerIsBusy { reason: "the store stops" };
const LOCKED: RequestError = RequestError::ServerIsBusy { reason: "a transaction has locked a key of the request" };
/// A resolve or a rollback without keys lists the region's locks in pages of this size.
const PAGE_LOCKS: u32 = 256;

impl Evaluator {
    /// Authorizes a request, and starts it. `deliver` gets its outcome once.
    pub(super) fn call_for_user(
        self: &Arc<Self>,
        access: &Access,
        mut request: Request,
        conditions: Conditions,
        deliver: Deliver,
    ) {
        let is_open = self.store().kind() == ClusterKind::Open;
        let verdict = needs::authorize(access, &mut request, conditions.is_from_tikv);
        // Check the quota after the rights, so that only a writer of the prefix learns of its quota.
        if verdict.is_ok()
            && let Some(outcome) = self.over_quota(&request, &conditions)
        {
            return deliver(outcome, None);
        }
        match verdict {
            Err(refusal) => {
                let error = if conditions.is_from_tikv {
                    needs::refusal_for_tikv(access, &request, refusal)
                } else {
                    refused(refusal)
                };
                InFlight::new(self, messages::describe(&request).0).fail(&error);
                deliver(Err(error), None);
            }
            Ok(Way::Unfit) => deliver(Ok(Answer::Command(CommandResponse::default())), None),
            // A task is needed to ask the coordinator for the kind of an open cluster, or to list the locks for a
            // request without keys. A store without transactions skips the task, because it refuses the request anyway.
            Ok(way) if (is_open || way == Way::Keyless) && self.transactions.is_some() => {
                let access = access.clone();
                self.in_task(conditions.deadline, deliver, |evaluator, _| async move {
                    evaluator.learn_kind().await?;
                    if way == Way::Keyless {
                        return evaluator.end_own_locks(&access, request, conditions).await;
                    }
                    outcome_of(|deliver| evaluator.call_screened(access, way, None, request, conditions, deliver)).await
                });
            }
            Ok(way) => {
                match self.fairness.enter(access.rights(), messages::cost(&request), messages::write_bytes(&request)) {
                    Entry::Now(slot) => self.call_screened(access.clone(), way, slot, request, conditions, deliver),
                    Entry::Later(waiter) => {
                        let (evaluator, access) = (Arc::clone(self), access.clone());
                        waiter.then(Box::new(move |slot| {
                            evaluator.call_screened(access, way, slot, request, conditions, deliver)
                        }));
                    }
                    Entry::Never(busy) => {
                        InFlight::new(self, messages::describe(&request).0).fail(&busy);
                        deliver(Err(busy), None);
                    }
                }
            }
        }
    }

    /// Asks the coordinator for the cluster's kind, without deciding it. Fails if the kind is still open.
    pub(in crate::kv) async fn learn_kind(&self) -> Result<(), RequestError> {
        let (sender, receiver) = oneshot::channel();
        // The check for a raw read fetches the kind and decides nothing. Whether a raw read would be allowed does not
        // matter here.
        self.kind.check(Purpose::RawRead, Responder::new(move |verdict| drop(sender.send(verdict))));
        let verdict = receiver.await.unwrap_or(Err(STOPPED));
        if self.store().kind() != ClusterKind::Open {
            return Ok(());
        }
        verdict.and(Err(RequestError::Invalid { reason: NO_KIND.to_owned() }))
    }

    /// Calls the MVCC layer as for root, and then handles the foreign locks in the answer. Only an answer with a
    /// foreign lock needs a task.
    #[inline(always)]
    fn call_screened(
        self: &Arc<Self>,
        access: Access,
        way: Way,
        slot: Option<WindowSlot>,
        mut request: Request,
        conditions: Conditions,
        deliver: Deliver,
    ) {
        if let Request::Changes(ChangesRequest { pushed, .. }) | Request::Poll(PollRequest { pushed, .. }) =
            &mut request
        {
            self.add_own_pushes(pushed);
        }
        let evaluator = Arc::clone(self);
        let deadline = conditions.deadline;
        let repeat = (way == Way::Reader).then(|| Box::new((request.clone(), conditions.clone())));
        self.call_layer(access, request, conditions, move |mut outcome, reservation, access| {
            drop(slot);
            let locks = outcome.as_mut().map(|answer| evaluator.screen(access.rights(), answer)).unwrap_or_default();
            if locks.is_empty() {
                return deliver(outcome, reservation);
            }
            let conflict = outcome.ok().and_then(into_conflict);
            evaluator.in_task(deadline, deliver, |evaluator, client| async move {
                if let Some(repeat) = repeat {
                    let (request, conditions) = *repeat;
                    return evaluator.read_past(locks, &client, &access, request, conditions).await;
                }
                let snapshot = client.snapshot(Timestamp::ZERO);
                let may_live = snapshot.lock_resolver().resolve_or_conflict(locks, never_wait).await.is_err();
                // A write gets a write conflict while the lock's transaction may still run. In all other cases the
                // caller gets "busy", and repeats its request.
                match conflict {
                    Some(conflict) if may_live => Ok((conflict, None)),
                    _ => Err(LOCKED),
                }
            });
        });
    }

    /// Removes from an answer what the caller may not see. Returns the foreign locks that have blocked the request.
    fn screen(self: &Arc<Self>, rights: &Rights, answer: &mut Answer) -> Vec<LockInfo> {
        let mut foreign = Vec::new();
        let mut meet = |lock: &LockInfo| foreign.extend(is_foreign(rights, lock).then(|| lock.clone()));
        match answer {
            Answer::Get(get) => get.error.iter().filter_map(|error| lock_in(error)).for_each(meet),
            Answer::BatchGet(BatchGetResponse { error, pairs, .. })
            | Answer::Scan(ScanResponse { error, pairs, .. }) => {
                let errors = error.iter().chain(pairs.iter().filter_map(|pair| pair.error.as_ref()));
                errors.filter_map(|error| lock_in(error)).for_each(meet);
            }
            Answer::CheckTxnStatus(status) => status.lock_info.as_deref().into_iter().for_each(meet),
            Answer::Command(CommandResponse { outcome: Some(command_response::Outcome::Locked(lock)) }) => meet(lock),
            Answer::Changes(ChangesResponse { locks, .. }) | Answer::Poll(PollResponse { locks, .. }) => {
                self.clear_for_watch(locks);
            }
            // The answer to a request for a range lock lists the key locks in that range. The foreign ones can be left
            // out, because the transaction meets them again when it reads or writes their keys.
            Answer::RangeLock(claim) => claim.locks.retain(|lock| !is_foreign(rights, lock)),
            Answer::Waits(all) => all.waits.retain(|wait| rights.allows(Need::Read(Keys::One(&wait.key)))),
            other => errors_of_write(other).iter().filter_map(lock_in).for_each(meet),
        }
        foreign
    }

    /// Resolves the locks in the answer to a watch, in the background. The answer is correct with its locks, so it does
    /// not wait for that. Locks that are not foreign are resolved too. The reason is that after one refused
    /// `CheckTxnStatus`, the client's watch checks no lock at all for a minute.
    fn clear_for_watch(&self, locks: &[LockInfo]) {
        let Some(transactions) = &self.transactions else { return };
        let due = transactions.watched().take_due(locks, Timestamp::ZERO);
        if !due.is_empty()
            && let Ok(ticket) = self.admit()
        {
            let own = transactions.clone();
            transactions.client().host().spawn(async move {
                own.watched().resolve(due).await;
                drop(ticket);
            });
        }
    }

    /// Adds the store's own pushes to the request of a watch. A *push* says that a transaction's `min_commit_ts` was
    /// raised, so that the resolved ts can pass its locks. The highest push of each transaction is kept.
    fn add_own_pushes(&self, pushed: &mut Vec<Pushed>) {
        let own = self.transactions.as_ref().map(|transactions| transactions.watched().pushed());
        let Some(own) = own.filter(|own| !own.is_empty()) else { return };
        pushed.extend(own);
        // Both lists come in order, so the stable sort only merges them.
        pushed
            .sort_by(|a, b| (a.start_ts, &a.primary, b.min_commit_ts).cmp(&(b.start_ts, &b.primary, a.min_commit_ts)));
        pushed.dedup_by(|a, b| a.start_ts == b.start_ts && a.primary == b.primary);
        pushed.truncate(MAX_PUSHED);
    }

    /// Resolves foreign locks, or pushes their transactions beyond the read's timestamp. Repeats the read until no
    /// foreign lock blocks it.
    async fn read_past(
        self: &Arc<Self>,
        mut locks: Vec<LockInfo>,
        client: &txn::Client,
        access: &Access,
        mut request: Request,
        conditions: Conditions,
    ) -> Outcome {
        let snapshot = client.snapshot(snapshot_of(&mut request).map_or(Timestamp::ZERO, |(at, _)| at));
        let mut resolver = snapshot.lock_resolver();
        loop {
            resolver.resolve(locks).await.map_err(|_| LOCKED)?;
            let mut attempt = request.clone();
            if let Some((_, context)) = snapshot_of(&mut attempt) {
                resolver.name_pushed(context);
            }
            let (mut answer, reservation) = self.ask_layer(access, attempt, &conditions).await?;
            locks = self.screen(access.rights(), &mut answer);
            if locks.is_empty() {
                return Ok((answer, reservation));
            }
        }
    }

    /// Serves a `ResolveLock` or a `PessimisticRollback` that names no keys. It lists the region's locks of the named
    /// transactions, and sends the request with the keys of those that are not foreign (J9).
    async fn end_own_locks(self: &Arc<Self>, access: &Access, request: Request, conditions: Conditions) -> Outcome {
        let (starts, done): (BTreeSet<u64>, _) = match &request {
            Request::ResolveLock(resolve) => {
                let starts = resolve.txn_infos.iter().map(|info| info.txn).chain([resolve.start_version]);
                (starts.collect(), Answer::ResolveLock(Default::default()))
            }
            Request::PessimisticRollback(it) => {
                ([it.start_version].into(), Answer::PessimisticRollback(Default::default()))
            }
            _ => unreachable!("all other requests name their keys"),
        };
        let max_version = starts.last().copied().unwrap_or_default();
        let is_own = |lock: &&LockInfo| starts.contains(&lock.lock_version) && !is_foreign(access.rights(), lock);
        let mut scan = ScanLockRequest { max_version, limit: PAGE_LOCKS, ..Default::default() };
        loop {
            let page = self.ask_layer(access, scan.clone().into(), &conditions).await?;
            let (Answer::ScanLock(page), _reservation) = page else {
                unreachable!("an answer is of its request's kind")
            };
            let own = Vec::from_iter(page.locks.iter().filter(is_own).map(|it| it.key.clone()));
            // Never send an empty list of keys: the layer would then end the foreign locks too.
            if !own.is_empty() {
                let mut part = request.clone();
                if let Request::ResolveLock(ResolveLockRequest { keys, .. })
                | Request::PessimisticRollback(PessimisticRollbackRequest { keys, .. }) = &mut part
                {
                    *keys = own;
                }
                let (answer, _) = self.ask_layer(access, part, &conditions).await?;
                if answer != done {
                    return Ok((answer, None));
                }
            }
            let Some(last) = page.locks.get(PAGE_LOCKS as usize - 1) else { return Ok((done, None)) };
            scan.start_key = successor(&last.key);
        }
    }

    async fn ask_layer(self: &Arc<Self>, access: &Access, request: Request, conditions: &Conditions) -> Outcome {
        let mut conditions = conditions.clone();
        conditions.source = Source::Inner;
        outcome_of(|deliver| {
            self.call_layer(access.clone(), request, conditions, |outcome, memory, _| deliver(outcome, memory));
        })
        .await
    }

    /// Runs `work` in a task, with the store's own client. The task counts against the store's limit of requests, also
    /// while it waits.
    fn in_task<F: Future<Output = Outcome> + Send + 'static>(
        self: &Arc<Self>,
        deadline: Instant,
        deliver: Deliver,
        work: impl FnOnce(Arc<Self>, txn::Client) -> F,
    ) {
        let (client, ticket) = match self.attached().and_then(|attached| Ok((attached.client(), self.admit()?))) {
            Ok(admitted) => admitted,
            Err(error) => return deliver(Err(error), None),
        };
        let responder = Responder::new(move |outcome: Outcome| {
            drop(ticket);
            match outcome {
                Ok((answer, reservation)) => deliver(Ok(answer), reservation),
                Err(error) => deliver(Err(error), None),
            }
        });
        let work = Box::pin(work(Arc::clone(self), client.with_timeout(deadline.since(self.store().now()))));
        client.host().spawn(async move { responder.respond(work.await) });
    }
}

async fn outcome_of(start: impl FnOnce(Deliver)) -> Outcome {
    ask(|responder: Responder<Outcome>| {
        start(Box::new(move |outcome, reservation| responder.respond(outcome.map(|answer| (answer, reservation)))));
    })
    .await
}

fn is_foreign(rights: &Rights, lock: &LockInfo) -> bool {
    let mut named = [&lock.key, &lock.primary_lock].into_iter().chain(&lock.secondaries);
    !named.all(|key| rights.allows(Need::Write(Keys::One(key))))
}

fn lock_in(error: &KeyError) -> Option<&LockInfo> {
    error.locked.as_deref()
}

/// Tells the store's resolver not to wait for the lock of any running transaction. The deadlock detector would not see
/// such a wait (T16).
fn never_wait(_: &LockInfo) -> bool {
    false
}

/// Returns the key errors in the answer to a request that can end with a write conflict. Other answers give none.
fn errors_of_write(answer: &mut Answer) -> &mut [KeyError] {
    match answer {
        Answer::Prewrite(PrewriteResponse { errors, .. })
        | Answer::PessimisticLock(PessimisticLockResponse { errors, .. }) => errors.as_mut_slice(),
        Answer::Validate(validate) => validate.error.as_mut_slice(),
        _ => &mut [],
    }
}

/// Replaces the locks in an answer by write conflicts. Returns `None` if the answer has no errors that can become
/// conflicts.
fn into_conflict(mut answer: Answer) -> Option<Answer> {
    let errors = errors_of_write(&mut answer);
    errors.iter_mut().for_each(mvcc::turn_into_conflict);
    (!errors.is_empty()).then_some(answer)
}

/// Returns the timestamp and the context of a read that locks can block.
fn snapshot_of(request: &mut Request) -> Option<(Timestamp, &mut Option<Context>)> {
    match request {
        Request::Get(get) => Some((Timestamp(get.version), &mut get.context)),
        Request::BatchGet(get) => Some((Timestamp(get.version), &mut get.context)),
        Request::Scan(scan) => Some((Timestamp(scan.version), &mut scan.context)),
        _ => None,
    }
}
