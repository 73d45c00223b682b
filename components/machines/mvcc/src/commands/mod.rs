//! Implements the trait `Layer` for transactions, and sends each kind of request to the module that serves it.
//!
//! The store owns the latches, the snapshots and raft, and calls this code in four steps. For a prewrite of `a`:
//!
//! 1. `declare` names the row (the encoded key) of `a`, and the store latches it.
//! 2. `prepare` runs just before the store takes a snapshot. A reader copies from the leader's lock table here.
//! 3. `evaluate` checks for conflicts, and returns a batch with the new lock. The store writes it through raft.
//! 4. `settle` updates the leader's lock table after the apply. The store then frees the latch, and answers.
//!
//! A request may pass these steps several times, for example after a wait, and `CommandProgress` keeps its state. Every
//! batch must pass `Mvcc::run`. Otherwise the lock table would differ from the engine, and readers would miss locks.
//!
//! The *index* is the lock table's copy of the locks in the engine. A *group* is a group commit of calls of stored
//! procedures.

mod access;
mod at_replica;
mod changes;
mod commit;
mod count;
mod delete_range;
mod gc;
mod group;
mod handover;
mod locks;
mod pessimistic;
mod prewrite;
mod progress;
mod range_lock;
mod read;
mod runs;
mod scan;
mod status;
mod walk;

use std::sync::Arc;

use engine::EngineError;
use layer::slow::Phase;
use layer::{Access, Call, Layer, Local, ReadError, Room, Step, Turn};
use observe::metrics::txn::Conflict;
use proto::kvrpcpb::{self, KeyError};
use proto::txn::{self, DetectResponse, WaitsResponse};
use types::{Instant, RegionDescriptor, RequestError, Responder, Term, etcd_keys, planted};

use self::at_replica::AtReplica;
pub use self::pessimistic::LOCKS_ONCE_SOURCE;
pub use self::progress::CommandProgress;
use crate::context::{Context, Evaluated, Stop, TASK_PAUSE};
use crate::journal::Worker;
use crate::lock_table::Keep;
use crate::message::{Answer, Request};
use crate::state::Mvcc;
use crate::tasks::{LayerTask, StoreCall};
use crate::tenure::Memory;
use crate::{errors, key, limits, whole_store};

impl Layer for Mvcc {
    const NAME: &'static str = "txn";
    type Request = Request;
    type Answer = Answer;
    type Memory = Memory;
    type Progress = CommandProgress;

    fn row(stored_key: &[u8]) -> Option<&[u8]> {
        key::row(stored_key)
    }

    /// A split among etcd's keys is costly, because an etcd write can use group commit only if its keys share a region
    /// (E5). The prefix is shorter than the 8 bytes after which the key encoding inserts a marker, so rows begin with
    /// it too.
    fn is_costly_border(row: &[u8]) -> bool {
        row.starts_with(etcd_keys::ALL)
    }

    fn begin(&self, region: &RegionDescriptor, _: Term) -> Memory {
        Memory::new(self, region.range.clone())
    }

    fn declare(&self, memory: &Memory, request: &Request, progress: &mut CommandProgress) -> Access {
        // Check the limits only once: a request that has its rows or its group has passed the check already.
        if progress.rows.is_empty() && progress.group.is_none() {
            progress.refusal = limits::check(request).err();
            // A follower loads no index: no write passes through its memory, so the index would go stale.
            if progress.refusal.is_none() && access::wants_index(request) && memory.replica.is_none() {
                progress.load = memory.locks.begin_load();
            }
        }
        if progress.load.is_some() {
            return access::SEARCH;
        }
        if let (Request::Group(request), None) = (request, &progress.refusal) {
            let group = progress.group.get_or_insert_with(|| Box::new(group::Group::new(memory, request)));
            return group.declare(self, memory, request);
        }
        let access =
            if progress.refusal.is_some() { access::NOTHING } else { access::declare(self, memory, request, progress) };
        progress.gaps = scan::GapRole::of(self, memory, request, &access);
        access
    }

    fn prepare(&self, memory: &Memory, request: &Request, progress: &mut CommandProgress) {
        progress.view = access::view(memory, request, progress);
        if let Some(group) = &mut progress.group {
            group.prepare(memory);
        }
        if let Some(replica) = &memory.replica {
            progress.at_replica.get_or_insert_default().prepare(replica);
        }
    }

