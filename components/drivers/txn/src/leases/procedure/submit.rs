//! Sends a *command*, a call of a stored procedure, to the region leader, with retries (N4).
//!
//! Each try has a new start timestamp, which only names the try. A leader refuses a try whose start timestamp is at or
//! below its *fence*. When an answer is lost, the caller sends `Retire`. That request raises the fence, so that the
//! lost try cannot run later, and reports whether it has run (N5).

use bytes::Bytes;
use proto::txn::command_response::Outcome;
use proto::txn::{CommandRequest, Tickets};
use types::{RequestError, Timestamp, planted};

use super::{Done, Footprint, Procedure, RENEW, RENEW_WITH_TTL_SLACK};
use crate::cluster::pause_after;
use crate::command::Tried;
use crate::error::Error;
use crate::leases::Leases;
use crate::range_lock::{Mode, RangeLock};
use crate::ranges::{message, only};
use crate::resolver::LockResolver;
use crate::transaction::{Transaction, TxnOptions};

/// After this number of obstacles, such as locks of other transactions, the caller runs a transaction instead. Each try
/// has a new timestamp, and could meet new locks for ever.
const MAX_OBSTACLES: usize = 4;
/// The error when the timeout ends while the leader still refuses the start timestamps. Each new leader sets a new
/// fence.
const FENCED: RequestError = RequestError::ServerIsBusy { reason: "the region's leader changes again and again" };

/// How a command has ended. Only `Done` has had an effect.
pub enum Submitted {
    Done(Done),
    /// The command cannot run at the leader, so the caller must run a transaction.
    Unfit,
    /// The leader has refused the command's *tickets*. A put with a lease writes its key into the lease's list of keys
    /// beforehand, and that entry is a ticket. A revoke may have removed the tickets, so the caller must write new ones
    /// (X17).
    Sealed,
}

impl Leases {
    /// Has the region leader run a procedure. `None` means that nothing has happened, and that the caller must run a
    /// transaction: for example, the keys lie in several regions.
    ///
    /// # Errors
    /// The errors of a commit.
    pub async fn submit(
        &self,
        procedure: Procedure,
        argument: Bytes,
        footprint: &Footprint,
    ) -> Result<Option<Done>, Error> {
        let submitted = self.submit_with(procedure, argument, footprint, None).await?;
        Ok(if let Submitted::Done(done) = submitted { Some(done) } else { None })
    }

    /// Like `submit`, with the tickets of a leased put. Each try has a new start timestamp, and the same tickets.
    pub(in crate::leases) async fn submit_with(
        &self,
        procedure: Procedure,
        argument: Bytes,
        footprint: &Footprint,
        tickets: Option<Tickets>,
    ) -> Result<Submitted, Error> {
        let mut command = CommandRequest {
            procedure: procedure.number,
            argument,
            lease_prefix: self.records().prefix().clone(),
            keys: footprint.keys.clone(),
            ranges: footprint.ranges.iter().cloned().map(message).collect(),
            adds_no_data: procedure.adds_no_data,
            is_renewal: [RENEW.number, RENEW_WITH_TTL_SLACK.number].contains(&procedure.number),
            has_credit: procedure.number == RENEW_WITH_TTL_SLACK.number,
            tickets,
            ..Default::default()
        };
        let cluster = self.client().cluster();
        let mut retry = cluster.retry();
        // Check for keys in several regions before taking a start timestamp, which may cost a round trip.
        if cluster.is_divided(&command).await? {
            return Ok(Submitted::Unfit);
        }
        let mut resolver = LockResolver::new(cluster, Timestamp::ZERO);
        let mut fence = Timestamp::ZERO;
        let mut obstacles = 0;
        let mut last_holder = 0;
        let mut turn = None;
        let mut is_slow = false;
        while obstacles < MAX_OBSTACLES {
            command.start_ts = cluster.oracle().name(fence, cluster.host().now() + retry.left()).await?.0;
            let end = if is_slow { cluster.host().now() + retry.left() } else { cluster.end_of_try(&retry) };
            match cluster.try_command(&command, end, &retry).await? {
                Tried::Unfit => break,
                Tried::Failed(error) => {
                    // The try has timed out, but a leader has answered the `Retire`, so it is alive and may only be
                    // slow. Give the next try all the remaining time: on a slow disk, each short try would fail again.
                    is_slow |= matches!(error, RequestError::Undetermined { .. });
                    pause_after(error, &mut retry).await?;
                }
                Tried::Found(at) => return self.replay(procedure, command.argument, at).await.map(Submitted::Done),
                Tried::Answered(Outcome::Done(done)) => {
                    let at = Timestamp(done.commit_ts);
                    return Ok(Submitted::Done(Done { at, answer: done.answer, has_written: done.has_written }));
                }
                Tried::Answered(Outcome::Fence(above)) => {
                    fence = Timestamp(above);
                    retry.pause_or(FENCED).await?;
                }
                Tried::Answered(Outcome::Sealed(above)) => match &mut command.tickets {
                    // `planted!` switches on a deliberate bug for tests, and is false in production.
                    Some(tickets) if planted!("repeat-renews-ticket") => tickets.commit_ts = above + 1,
                    _ => return Ok(Submitted::Sealed),
                },
                Tried::Answered(Outcome::Again(_)) => obstacles += 1,
                Tried::Answered(Outcome::Locked(lock)) => {
                    obstacles += usize::from(lock.lock_version != last_holder);
                    last_holder = lock.lock_version;
                    Box::pin(resolver.resolve(vec![lock])).await?;
                }
                Tried::Answered(Outcome::RangeLocked(key)) => {
                    obstacles += 1;
                    // A transaction holds a range lock on `key`, to keep other writers out. Wait behind it by taking a
                    // shared range lock (`turn`). Release the range lock of an earlier try first. The new one may have
                    // to wait for a transaction that waits for the old one, which would be a deadlock.
                    drop(turn.take());
                    let ranges = [footprint.to_ranges(), vec![only(&key)]].concat();
                    turn = Some(RangeLock::take(cluster, ranges, Mode::Shared).await?);
                    retry = cluster.retry();
                    resolver.renew();
                }
            }
        }
        Ok(Submitted::Unfit)
    }

    /// Computes the lost answer of a command that has committed at `at` (N5). No other write of the command's keys has
    /// that timestamp. So the procedure gives the same answer on the snapshot just below `at`. Its writes are
    /// discarded.
    async fn replay(&self, procedure: Procedure, argument: Bytes, at: Timestamp) -> Result<Done, Error> {
        let txn = Transaction::new(self.client().cluster().clone(), TxnOptions::default(), Some(Timestamp(at.0 - 1)));
        let answer = (procedure.run)(self, &txn, argument).await.map_err(Error::undetermined)?;
        Ok(Done { at, answer, has_written: true })
    }
}
