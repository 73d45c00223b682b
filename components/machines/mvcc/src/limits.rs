//! The size limits of requests, and the checks that need no data. A request that fails them gets an error that names
//! the limit, and that clients do not retry.
//!
//! A *command* here is a call of a stored procedure: a small built-in transaction that runs at the region's leader. A
//! *group* is a group commit of such calls, in one raft entry.

use bytes::Bytes;
use proto::kvrpcpb::{Mutation, Op, PessimisticLockWakeUpMode};
use proto::txn::CommandRequest;
use types::Timestamp;
use types::limits::MAX_ENTRY_BYTES;

use crate::feed_reads::MAX_PUSHED;
use crate::message::Request;
use crate::range_locks::MAX_LOCKED_RANGES;

/// The most bytes of a key, before its encoding.
pub const MAX_KEY_BYTES: usize = 8 << 10;
/// The most bytes of a value. A raft entry has space for such a value beside the longest key and its lock.
pub const MAX_VALUE_BYTES: usize = MAX_ENTRY_BYTES - (128 << 10);
/// The most keys in a prewrite, a commit or a request for pessimistic locks. These requests latch and read all their
/// keys at once. The limit must be high: client-java sends 32,768 keys, client-rust locks all keys of a region in one
/// request, and TiKV accepts as many as fit into one entry.
pub const MAX_KEYS_PER_WRITE: usize = 256 << 10;
/// The most keys in a request that latches its keys part by part, such as a rollback (T25). client-rust rolls back all
/// keys of a region in one request.
const MAX_KEYS_IN_PARTS: usize = 4 << 20;
/// The most bytes that the copies of the primary key may take in all locks of one request.
const MAX_PRIMARY_COPY_BYTES: usize = 128 << 20;

/// The most bytes of secondary keys in the primary lock of an async commit. client-rust names all keys of its
/// transaction, and cannot fall back to two phases. So the lock may be as large as a value.
const MAX_SECONDARY_BYTES: usize = MAX_VALUE_BYTES;

/// The most commands in a group. Each needs a commit timestamp, and one TSO request gets at most this many.
pub const MAX_GROUP_COMMANDS: usize = 1024;
/// The most keys that a command may name, write, or find in one range.
pub(crate) const MAX_COMMAND_ROWS: usize = 1024;
/// The most bytes of an encoded command.
const MAX_COMMAND_BYTES: usize = 2 << 20;

/// Returns the encoded size of a command.
pub fn command_bytes(command: &CommandRequest) -> usize {
    prost::Message::encoded_len(command)
}

/// Returns whether a command is valid and small enough for a group. If it is not, its caller must do the same work in
/// an ordinary transaction.
pub fn fits_group(command: &CommandRequest) -> bool {
    Timestamp(command.start_ts).is_finite()
        && command_bytes(command) <= MAX_COMMAND_BYTES
        && check_mutations(&command.mutations, |op| matches!(op, Op::Put | Op::Del | Op::Insert)).is_ok()
        && command.keys.len() + command.ranges.len() <= MAX_COMMAND_ROWS
        && command.keys.iter().chain([&command.lease_prefix]).all(|key| key.len() <= MAX_KEY_BYTES)
}

