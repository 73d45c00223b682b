//! Enforces quotas of disk space at the main port, which serves TiKV's protocol (J21). The coordinator marks a prefix
//! as *full* when it has used up its quota, and the mark has a timestamp. Puts of keys with a full prefix are refused,
//! unless their transaction began before the mark.

use mvcc::{Answer, Request};
use proto::kvrpcpb::{Mutation, Op};
use proto::log::{Command, command, operation};
use proto::txn::CommandResponse;
use rights::Rules;
use types::{RequestError, Timestamp};

/// The time within which the mark "full" reaches all stores: two seconds, as a difference of timestamps.
const SPREAD: Timestamp = Timestamp::from_parts(2000, 0);

/// Refuses a raw write that puts a key below a full prefix.
///
/// # Errors
/// The refusal, which names the prefix and the way out.
pub fn check_raw(rules: &Rules, command: &Command) -> Result<(), RequestError> {
    let put = |key: &[u8]| rules.full_prefixes().check(key).map_err(|reason| RequestError::Invalid { reason });
    match &command.kind {
        Some(command::Kind::Write(batch)) => batch.operations.iter().try_for_each(|operation| match &operation.kind {
            Some(operation::Kind::Put(pair)) => put(&pair.key),
            _ => Ok(()),
        }),
        Some(command::Kind::CompareAndSwap(swap)) if swap.value.is_some() => put(&swap.key),
        Some(command::Kind::Timed(timed)) => timed.write.iter().try_for_each(|command| check_raw(rules, command)),
        _ => Ok(()),
    }
}

/// Returns the outcome for a client's transactional request that a full prefix stops, or `None` if the request may run.
pub fn refusal(rules: &Rules, request: &Request) -> Option<Result<Answer, RequestError>> {
    let check = |key: &[u8], start_ts| {
        // Key leases are like etcd's leases, and each one has a TTL record `r/…`. A keep-alive or a revoke rewrites
        // that record, and must work in a full prefix too. Otherwise leases would expire early, or could not be ended.
        let is_countdown = || rules.policy().split_record(key).is_some_and(|(_, rest)| rest.starts_with(b"r/"));
        match rules.full_prefixes().check_begun(key, start_ts) {
            Err(reason) if !is_countdown() => Some(reason),
            _ => None,
        }
    };
    let check_puts = |mutations: &[Mutation], start_ts| {
        mutations.iter().filter(|it| matches!(it.op(), Op::Put | Op::Insert)).find_map(|put| check(&put.key, start_ts))
    };
    match request {
        // A prewrite with an epoch is not checked. It comes from the replicator, which copies a primary cluster's
        // writes into this standby cluster, and the primary cluster has already checked those writes (M14). Nor is a
        // prewrite checked that adds no data, such as a revoke that returns reserved values. Only root and the stores
        // can make that promise (T8).
        Request::Prewrite(prewrite) if prewrite.epoch == 0 && !prewrite.adds_no_data => {
            // An earlier copy of a retried prewrite may have passed before the mark reached its store, and may have
            // committed the transaction. The retry must not be refused after such a commit. So the check takes its
            // `start_ts` as two seconds (`SPREAD`) older.
            let is_repeat = prewrite.context.as_ref().is_some_and(|context| context.is_retry_request);
            let start_ts = prewrite.start_version.saturating_sub(if is_repeat { SPREAD.get() } else { 0 });
            check_puts(&prewrite.mutations, start_ts).map(|reason| Err(RequestError::Invalid { reason }))
        }
        Request::Command(command) => {
            let mut keys = command.keys.iter().chain(command.ranges.iter().map(|range| &range.start_key));
            let is_procedure = command.mutations.is_empty() && !command.is_renewal;
            let may_put = check_puts(&command.mutations, u64::MAX).is_some()
                || is_procedure && keys.any(|key| check(key, u64::MAX).is_some());
            // A `Command` calls a stored procedure, which runs at the region's leader and need not name its puts
            // beforehand. The empty response makes the client run it as a transaction, whose prewrite names them (J13).
            may_put.then(|| Ok(Answer::Command(CommandResponse::default())))
        }
        _ => None,
    }
}
