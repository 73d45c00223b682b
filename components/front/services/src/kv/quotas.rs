//! Which requests of the main port a full prefix refuses (J21).

use mvcc::{Answer, Request};
use proto::kvrpcpb::{Mutation, Op};
use proto::log::{Command, command, operation};
use proto::txn::CommandResponse;
use rights::Rules;
use types::{RequestError, Timestamp};

/// A mark reaches the stores within two seconds.
const SPREAD: Timestamp = Timestamp::from_parts(2000, 0);

/// Judges a raw write.
pub(super) fn judge_raw(rules: &Rules, command: &Command) -> Result<(), RequestError> {
    let put = |key: &[u8]| rules.full_prefixes().judge(key).map_err(|reason| RequestError::Invalid { reason });
    match &command.kind {
        Some(command::Kind::Write(batch)) => batch.operations.iter().try_for_each(|operation| match &operation.kind {
            Some(operation::Kind::Put(pair)) => put(&pair.key),
            _ => Ok(()),
        }),
        Some(command::Kind::CompareAndSwap(swap)) if swap.value.is_some() => put(&swap.key),
        Some(command::Kind::Timed(timed)) => timed.write.iter().try_for_each(|command| judge_raw(rules, command)),
        _ => Ok(()),
    }
}

/// The outcome of a client's request that is not served; `None` for one that passes.
pub(super) fn refusal(rules: &Rules, request: &Request) -> Option<Result<Answer, RequestError>> {
    let judge = |key: &[u8], start_ts| {
        // A renewal or a revoke rewrites the countdown of its lease.
        let is_countdown = || rules.policy().split_record(key).is_some_and(|(_, rest)| rest.starts_with(b"r/"));
        match rules.full_prefixes().judge_begun(key, start_ts) {
            Err(reason) if !is_countdown() => Some(reason),
            _ => None,
        }
    };
    let judge_puts = |mutations: &[Mutation], start_ts| {
        mutations.iter().filter(|it| matches!(it.op(), Op::Put | Op::Insert)).find_map(|put| judge(&put.key, start_ts))
    };
    match request {
        // The primary has judged the writes of a replicator (M14).
        Request::Prewrite(prewrite) if prewrite.epoch == 0 => {
            // An earlier copy may have passed while the mark was on its way, and may have committed its transaction.
            let is_repeat = prewrite.context.as_ref().is_some_and(|context| context.is_retry_request);
            let start_ts = prewrite.start_version.saturating_sub(if is_repeat { SPREAD.get() } else { 0 });
            judge_puts(&prewrite.mutations, start_ts).map(|reason| Err(RequestError::Invalid { reason }))
        }
        Request::Command(command) => {
            let mut keys = command.keys.iter().chain(command.ranges.iter().map(|range| &range.start_key));
            let is_procedure = command.mutations.is_empty() && !command.is_renewal;
            let may_put = judge_puts(&command.mutations, u64::MAX).is_some()
                || is_procedure && keys.any(|key| judge(key, u64::MAX).is_some());
            // The client then runs the command as a transaction, whose prewrite names its puts (J13).
            may_put.then(|| Ok(Answer::Command(CommandResponse::default())))
        }
        _ => None,
    }
}