    fn evaluate(
        &self,
        memory: &Memory,
        request: &Request,
        progress: &mut CommandProgress,
        turn: &Turn<'_>,
    ) -> Result<Step<Answer>, ReadError> {
        let step = match &memory.replica {
            None => self.serve(memory, request, progress, turn)?,
            Some(replica) => {
                let at = at_replica::timestamp(request).expect("a follower gets only the requests that suit it");
                let mut read = progress.at_replica.take().expect("`prepare` comes before the evaluation");
                let here = AtReplica { mvcc: self, replica, turn, at };
                let step = read.evaluate(here, || self.serve(memory, request, progress, turn))?;
                if matches!(step, Step::Again) {
                    *progress = CommandProgress::default();
                }
                progress.at_replica = Some(read);
                step
            }
        };
        if let Step::Answer(answer) = &step
            && let Some(conflict) = conflict_in(answer)
        {
            self.metrics().conflicts[conflict].inc();
        }
        Ok(step)
    }

    fn settle(&self, memory: &Memory, progress: &mut CommandProgress, is_applied: bool) {
        let announced = std::mem::take(&mut progress.announced);
        if is_applied {
            memory.locks.settle(announced);
        }
        if let Some(group) = progress.group.as_mut().filter(|_| is_applied || planted!("refused-version-is-cached")) {
            self.version_cache().fill(&memory.cache_tenant, group.take_overwrites());
        }
        progress.pending = None;
    }

    fn attach(&self, store: Arc<dyn Local>) {
        self.journal().attach(store);
    }

    fn serve_store(&self, call: Call<Request>, room: Room, responder: Responder<Result<Answer, RequestError>>) {
        match call.request {
            request @ (Request::News(_) | Request::Poll(_)) => {
                self.queue(LayerTask::Serve(Box::new(StoreCall { request, room, responder })));
            }
            Request::Get(get) if whole_store::wants_last_known(&get) => {
                drop(self.journal().run(Worker::Quick, move |_, store| {
                    responder.respond(
                        whole_store::last_known(&**store, &get.key, room).map(Answer::Get).map_err(Into::into),
                    );
                }))
            }
            _ => responder.respond(Err(RequestError::RegionNotFound { region: call.header.region_id })),
        }
    }

    fn slow_subject(request: &Request) -> Option<(&'static str, Option<&bytes::Bytes>)> {
        request.subject()
    }

    fn wait_phase(request: &Request) -> Phase {
        match request {
            Request::PessimisticLock(_) | Request::RangeLock(_) => Phase::Lock,
            _ if Self::suits_replica(request) => Phase::Leader,
            _ => Phase::Coordinator,
        }
    }

    fn is_queued(request: &Request) -> bool {
        matches!(request, Request::Command(_))
    }

    fn enqueue(&self, call: Call<Request>, now: Instant, responder: Responder<Result<Answer, RequestError>>) {
        group::enqueue(self, call, now, responder);
    }

    fn hand_over(
        &self,
        memory: &Memory,
        progress: &mut CommandProgress,
        turn: &Turn<'_>,
    ) -> Result<Step<()>, ReadError> {
        self.run(memory, progress, turn, Keep::None, |context, _| handover::hand_over(context))
    }

    fn suits_replica(request: &Request) -> bool {
        at_replica::timestamp(request).is_some()
    }

    fn begin_replica(&self, _: &RegionDescriptor) -> Memory {
        Memory::of_replica()
    }
}

impl Mvcc {
    /// Evaluates a request, and turns each way in which it can stop early into a step for the store.
    #[inline]
    fn serve(
        &self,
        memory: &Memory,
        request: &Request,
        progress: &mut CommandProgress,
        turn: &Turn<'_>,
    ) -> Result<Step<Answer>, ReadError> {
        let keep = match request {
            Request::PessimisticLock(lock) if pessimistic::survives_loss(lock) => Keep::All,
            // This request's client may not notice if a leader change loses its lock. So the lock goes through raft,
            // even if an earlier request has left it only in memory (T31).
            Request::PessimisticLock(_) => Keep::None,
            _ => Keep::Changed,
        };
        Ok(match self.run(memory, progress, turn, keep, |context, progress| evaluate(context, request, progress)) {
            Ok(step) => step,
            Err(Stop::Key(error)) => Step::Answer(refusal(request, error)?),
            Err(Stop::Task) => Step::Wait(turn.now() + TASK_PAUSE),
            // A cursor has given up after too many tombstones. Requests save their progress only before a move of a
            // cursor, so the request can go on from there on a worker for long reads.
            Err(Stop::Read(ReadError::Engine(EngineError::Unfinished))) => Step::More,
            Err(Stop::Read(error)) => return Err(error),
        })
    }

