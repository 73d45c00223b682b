//! Checks the keys of a transactional request against the caller's rights (J3). Also chooses the error for a refusal,
//! so that TiKV's clients do not mistake it for a rollback (J12). READ and WRITE are the two rights on keys.
//!
//! A *lease* here is a key lease like etcd's, whose keys are deleted when it expires. A *stored procedure* is a small
//! transaction that runs at a region's leader in one request (`Request::Command`).

use std::mem::take;
use std::time::Duration;

use bytes::Bytes;
use mvcc::Request;
use proto::kvrpcpb::{
    self, Mutation, PessimisticRollbackRequest, PrewriteRequest, ResolveLockRequest, ScanLockRequest,
};
use proto::txn::{ChangesRequest, CommandRequest, PollRequest};
use rights::{Keys, Need, Refusal};
use types::{KeyRange, RequestError};

use crate::access::Access;
use crate::kv::evaluate::refused;
use crate::kv::raw::needs::confine;

/// The largest value of a record `k/id/key`, which attaches a key to a lease: a tag, and a reserved value of 64 KiB.
/// The task that ends expired leases must fit many such values into one transaction (J14).
const MAX_LISTING_BYTES: usize = 1 + (64 << 10);
/// No client retries a prewrite for longer than this.
const LONGEST_REPEAT: Duration = Duration::from_secs(120);
const IN_DOUBT: RequestError = RequestError::Undetermined {
    reason: "permission denied: the caller may not write a key of a transaction that may be committed; \
        the server's log names the key",
};

/// How a store serves a request that it does not refuse.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Way {
    /// The request runs as it would for root.
    Direct,
    /// The caller may only read the keys, and so cannot resolve their locks. The store resolves a lock that the read
    /// meets, and reads again (J10).
    Reader,
    /// The request resolves or rolls back locks without naming keys. The store first finds the keys whose locks the
    /// caller may end (J9).
    Keyless,
    /// The request is a stored procedure that does not name all its keys. The client is told to run it as a transaction
    /// (J13).
    Unfit,
}

