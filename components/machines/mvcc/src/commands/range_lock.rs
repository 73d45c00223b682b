//! Serves the request for an advisory range lock, by which a transaction keeps other writers out of its ranges (A1,
//! A3).
//!
//! The request waits behind the earlier range locks that it overlaps, until its own range lock *stands* (is granted).
//! It then waits for the writes in progress, and lists the per-key (Percolator) locks in its ranges, so that its client
//! can resolve them.

use std::time::Duration;

use layer::Step;
use proto::txn::range_lock_request::Action;
use proto::txn::{RangeLockRequest, RangeLockResponse};

use super::locks::list;
use super::progress::CommandProgress;
use crate::context::{Context, Evaluated};
use crate::key;

/// The longest time that a request waits in the store. The client then repeats it.
const WAIT: Duration = Duration::from_millis(250);
/// The most per-key locks in an answer.
const MAX_LISTED: usize = 1024;

/// How far a request has come.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Stage {
    #[default]
    Arrived,
    HasWaited,
    /// The range lock stands, and the request waits for the writers that began before that.
    ///
    /// A `ScanLock` uses this stage too, when it comes from the new owner of a standby cluster, such as a new
    /// replicator. The store has then learned that owner's epoch, and so refuses earlier owners. The request waits for
    /// the writers that had passed that check already (M9).
    Stands,
}

pub(super) fn range_lock(
    context: Context<'_>,
    request: &RangeLockRequest,
    progress: &mut CommandProgress,
) -> Evaluated<RangeLockResponse> {
    let range_locks = &context.memory.range_locks;
    let now = context.turn.now();
    let mut ahead = 0;
    match request.action() {
        Action::Renew => range_locks.renew(request.owner, now),
        Action::Lift => range_locks.lift(request.owner, now),
        Action::Take if progress.stage == Stage::Stands => {
            while progress.locks.len() < MAX_LISTED
                && let Some(range) = request.ranges.get(progress.done)
            {
                let rest = progress.rest.get_or_insert_with(|| key::encode_range(&range.start_key, &range.end_key));
                let has_ended = list(context, rest, u64::MAX, MAX_LISTED, &mut progress.locks)?;
                if !has_ended {
                    return Ok(Step::More);
                }
                progress.rest = None;
                progress.done += 1;
            }
        }
        Action::Take => {
            ahead = range_locks.take(request, now, context.turn.waker()) as u32;
            // A shared range lock keeps no new writers out, so a wait for the present writers is of no use.
            if ahead == 0 && !request.is_shared {
                progress.stage = Stage::Stands;
                return Ok(Step::Again);
            } else if ahead > 0 && progress.stage == Stage::Arrived {
                progress.stage = Stage::HasWaited;
                return Ok(Step::Wait(now + WAIT));
            }
        }
    }
    Ok(Step::Answer(RangeLockResponse { ahead, locks: std::mem::take(&mut progress.locks) }))
}