    /// Evaluates `command`, and shows its batch to the leader's lock table and cache of versions. Each batch of the
    /// layer passes here. `keep` says which pessimistic locks of a request's last batch may stay in memory (T31).
    fn run<R, E>(
        &self,
        memory: &Memory,
        progress: &mut CommandProgress,
        turn: &Turn<'_>,
        keep: Keep,
        command: impl FnOnce(Context<'_>, &mut CommandProgress) -> Result<Step<R>, E>,
    ) -> Result<Step<R>, E> {
        let view = std::mem::take(&mut progress.view);
        let mut evaluated = command(Context { mvcc: self, memory, turn, view: &view }, progress);
        if let Ok(Step::Write(batch, answer)) = &mut evaluated {
            assert!(memory.replica.is_none(), "a follower has evaluated a write (V9)");
            // Only the locks of a request's last batch may stay in memory. The request may still fail after an earlier
            // batch, and the store must then know that the request has had an effect. The store sees only the batches
            // that go through raft (T1).
            let keep = if answer.is_some() { keep } else { Keep::None };
            self.version_cache().forget(&memory.cache_tenant, batch);
            progress.announced = memory.locks.announce(batch, keep, |row| view.newest(row), || turn.may_keep());
        }
        progress.view = view;
        evaluated
    }
}

fn evaluate(context: Context<'_>, request: &Request, progress: &mut CommandProgress) -> Evaluated<Answer> {
    if let Some(text) = progress.refusal.take() {
        return Err(errors::abort(text).into());
    }
    if let Some(load) = &mut progress.load {
        let has_ended = context.load_index(load)?;
        if has_ended {
            progress.load = None;
        }
        return Ok(if has_ended { Step::Again } else { Step::More });
    }
    let rows = &progress.rows;
    let now = context.turn.now();
    context.memory.ttl_slacks.note_request(now);
    Ok(match request {
        Request::Get(request) => read::get(context, request, &rows[0])?.map(Answer::Get),
        Request::BatchGet(request) => read::batch_get(context, request, progress)?.map(Answer::BatchGet),
        Request::Scan(request) => scan::scan(context, request, progress)?.map(Answer::Scan),
        Request::Validate(request) => scan::validate(context, request, progress)?.map(Answer::Validate),
        Request::Changes(request) => changes::changes(context, request, &mut progress.page)?.map(Answer::Changes),
        Request::Prewrite(request) => prewrite::prewrite(context, request, progress)?.map(Answer::Prewrite),
        Request::Commit(request) => commit::commit(context, request, progress)?.map(Answer::Commit),
        Request::BatchRollback(request) => commit::roll_back(context, request, progress)?.map(Answer::BatchRollback),
        Request::Cleanup(request) => commit::clean_up(context, request, progress)?.map(Answer::Cleanup),
        Request::HeartBeat(request) => status::heartbeat(context, request, &rows[0])?.map(Answer::HeartBeat),
        Request::CheckTxnStatus(request) => {
            status::check_primary(context, request, &rows[0])?.map(Answer::CheckTxnStatus)
        }
        Request::CheckSecondaryLocks(request) => {
            status::check_secondaries(context, request, progress)?.map(Answer::CheckSecondaryLocks)
        }
        Request::ResolveLock(request) => locks::resolve(context, request, progress)?.map(Answer::ResolveLock),
        Request::ScanLock(request) => locks::scan(context, request, progress)?.map(Answer::ScanLock),
        Request::PessimisticRollback(request) => {
            locks::release(context, request, progress)?.map(Answer::PessimisticRollback)
        }
        Request::PessimisticLock(request) => {
            pessimistic::lock(context, request, &progress.rows, &mut progress.wait)?.map(Answer::PessimisticLock)
        }
        Request::DeleteRange(request) => delete_range::delete_range(context, request)?.map(Answer::DeleteRange),
        Request::Gc(request) => progress.gc.get_or_insert_default().evaluate(context, request)?.map(Answer::Gc),
        Request::Detect(request) => {
            let mut graph = context.memory.graph.lock();
            let mut cycle = Vec::new();
            match &request.edge {
                Some(edge) if request.withdraw => graph.withdraw(edge),
                Some(edge) => cycle = graph.add(edge, now),
                None => {}
            }
            Step::Answer(Answer::Detect(DetectResponse { cycle }))
        }
        Request::RangeLock(request) => range_lock::range_lock(context, request, progress)?.map(Answer::RangeLock),
        Request::Group(request) => {
            let group = progress.group.as_mut().expect("a group is declared before its evaluation");
            group.evaluate(context, request, &mut progress.pending)?.map(Answer::Group)
        }
        Request::Retire(request) => group::retire(context, request, progress)?.map(Answer::Retire),
        Request::Seal(request) => group::seal(context, request, progress)?.map(Answer::Seal),
        Request::Renewal(request) => Step::Answer(Answer::Renewal(group::last_renewal(context, request))),
        Request::Seat(request) => Step::Answer(Answer::Seat(group::assign_slot(context, request))),
        Request::Command(_) => return Err(errors::abort("a command runs only in a group").into()),
        Request::News(_) | Request::Poll(_) => {
            return Err(errors::abort("this request is for a store: name no region").into());
        }
        Request::Waits(_) => Step::Answer(Answer::Waits(WaitsResponse { waits: context.memory.waiters.list(now) })),
    })
}

/// Returns the answer to a request that has failed with a key error. A kind of request whose answer has no field for
/// that gets `Invalid`.
fn refusal(request: &Request, error: Box<KeyError>) -> Result<Answer, RequestError> {
    macro_rules! with {
        ($name:ident, $response:ident, $field:ident: $value:expr) => {
            Answer::$name(kvrpcpb::$response { $field: $value, ..Default::default() })
        };
    }
    Ok(match request {
        Request::Get(_) => with!(Get, GetResponse, error: Some(error)),
        // Some clients look for errors only among the pairs.
        Request::BatchGet(_) => Answer::BatchGet(kvrpcpb::BatchGetResponse {
            pairs: read::only(&error),
            error: Some(error),
            ..Default::default()
        }),
        Request::Scan(_) => {
            Answer::Scan(kvrpcpb::ScanResponse { pairs: read::only(&error), error: Some(error), ..Default::default() })
        }
        Request::Prewrite(_) => with!(Prewrite, PrewriteResponse, errors: vec![*error]),
        Request::Commit(_) => with!(Commit, CommitResponse, error: Some(error)),
        Request::BatchRollback(_) => with!(BatchRollback, BatchRollbackResponse, error: Some(error)),
        Request::Cleanup(_) => with!(Cleanup, CleanupResponse, error: Some(error)),
        Request::HeartBeat(_) => with!(HeartBeat, TxnHeartBeatResponse, error: Some(error)),
        Request::CheckTxnStatus(_) => with!(CheckTxnStatus, CheckTxnStatusResponse, error: Some(error)),
        Request::CheckSecondaryLocks(_) => with!(CheckSecondaryLocks, CheckSecondaryLocksResponse, error: Some(error)),
        Request::ResolveLock(_) => with!(ResolveLock, ResolveLockResponse, error: Some(error)),
        Request::ScanLock(_) => with!(ScanLock, ScanLockResponse, error: Some(error)),
        Request::PessimisticLock(request) => Answer::PessimisticLock(pessimistic::refusal(request, *error)),
        Request::PessimisticRollback(_) => {
            with!(PessimisticRollback, PessimisticRollbackResponse, errors: vec![*error])
        }
        Request::DeleteRange(_) => with!(DeleteRange, DeleteRangeResponse, error: error.abort),
        Request::Validate(_) => Answer::Validate(txn::ValidateResponse { error: Some(*error) }),
        Request::Gc(_)
        | Request::Detect(_)
        | Request::News(_)
        | Request::Poll(_)
        | Request::Waits(_)
        | Request::RangeLock(_)
        | Request::Command(_)
        | Request::Group(_)
        | Request::Retire(_)
        | Request::Seal(_)
        | Request::Renewal(_)
        | Request::Seat(_)
        | Request::Changes(_) => {
            return Err(RequestError::Invalid { reason: error.abort });
        }
    })
}

/// Returns the kind of conflict with another transaction that an answer reports, for the metrics.
fn conflict_in(answer: &Answer) -> Option<Conflict> {
    let error = answer.first_key_error()?;
    let kinds = [
        (error.conflict.is_some(), Conflict::Write),
        (error.locked.is_some(), Conflict::Locked),
        (error.deadlock.is_some(), Conflict::Deadlock),
    ];
    kinds.into_iter().find_map(|(is_set, conflict)| is_set.then_some(conflict))
}
