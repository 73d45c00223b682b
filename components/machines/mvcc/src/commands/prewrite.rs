//! Serves `Prewrite`, which writes locks with the new values. With one-phase commit it writes the versions at once. All
//! keys are checked before any is written.
//!
//! With async commit and one-phase commit, the leader computes the commit timestamp here. It must lie above max_ts, so
//! that no earlier read changes (T9). It must also lie above the store's *floor*, the largest timestamp that a watch
//! may have got as its resolved ts (W2). A *row* is an encoded key. A *copy* of a request is a retry, or a delayed
//! duplicate.

use bytes::Bytes;
use layer::{ReadError, Step};
use observe::metrics::txn::CommitMode;
use proto::kvrpcpb::prewrite_request::PessimisticAction;
use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{
    Assertion, AssertionFailed, AssertionLevel, KeyError, Mutation, Op, PrewriteRequest, PrewriteResponse,
};
use types::range::HexKey;
use types::{Growth, Timestamp, planted};

use super::progress::CommandProgress;
use crate::changes::Changes;
use crate::context::{Context, Evaluated, Stop};
use crate::errors::{self, ConflictingWrite};
use crate::record::{Kind, Lock, Record};
use crate::tasks::Outcome;
use crate::versions::Version;

/// The most bytes of a value inside a lock. The limit is low, because the commit writes the value again. A longer value
/// goes into the column family `default`.
const LOCK_VALUE_BYTES: usize = 255;
/// The most bytes of a value inside a version that a one-phase commit writes.
pub(super) const VERSION_VALUE_BYTES: usize = 1024;

/// What a prewrite finds at one key.
enum Found {
    /// The key may be written. `held` is the transaction's own pessimistic lock. `newest` is the timestamp of a version
    /// that the commit must stay above, or zero.
    Free {
        held: Option<Lock>,
        newest: Timestamp,
    },
    /// An earlier copy of the request has locked the key.
    Prewritten(Prewritten),
    /// The transaction has committed, so the request is a late copy.
    Committed(Timestamp),
    Refused(Box<KeyError>),
}

/// The commit protocol and the timestamp that an earlier copy of the request has put into its lock.
struct Prewritten {
    is_async: bool,
    min_commit_ts: Timestamp,
}

impl From<KeyError> for Found {
    fn from(error: KeyError) -> Self {
        Self::Refused(Box::new(error))
    }
}

/// One request in its evaluation.
struct Prewrite<'a> {
    context: Context<'a>,
    request: &'a PrewriteRequest,
    start_ts: Timestamp,
    for_update_ts: Timestamp,
}