/// Authorizes a request, and returns how to serve it. Removes the optional parts of the request for which the caller
/// lacks WRITE.
pub(super) fn authorize(access: &Access, request: &mut Request, is_from_tikv: bool) -> Result<Way, Refusal> {
    let may_write = |keys: Keys<'_>| access.rights().allows(Need::Write(keys));
    // WRITE includes READ.
    let look = |keys: Keys<'_>| {
        if may_write(keys) { Ok(Way::Direct) } else { access.authorize(Need::Read(keys)).map(|()| Way::Reader) }
    };
    match request {
        Request::Get(get) => return look(Keys::One(&get.key)),
        Request::BatchGet(get) => {
            read(access, get.keys.iter().map(|key| Keys::One(key)))?;
            return get.keys.first().map_or(Ok(Way::Direct), |key| look(Keys::One(key)));
        }
        Request::Scan(scan) => {
            let (start, end) = (&mut scan.start_key, &mut scan.end_key);
            let (low, high) = if scan.reverse { (end, start) } else { (start, end) };
            // A user may be confined to one prefix, and a scan with an open bound is then cut to that prefix. Do that
            // only for TiKV's clients. Our client offers named mutexes, whose queues of waiters are keys that it scans.
            // A cut scan would make such a queue look empty (J11).
            if is_from_tikv {
                let mut range = KeyRange::new(take(low), take(high));
                confine(access.rights(), &mut range);
                (*low, *high) = (range.start, range.end);
            }
            return look(Keys::Range(low, high));
        }
        // A request with an epoch comes from the replicator, which copies a primary cluster into this standby cluster.
        // Only such a request may write in a standby, so it needs root (M8).
        Request::ScanLock(ScanLockRequest { epoch: 1.., .. })
        | Request::Prewrite(PrewriteRequest { epoch: 1.., .. }) => {
            access.authorize(Need::Root)?;
        }
        Request::ScanLock(scan) => read(access, [Keys::Range(&scan.start_key, &scan.end_key)])?,
        Request::Validate(validate) => read(access, validate.ranges.iter().map(keys_of))?,
        Request::News(news) => read(access, [Keys::Range(&news.start_key, &news.end_key)])?,
        Request::Changes(ChangesRequest { start_key, end_key, pushed, .. })
        | Request::Poll(PollRequest { start_key, end_key, pushed, .. }) => {
            read(access, [Keys::Range(start_key, end_key)])?;
            // These requests come from a watch. A *push* claims that a transaction's `min_commit_ts` was raised. The
            // store believes the claim for all watches (W22). So keep a push only if the caller may write the
            // transaction's primary key, because no other caller can have made it.
            pushed.retain(|push| push.primary.as_ref().is_some_and(|primary| may_write(Keys::One(primary))));
        }
        // This request lists the waits for locks. A log backup also sends it to learn the version of a region, so any
        // user may send it. Keys that the user may not read are removed from the answer.
        Request::Waits(_) => access.authorize(Need::User)?,
        Request::Prewrite(prewrite) => {
            // No store can check the promise that a transaction adds no data, and a user who broke it would spend the
            // space that a full disk needs for its cure (T8). Our client makes the promise without knowing its user's
            // rights, so the promise is dropped, and the request is not refused.
            prewrite.adds_no_data = false;
            mutate(access, &prewrite.mutations)?;
            // The first mutation's key is checked already, and is usually the primary. So skip it here.
            let first = prewrite.mutations.first().map(|mutation| &mutation.key);
            write(
                access,
                prewrite.secondaries.iter().chain([&prewrite.primary_lock]).filter(|key| Some(*key) != first),
            )?;
        }
        Request::PessimisticLock(lock) => {
            write(access, lock.mutations.iter().map(|mutation| &mutation.key).chain([&lock.primary_lock]))?;
        }
        Request::Commit(commit) => write(access, &commit.keys)?,
        Request::BatchRollback(rollback) => write(access, &rollback.keys)?,
        Request::Cleanup(cleanup) => write(access, [&cleanup.key])?,
        Request::HeartBeat(beat) => write(access, [&beat.primary_lock])?,
        Request::CheckTxnStatus(check) => write(access, [&check.primary_key])?,
        Request::CheckSecondaryLocks(check) => write(access, &check.keys)?,
        Request::ResolveLock(ResolveLockRequest { keys, .. })
        | Request::PessimisticRollback(PessimisticRollbackRequest { keys, .. }) => {
            write(access, keys.iter())?;
            return Ok(if keys.is_empty() { Way::Keyless } else { Way::Direct });
        }
        Request::DeleteRange(delete) => {
            access.authorize(Need::Write(Keys::Range(&delete.start_key, &delete.end_key)))?
        }
        Request::RangeLock(lock) => {
            access.authorize(Need::Writer)?;
            // A range lock only makes conflicts rarer, and may be lost at any time. A transaction also asks for range
            // locks on ranges that it only reads. So it is safe to drop these ranges, and not to refuse the request
            // (J13).
            lock.ranges.retain(|range| may_write(keys_of(range)));
        }
        Request::Command(command) => return authorize_command(access, command),
        Request::Retire(retire) => {
            access.authorize(Need::Writer)?;
            read(access, retire.ranges.iter().map(keys_of))?;
        }
        Request::Renewal(renewal) if renewal.reaper == 0 => write(access, [&renewal.key])?,
        // `Seat` chooses which servers track the expiry of leases, and a `Renewal` that names a reaper chooses which
        // server revokes an expired lease. A user who got such a job would keep the servers from doing it (X20, X21).
        Request::Renewal(_) | Request::Seat(_) => access.authorize(Need::Root)?,
        Request::Gc(_) | Request::Detect(_) | Request::Group(_) | Request::Seal(_) => access.authorize(Need::Root)?,
    }
    Ok(Way::Direct)
}