/// Checks what can be checked without the data. The error is a text for the client.
pub(crate) fn check(request: &Request) -> Result<(), String> {
    match request {
        Request::Get(get) => check_key(&get.key),
        Request::BatchGet(get) => get.keys.iter().try_for_each(|key| check_key(key)),
        Request::Prewrite(prewrite) => {
            check_start(prewrite.start_version, !prewrite.txn_file_chunks.is_empty())?;
            prewrite.secondaries.iter().chain([&prewrite.primary_lock]).try_for_each(|key| check_key(key))?;
            let is_served = |op| {
                matches!(op, Op::Put | Op::Del | Op::Lock | Op::Insert)
                    || op == Op::CheckNotExists && prewrite.for_update_ts == 0
            };
            check_mutations(&prewrite.mutations, is_served)?;
            check_locks(&prewrite.mutations, &prewrite.primary_lock)?;
            if prewrite.use_async_commit {
                let bytes = prewrite.secondaries.iter().map(|key| key.len() + 4).sum();
                check_size("bytes of secondary keys", bytes, MAX_SECONDARY_BYTES, "commit in two phases")?;
            }
            check_finite(prewrite.for_update_ts.max(prewrite.min_commit_ts))
        }
        Request::PessimisticLock(lock) => {
            check_start(lock.start_version, false)?;
            check_key(&lock.primary_lock)?;
            check_locks(&lock.mutations, &lock.primary_lock)?;
            require(lock.return_values || !lock.lock_only_if_exists, "lock_only_if_exists needs return_values")?;
            let is_forced = lock.wake_up_mode() == PessimisticLockWakeUpMode::WakeUpModeForceLock;
            require(!is_forced || lock.mutations.len() == 1, "a request in the mode ForceLock must have one key")?;
            check_mutations(&lock.mutations, |op| !matches!(op, Op::SharedLock | Op::SharedPessimisticLock))?;
            check_finite(lock.for_update_ts.max(lock.min_commit_ts))
        }
        Request::Commit(commit) => {
            check_start(commit.start_version, commit.is_txn_file)?;
            check_commit(commit.start_version, commit.commit_version)?;
            check_keys(commit.keys.iter(), MAX_KEYS_PER_WRITE)
        }
        Request::ResolveLock(resolve) => {
            require(!resolve.is_txn_file, NO_FILES)?;
            let statuses = resolve
                .txn_infos
                .iter()
                .map(|info| (info.txn, info.status))
                .chain([(resolve.start_version, resolve.commit_version)]);
            statuses
                .filter(|(_, commit_ts)| *commit_ts != 0)
                .try_for_each(|(start_ts, commit_ts)| check_commit(start_ts, commit_ts))?;
            check_keys(resolve.keys.iter(), MAX_KEYS_IN_PARTS)
        }
        Request::BatchRollback(rollback) => {
            check_start(rollback.start_version, rollback.is_txn_file)?;
            check_keys(rollback.keys.iter(), MAX_KEYS_IN_PARTS)
        }
        Request::CheckSecondaryLocks(check) => {
            check_start(check.start_version, false)?;
            check_keys(check.keys.iter(), MAX_KEYS_IN_PARTS)
        }
        Request::PessimisticRollback(rollback) => check_keys(rollback.keys.iter(), MAX_KEYS_IN_PARTS),
        Request::Cleanup(cleanup) => check_start(cleanup.start_version, false).and_then(|()| check_key(&cleanup.key)),
        Request::HeartBeat(beat) => {
            check_start(beat.start_version, beat.is_txn_file).and_then(|()| check_key(&beat.primary_lock))
        }
        Request::CheckTxnStatus(check) => {
            check_start(check.lock_ts, check.is_txn_file).and_then(|()| check_key(&check.primary_key))
        }
        Request::DeleteRange(delete) => {
            // A bound may be the successor of the longest key, which has one zero byte more.
            [&delete.start_key, &delete.end_key]
                .into_iter()
                .try_for_each(|bound| check_key(bound.strip_suffix(&[0]).unwrap_or(bound)))
        }
        Request::News(_) | Request::Poll(_) | Request::Command(_) | Request::Renewal(_) | Request::Seat(_) => Ok(()),
        Request::Group(group) => {
            check_size("commands in a group", group.commands.len(), MAX_GROUP_COMMANDS, "send fewer")
        }
        Request::Retire(retire) => check_finite(retire.start_ts),
        Request::Seal(seal) => {
            check_size("leases in a seal", seal.leases.len(), MAX_COMMAND_ROWS, "name fewer")?;
            check_finite(seal.start_ts).and_then(|()| check_keys(seal.keys.iter(), MAX_COMMAND_ROWS))
        }
        Request::RangeLock(lock) => {
            check_size("ranges of a range lock", lock.ranges.len(), MAX_LOCKED_RANGES, "join neighbours")?;
            let bounds =
                lock.ranges.iter().flat_map(|it| [(false, &it.start_key), (it.end_key.is_empty(), &it.end_key)]);
            require(lock.owner != 0 && bounds.is_sorted(), "a range lock needs an owner, and sorted ranges")
        }
        Request::Detect(detect) => detect.edge.iter().try_for_each(|edge| check_key(&edge.key)),
        Request::Changes(changes) => {
            require(Timestamp(changes.at_ts).is_finite(), "a watch needs timestamps from the oracle")?;
            check_keys(changes.versions.iter().map(|version| &version.key), MAX_KEYS_PER_WRITE)?;
            let is_sorted = changes.versions.is_sorted_by_key(|version| (&version.key, version.commit_ts));
            require(is_sorted, "the named versions must be sorted by key and commit timestamp")?;
            check_size("pushed transactions in one request", changes.pushed.len(), MAX_PUSHED, "name fewer")
        }
        Request::Scan(_) | Request::ScanLock(_) | Request::Validate(_) | Request::Gc(_) | Request::Waits(_) => Ok(()),
    }
}