pub(super) fn prewrite(
    context: Context<'_>,
    request: &PrewriteRequest,
    progress: &mut CommandProgress,
) -> Evaluated<PrewriteResponse> {
    context.await_sync()?;
    let prewrite = Prewrite {
        context,
        request,
        start_ts: Timestamp(request.start_version),
        for_update_ts: Timestamp(request.for_update_ts),
    };
    let wanted = prewrite.wanted_mode();
    let max_ts = context.memory.max_ts();
    let mut free = Vec::new();
    let mut prewritten = Vec::new();
    let mut errors = Vec::new();
    let mut newest_version = Timestamp::ZERO;
    // Examine every key before an error is answered: if the transaction has committed at any key, the request is a late
    // copy, and succeeds.
    for (index, (mutation, row)) in request.mutations.iter().zip(&progress.rows).enumerate() {
        match prewrite.examine(index, mutation, row)? {
            Found::Committed(commit_ts) => return Ok(Step::Answer(response(wanted, commit_ts))),
            Found::Refused(error) => {
                context.turn.take_room(prost::Message::encoded_len(&*error))?;
                errors.push(*error);
            }
            Found::Prewritten(lock) => prewritten.push(lock),
            Found::Free { .. } if mutation.op() == Op::CheckNotExists => {}
            Found::Free { held, newest } => {
                newest_version = newest_version.max(newest);
                free.push((mutation, row, held));
            }
        }
    }
    if !errors.is_empty() {
        return Ok(Step::Answer(PrewriteResponse { errors: most_urgent(errors), ..PrewriteResponse::default() }));
    }
    let mut commit_ts = prewrite.start_ts.max(prewrite.for_update_ts).next().max(Timestamp(request.min_commit_ts));
    if !free.is_empty() || wanted == CommitMode::OnePhase && prewritten.is_empty() {
        // Refuse a transaction that is too old for the safe point of GC. Do that only after the search for the
        // transaction's own locks and commit, so that the retry of a successful prewrite still succeeds (T18).
        context.check_new_lock(prewrite.start_ts, request.epoch)?;
        if newest_version > context.memory.given() {
            // A write without a conflict check must commit above the newest version. But that version lies above
            // `given`, the timestamp that this leader has last got from the TSO. So the TSO could still give this
            // transaction a smaller commit timestamp. Ask the TSO again, until it has reached the version (T10).
            return Err(context.sync_again());
        }
        let held = free
            .iter()
            .filter_map(|(.., held)| held.as_ref())
            .map(|lock| lock.min_commit_ts.max(lock.for_update_ts.next()));
        commit_ts = held.fold(commit_ts.max(max_ts.max(newest_version).next()), Timestamp::max);
    }
    let rows = || free.iter().map(|(_, row, _)| *row);
    let mut pending = None;
    if let Some((first, last)) = (wanted != CommitMode::TwoPhase).then(|| rows().min().zip(rows().max())).flatten() {
        // Register the prewrite as *pending*: until it is applied, the resolved ts of watches stays below its commit
        // timestamp. To keep that delay short, register it only now, after all its reads (W3).
        let (above_floor, guard) =
            context.mvcc.pending().enter(prewrite.start_ts, commit_ts, [first.clone(), last.clone()]);
        commit_ts = above_floor;
        pending = Some(guard);
    }

    // If an earlier copy has left locks, their mode counts. A request falls back to two-phase commit as a whole, and
    // one-phase commit never falls back to async commit.
    let is_too_late = request.max_commit_ts != 0
        && commit_ts.0 > request.max_commit_ts
        && (!free.is_empty() || prewritten.is_empty());
    let keeps_mode = |lock: &Prewritten| wanted == CommitMode::Async && lock.is_async;
    let mode = if !is_too_late && prewritten.iter().all(keeps_mode) { wanted } else { CommitMode::TwoPhase };
    let mutations = free.iter().map(|(mutation, ..)| *mutation);
    let mut changes = Changes::new(context, growth_of(mutations, request.adds_no_data));
    // With async commit, the client and anyone who resolves its locks must compute the same commit timestamp. The one
    // who resolves sees only the locks, so the answer is the largest `min_commit_ts` that they store.
    let largest = prewritten.iter().map(|lock| lock.min_commit_ts).max();
    let answered =
        if free.is_empty() { largest.unwrap_or(commit_ts) } else { largest.unwrap_or_default().max(commit_ts) };
    // Put the primary key into the first batch: client-rust cannot resolve a lock whose primary key was never written.
    free.sort_by_key(|(mutation, ..)| mutation.key != request.primary_lock);
    // Two kinds of requests are not divided into batches. A one-phase commit is atomic only as one batch. And a value
    // that fits into no raft entry must be refused before any write, or the outcome would be unknown.
    let is_whole = mode == CommitMode::OnePhase
        || free.iter().any(|(mutation, ..)| mutation.value.len() > context.turn.max_batch_bytes());
    for (mutation, row, held) in free {
        let write = |changes: &mut Changes<'_>| prewrite.write(changes, mutation, row, held, mode, commit_ts);
        if is_whole { write(&mut changes)? } else { changes.add(write)? }
    }
    // A two-phase commit need not stay pending: it takes its timestamp after the answer, and so above the floor.
    if mode == CommitMode::TwoPhase {
        pending = None;
    }
    progress.pending = pending;
    // If the raft entry is full, the request gets no answer yet. It is evaluated again after the apply, finds its own
    // locks as a retry would, and writes the others (T25).
    let answer = (!changes.is_full()).then(|| response(mode, answered));
    Ok(changes.write(answer))
}