/// Authorizes the call of a stored procedure. The leader does not check the keys that a procedure finds while it runs.
/// Only two procedures name all their keys beforehand: the commit of a transaction, and the simple form of a lease's
/// keep-alive. So only these run directly (J13). Only the keep-alive may promise to add no data, because its procedure
/// keeps that promise.
fn authorize_command(access: &Access, command: &mut CommandRequest) -> Result<Way, Refusal> {
    if command.is_renewal {
        write(access, &command.keys)?;
    }
    mutate(access, &command.mutations)?;
    read(access, command.keys.iter().map(|key| Keys::One(key)).chain(command.ranges.iter().map(keys_of)))?;
    let is_commit = !command.mutations.is_empty() && !command.is_renewal && !command.has_credit;
    let is_renewal = txn::Procedure::is_plain_renewal(command);
    command.adds_no_data &= is_renewal;
    Ok(if is_commit || is_renewal { Way::Direct } else { Way::Unfit })
}

/// Converts a range of the protocol for the check of rights. Our client sends a single key as the range up to its
/// successor. That must count as one key, because a user may write the records of leases only as single keys. A write
/// of a range could remove the records of other users (J14).
fn keys_of(range: &kvrpcpb::KeyRange) -> Keys<'_> {
    let (start, end) = (&range.start_key[..], &range.end_key[..]);
    if end.strip_suffix(&[0]) == Some(start) { Keys::One(start) } else { Keys::Range(start, end) }
}

fn read<'a>(access: &Access, all: impl IntoIterator<Item = Keys<'a>>) -> Result<(), Refusal> {
    access.authorize(Need::User)?;
    all.into_iter().try_for_each(|keys| access.authorize(Need::Read(keys)))
}

fn write<'a>(access: &Access, keys: impl IntoIterator<Item = &'a Bytes>) -> Result<(), Refusal> {
    access.authorize(Need::Writer)?;
    keys.into_iter().try_for_each(|key| access.authorize(Need::Write(Keys::One(key))))
}

fn mutate(access: &Access, mutations: &[Mutation]) -> Result<(), Refusal> {
    write(access, mutations.iter().map(|mutation| &mutation.key))?;
    for Mutation { key, .. } in mutations.iter().filter(|mutation| mutation.value.len() > MAX_LISTING_BYTES) {
        let record = access.issuer().and_then(|authorizer| authorizer.rules().policy().split_record(key));
        if record.is_some_and(|(_, rest)| rest.starts_with(b"k/")) {
            let refusal = Refusal::Lacks(format!(
                "the user {:?} may not reserve more than 64 KiB in {}: keep large data under another key",
                access.rights().user().unwrap_or_default(),
                Keys::One(key)
            ));
            access.audit_refusal(&refusal);
            return Err(refusal);
        }
    }
    Ok(())
}

/// Converts a refusal into the error for one of TiKV's clients. If an earlier copy of the request may have committed
/// the transaction, the error is "unknown outcome", so that the client does not conclude "not committed" (J12).
pub(super) fn refusal_for_tikv(access: &Access, request: &Request, refusal: Refusal) -> RequestError {
    let may_be_committed = match request {
        // client-go ignores the error field of `CheckSecondaryLocks`, and would take the missing locks for a rollback.
        Request::Commit(_) | Request::CheckSecondaryLocks(_) => true,
        Request::Prewrite(prewrite) => {
            prewrite.context.as_ref().is_some_and(|context| context.is_retry_request)
                && access.issuer().is_some_and(|authorizer| authorizer.age() < LONGEST_REPEAT)
        }
        _ => false,
    };
    if may_be_committed && !matches!(refusal, Refusal::ReadOnly(_) | Refusal::UnknownPolicy) {
        IN_DOUBT
    } else {
        refused(refusal)
    }
}