const NO_FILES: &str = "transactions in files are not served: turn them off in the client";

fn require(holds: bool, text: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(text.to_owned()) }
}

fn check_finite(timestamp: u64) -> Result<(), String> {
    require(Timestamp(timestamp).is_finite(), "a transaction that writes needs timestamps from the oracle")
}

fn check_start(start_ts: u64, is_file: bool) -> Result<(), String> {
    require(!is_file, NO_FILES).and_then(|()| check_finite(start_ts))
}

fn check_commit(start_ts: u64, commit_ts: u64) -> Result<(), String> {
    check_order(start_ts, commit_ts).and_then(|()| check_finite(commit_ts))
}

/// Checks that a commit timestamp lies above its start timestamp.
pub(crate) fn check_order(start_ts: u64, commit_ts: u64) -> Result<(), String> {
    if commit_ts <= start_ts {
        return Err(format!("the commit timestamp {commit_ts} is not above the start timestamp {start_ts}"));
    }
    Ok(())
}

fn check_size(what: &str, size: usize, limit: usize, remedy: &str) -> Result<(), String> {
    if size > limit { Err(format!("{what}: {size} is above the limit of {limit}; {remedy}")) } else { Ok(()) }
}

fn check_key(key: &[u8]) -> Result<(), String> {
    check_size("bytes of a key", key.len(), MAX_KEY_BYTES, "use shorter keys")
}

fn check_keys<'a>(mut keys: impl ExactSizeIterator<Item = &'a Bytes>, most: usize) -> Result<(), String> {
    check_size("keys in one request", keys.len(), most, "send the keys in smaller batches")?;
    keys.try_for_each(|key| check_key(key))
}

/// Checks the space that the primary key will take, because each new lock has a copy of it.
fn check_locks(mutations: &[Mutation], primary: &[u8]) -> Result<(), String> {
    check_size(
        "bytes of locks in one request",
        mutations.len() * primary.len(),
        MAX_PRIMARY_COPY_BYTES,
        "use a shorter primary key",
    )
}

fn check_mutations(mutations: &[Mutation], is_served: impl Fn(Op) -> bool) -> Result<(), String> {
    check_keys(mutations.iter().map(|mutation| &mutation.key), MAX_KEYS_PER_WRITE)?;
    mutations.iter().try_for_each(|mutation| match Op::try_from(mutation.op) {
        Ok(op) if is_served(op) => {
            check_size("bytes of a value", mutation.value.len(), MAX_VALUE_BYTES, "divide the value among several keys")
        }
        Ok(op) => Err(format!("the operation {} is not served in this request", op.as_str_name())),
        Err(_) => Err(format!("the operation {} is unknown", mutation.op)),
    })
}
