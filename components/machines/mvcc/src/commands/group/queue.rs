//! Queues a call of a stored procedure for group commit (N2), and answers the requests of reapers.
//!
//! A *reaper* is the task of a store that revokes expired etcd-style leases. A keep-alive is a call of a stored
//! procedure, and may wait long for a slow disk. So the store notes it on arrival, and a reaper asks for such
//! keep-alives before it revokes a lease (X12, X13). The *epoch* here rises whenever the cluster changes between
//! primary and standby.

use std::time::Duration;

use layer::Call;
use proto::txn::command_response::Outcome;
use proto::txn::{CommandResponse, RenewalRequest, RenewalResponse, SeatRequest, SeatResponse};
use types::{Instant, RequestError, Responder, planted};

use crate::context::Context;
use crate::message::{Answer, Request};
use crate::renewals;
use crate::state::Mvcc;
use crate::tasks::{LayerTask, QueuedCommand};

pub(in crate::commands) fn enqueue(
    mvcc: &Mvcc,
    call: Call<Request>,
    now: Instant,
    mut responder: Responder<Result<Answer, RequestError>>,
) {
    let Request::Command(command) = call.request else { unreachable!("only commands are queued") };
    if command.is_renewal
        && let Some(record) = command.keys.first().map(|record| renewals::name(record))
    {
        mvcc.renewals().note(record.clone(), now);
        let mvcc = mvcc.clone();
        let caller = responder;
        responder = Responder::new(move |result| {
            if ends_note(&result) {
                mvcc.renewals().forget(record, now);
            }
            caller.respond(result);
        });
    }
    let timeout = call.deadline.map(|deadline| deadline.since(now));
    mvcc.queue(LayerTask::Command(Box::new(QueuedCommand { header: call.header, timeout, command, responder })));
}

/// Returns whether the note of a keep-alive can be dropped after this result: the keep-alive is written, its lease has
/// ended, or another store leads the region. The note stays if a full disk refuses the keep-alive or lets it wait,
/// because a revoke may get the next free bytes.
fn ends_note(result: &Result<Answer, RequestError>) -> bool {
    // `planted!` switches on a deliberate bug for mutation tests, and is always false in production.
    if planted!("revoke-passes-waiting-renewal") {
        return true;
    }
    matches!(
        result,
        Ok(Answer::Command(CommandResponse { outcome: None | Some(Outcome::Done(_)) }))
            | Err(RequestError::NotLeader { leader: Some(_), .. } | RequestError::RegionNotFound { .. })
    )
}

/// Returns the epoch in which a reaper must have counted a lease's TTL down before it may revoke the lease. In a
/// standby the result is `u64::MAX`, which no reaper has.
fn epoch_of_reapers(context: Context<'_>) -> u64 {
    match context.mvcc.role() {
        _ if planted!("reapers-count-in-standby") => 0,
        role if role.is_standby() => u64::MAX,
        role => role.epoch(),
    }
}

/// Tells a reaper whether it has a *slot*. To save work, only the three reapers with a slot track the expiry of leases
/// (X20). A standby gives no slot.
pub(in crate::commands) fn assign_slot(context: Context<'_>, request: &SeatRequest) -> SeatResponse {
    match epoch_of_reapers(context) {
        u64::MAX => SeatResponse::default(),
        epoch => SeatResponse { epoch, ..context.memory.reapers.assign_slot(request, context.turn.now()) },
    }
}

/// Tells a reaper how long a lease still lives by the keep-alives in this leader's memory. If no time is left, one
/// reaper at a time is chosen to revoke the lease (X21).
pub(in crate::commands) fn last_renewal(context: Context<'_>, request: &RenewalRequest) -> RenewalResponse {
    let now = context.turn.now();
    let ttl = Duration::from_millis(request.ttl_ms);
    let ttl_slacks = &context.memory.ttl_slacks;
    let arrived = context.mvcc.renewals().left(renewals::name(&request.key), ttl, now);
    // A reaper of an older epoch must wait a whole TTL: the owner may have renewed the lease in another cluster that
    // was the primary meanwhile (M10).
    let is_outdated = request.reaper != 0 && request.epoch < epoch_of_reapers(context);
    let left = if is_outdated { ttl } else { arrived.max(ttl_slacks.left(&request.key, ttl, now)) };
    let wants_turn = left.is_zero() && request.reaper != 0;
    let taken =
        if wants_turn { Some(context.memory.reapers.take_turn(&request.key, request.reaper, now)) } else { None };
    let millis = |time: Duration| time.as_nanos().div_ceil(1_000_000) as u64;
    RenewalResponse {
        left_ms: millis(left),
        known_ms: ttl_slacks.known(now).as_millis() as u64,
        taken_ms: taken.map_or(0, millis),
    }
}