impl Prewrite<'_> {
    fn wanted_mode(&self) -> CommitMode {
        match (self.request.try_one_pc, self.request.use_async_commit) {
            (true, _) => CommitMode::OnePhase,
            (false, true) => CommitMode::Async,
            (false, false) => CommitMode::TwoPhase,
        }
    }

    /// Returns the `min_commit_ts` for a lock of a two-phase commit. It is raised above the floor. Otherwise the lock
    /// of a transaction with an old start timestamp would hold the resolved ts back at that old timestamp (W2).
    ///
    /// Raising it above max_ts would be wrong: max_ts may lie ahead of the TSO, and the lock would then refuse the
    /// commit timestamp that the TSO gives. Zero stays zero, because it tells readers that they may not raise the
    /// lock's `min_commit_ts` (T24).
    fn least_second_phase(&self) -> Timestamp {
        match Timestamp(self.request.min_commit_ts) {
            Timestamp::ZERO => Timestamp::ZERO,
            asked => asked.max(self.context.mvcc.pending().floor().next()),
        }
    }

    /// Returns how a key of a pessimistic transaction is checked, or `None` in an optimistic transaction.
    fn action(&self, index: usize) -> Option<PessimisticAction> {
        let named =
            self.request.pessimistic_actions.get(index).and_then(|number| PessimisticAction::try_from(*number).ok());
        (self.for_update_ts != Timestamp::ZERO).then(|| named.unwrap_or(PessimisticAction::SkipPessimisticCheck))
    }

    fn examine(&self, index: usize, mutation: &Mutation, row: &Bytes) -> Result<Found, Stop> {
        let key = &mutation.key;
        let start_ts = self.start_ts;
        let action = self.action(index);
        let must_hold = action == Some(PessimisticAction::DoPessimisticCheck);
        let other_lock = match self.context.lock(row)? {
            Some(lock) if lock.start_ts == start_ts => return self.examine_own(index, mutation, row, lock),
            other => other,
        };
        let history = self.context.history_for_write(row, start_ts)?;
        let is_blind = action == Some(PessimisticAction::SkipPessimisticCheck);
        let conflict =
            |write, reason| errors::conflict(key, &self.request.primary_lock, start_ts, write, reason).into();
        let newer = history.newest.as_ref().filter(|newest| newest.commit_ts > start_ts);
        planted!("lost-lock-unchecked", newer = newer.filter(|_| !must_hold));
        Ok(match (history.own, other_lock, newer) {
            (Some(Outcome::Committed(commit_ts)), ..) => Found::Committed(commit_ts),
            // The transaction's pessimistic lock is lost. The prewrite may still go on if the key has not changed since
            // the start, and otherwise fails here (T31).
            (own, other_lock, newer) if must_hold && (own.is_some() || other_lock.is_some() || newer.is_some()) => {
                errors::pessimistic_lock_not_found(key, start_ts).into()
            }
            (Some(Outcome::RolledBack), ..) => {
                conflict(ConflictingWrite { start_ts, commit_ts: start_ts }, Reason::SelfRolledBack)
            }
            (None, ..) if self.context.is_range_locked(key, self.request.range_lock) => {
                errors::range_locked(key, &self.request.primary_lock, start_ts).into()
            }
            // A pessimistic transaction is told the TTL 0, so that its client resolves the lock at once. Otherwise two
            // such prewrites could wait for each other for ever.
            (None, Some(lock), _) if action.is_some() => errors::locked(key, &Lock { ttl_ms: 0, ..lock }).into(),
            (None, Some(lock), _) => errors::locked(key, &lock).into(),
            (None, None, Some(newer)) if !is_blind => conflict(
                newer.as_conflict(),
                if action.is_some() { Reason::LazyUniquenessCheck } else { Reason::Optimistic },
            ),
            (None, None, _) => match self.check_value(mutation, row, !is_blind)? {
                Some(error) => error.into(),
                None => Found::Free { held: None, newest: newer.map_or(Timestamp::ZERO, |newer| newer.commit_ts) },
            },
        })
    }

    fn examine_own(&self, index: usize, mutation: &Mutation, row: &[u8], lock: Lock) -> Result<Found, Stop> {
        if lock.kind != Kind::Pessimistic {
            return Ok(Found::Prewritten(Prewritten { is_async: lock.is_async, min_commit_ts: lock.min_commit_ts }));
        }
        if self.action(index).is_none() {
            let key = HexKey(&mutation.key);
            return Ok(errors::abort(format!(
                "LockTypeNotMatch: an optimistic prewrite meets its own pessimistic lock at key {key}"
            ))
            .into());
        }
        // A late copy of a lock request may have taken a lost lock again, at a later timestamp than the client's read.
        let mut constraints =
            self.request.for_update_ts_constraints.iter().filter(|constraint| constraint.index as usize == index);
        if constraints.any(|constraint| constraint.expected_for_update_ts != lock.for_update_ts.0) {
            return Ok(errors::pessimistic_lock_not_found(&mutation.key, self.start_ts).into());
        }
        let is_strict =
            self.request.assertion_level() == AssertionLevel::Strict && mutation.assertion() != Assertion::None;
        let failed = if is_strict {
            self.check_assertion(mutation, self.context.versions().visible(row, Timestamp::MAX)?)
        } else {
            None
        };
        Ok(failed.map_or(Found::Free { held: Some(lock), newest: Timestamp::ZERO }, Found::from))
    }

    /// Checks an insert, and the mutation's assertion that the key exists or does not exist. With the assertion level
    /// `Fast`, an assertion counts only if the key was checked for conflicts (`is_checked`).
    fn check_value(&self, mutation: &Mutation, row: &[u8], is_checked: bool) -> Result<Option<KeyError>, Stop> {
        let must_be_new = matches!(mutation.op(), Op::Insert | Op::CheckNotExists);
        let level = self.request.assertion_level();
        let is_asserted = mutation.assertion() != Assertion::None
            && (level == AssertionLevel::Strict || level == AssertionLevel::Fast && is_checked);
        if !must_be_new && !is_asserted {
            return Ok(None);
        }
        let present = self.context.versions().visible(row, Timestamp::MAX)?;
        if must_be_new && present.as_ref().is_some_and(Version::has_value) {
            return Ok(Some(errors::already_exists(&mutation.key)));
        }
        Ok(if is_asserted { self.check_assertion(mutation, present) } else { None })
    }

    fn check_assertion(&self, mutation: &Mutation, present: Option<Version>) -> Option<KeyError> {
        if present.as_ref().is_some_and(Version::has_value) == (mutation.assertion() == Assertion::Exist) {
            return None;
        }
        let (existing_start_ts, existing_commit_ts) =
            present.map_or((0, 0), |version| (version.record.start_ts.0, version.commit_ts.0));
        let start_ts = self.start_ts.0;
        let key = mutation.key.clone();
        let assertion = mutation.assertion;
        let failed = AssertionFailed { start_ts, key, assertion, existing_start_ts, existing_commit_ts };
        Some(KeyError { assertion_failed: Some(failed), ..KeyError::default() })
    }

    fn write(
        &self,
        changes: &mut Changes<'_>,
        mutation: &Mutation,
        row: &Bytes,
        held: Option<Lock>,
        mode: CommitMode,
        commit_ts: Timestamp,
    ) -> Result<(), ReadError> {
        let request = self.request;
        let start_ts = self.start_ts;
        let kind = kind(mutation);
        let longest = if mode == CommitMode::OnePhase { VERSION_VALUE_BYTES } else { LOCK_VALUE_BYTES };
        let value = if kind == Kind::Put { changes.place_value(row, start_ts, &mutation.value, longest) } else { None };
        if mode == CommitMode::OnePhase {
            changes.put_version(row, commit_ts, &Record { kind, start_ts, value })?;
            changes.count(mode);
            if held.is_some() {
                changes.unlock(row);
            }
            return Ok(());
        }
        let is_async = mode == CommitMode::Async;
        let mut lock = Lock {
            kind,
            primary: request.primary_lock.clone(),
            start_ts,
            ttl_ms: request.lock_ttl,
            for_update_ts: self.for_update_ts,
            min_commit_ts: if is_async { commit_ts } else { self.least_second_phase() },
            txn_size: request.txn_size,
            is_async,
            secondaries: if is_async && mutation.key == request.primary_lock {
                request.secondaries.clone()
            } else {
                Vec::new()
            },
            value,
        };
        if let Some(held) = held {
            lock.ttl_ms = lock.ttl_ms.max(held.ttl_ms);
            lock.for_update_ts = lock.for_update_ts.max(held.for_update_ts);
            lock.min_commit_ts = lock.min_commit_ts.max(held.min_commit_ts);
        }
        changes.put_lock(row, &lock);
        Ok(())
    }
}

pub(super) fn kind(mutation: &Mutation) -> Kind {
    match mutation.op() {
        Op::Put | Op::Insert => Kind::Put,
        Op::Del => Kind::Delete,
        _ => Kind::Lock,
    }
}

/// Returns how a full disk treats the mutations of a prewrite or of a stored procedure (T8). Deletes pass it. Puts
/// pass it only if their sender promises that the live data do not grow, as with the keep-alive of a lease.
pub(super) fn growth_of<'a>(mutations: impl IntoIterator<Item = &'a Mutation>, adds_no_data: bool) -> Growth {
    let grows = !adds_no_data && mutations.into_iter().any(|mutation| kind(mutation) == Kind::Put);
    if grows { Growth::Grows } else { Growth::Frees }
}

/// Returns the response for a commit protocol. Only that protocol's timestamp is set: client-go ends its process when
/// it gets the timestamp of another one.
fn response(mode: CommitMode, commit_ts: Timestamp) -> PrewriteResponse {
    match mode {
        CommitMode::OnePhase => PrewriteResponse { one_pc_commit_ts: commit_ts.0, ..PrewriteResponse::default() },
        CommitMode::Async => PrewriteResponse { min_commit_ts: commit_ts.0, ..PrewriteResponse::default() },
        CommitMode::TwoPhase => PrewriteResponse::default(),
    }
}

/// Picks the errors to report. The first error that is neither a lock nor a failed assertion wins. Without one, all
/// locks are reported, so that the client resolves them together. Without locks, the first failed assertion is.
fn most_urgent(mut errors: Vec<KeyError>) -> Vec<KeyError> {
    if let Some(at) = errors.iter().position(|error| error.locked.is_none() && error.assertion_failed.is_none()) {
        return vec![errors.swap_remove(at)];
    }
    if errors.iter().any(|error| error.locked.is_some()) {
        errors.retain(|error| error.locked.is_some());
    } else {
        errors.truncate(1);
    }
    errors
}
