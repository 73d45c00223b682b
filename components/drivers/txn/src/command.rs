//! Sends one *command*: the call of a stored procedure, which a region's leader runs as a whole transaction.
//!
//! A command must not be repeated blindly: a compare-and-swap could succeed, and its repeat would report a failure. So
//! after a lost answer the client *retires* the command by a further request. The leader then makes sure that the
//! command can no longer run, and reports whether it has written (N5).

use std::sync::atomic::Ordering;
use std::time::Duration;

use layer::{Retry, Target, WireError};
use mvcc::{fits_group, key};
use proto::txn::command_response::{Done, Outcome};
use proto::txn::{CommandRequest, RetireRequest};
use types::{Instant, RegionDescriptor, RequestError, Timestamp, planted};

use crate::cluster::{ClusterSession, Direction, response};
use crate::error::Error;
use crate::ranges::{from_messages, joined, message, only, span, within};

/// After a store of an earlier release has refused a command as unknown, the client sends no commands for this long.
pub const OLD_STORE_PAUSE: Duration = Duration::from_secs(10);

/// How a try has ended.
pub enum Tried {
    Answered(Outcome),
    /// The command was not run, and cannot be: it is too large, spans regions, or the store is too old. The caller must
    /// run a normal transaction instead.
    Unfit,
    /// The answer was lost, but the command has written its keys at this timestamp.
    Found(Timestamp),
    /// The try has had no effect, and never will.
    Failed(RequestError),
}

impl ClusterSession {
    /// Returns whether a store has recently refused a command or a range lock, because its release does not know them.
    pub fn has_met_old_store(&self) -> bool {
        self.host().now().0 < self.old_store_until.load(Ordering::Relaxed)
    }

    pub fn note_old_store(&self) {
        self.old_store_until.store((self.host().now() + OLD_STORE_PAUSE).0, Ordering::Relaxed);
    }

    /// Returns whether the keys of a command lie in several regions, according to the region cache.
    pub async fn is_divided(&self, command: &CommandRequest) -> Result<bool, Error> {
        if command.keys.len() < 2 && command.ranges.is_empty() {
            return Ok(false);
        }
        let Some(rows) = key::span(command) else { return Ok(false) };
        Ok(!self.host().locate(&Target::at(rows.start.clone(), self.deadline())).await?.range.encloses(&rows))
    }

    /// Sends a command once, and waits for its answer until `end`. If the answer is lost, uses the time left in `retry`
    /// to find out the outcome. The only error is `Undetermined`.
    pub async fn try_command(&self, command: &CommandRequest, end: Instant, retry: &Retry<'_>) -> Result<Tried, Error> {
        let Some(rows) = key::span(command) else { return Ok(Tried::Unfit) };
        if !fits_group(command) || self.has_met_old_store() {
            return Ok(Tried::Unfit);
        }
        let build = |region: &RegionDescriptor| region.range.encloses(&rows).then(|| command.clone().into());
        let tried = match self.host().call(Target::at(rows.start.clone(), end), &build).await {
            Ok((_, None)) => Tried::Unfit,
            Ok((_, answer)) => response::<CommandRequest>(answer)
                .map_err(Error::undetermined)?
                .outcome
                .map_or(Tried::Unfit, Tried::Answered),
            Err(error) if WireError::is_unknown_request(&error) => {
                self.note_old_store();
                Tried::Unfit
            }
            // `planted!` switches on a deliberate bug for mutation tests. It is always false in production.
            Err(error @ RequestError::Undetermined { .. }) if !planted!("lost-command-repeated") => {
                let found =
                    Box::pin(self.with_timeout(retry.left()).retire(command)).await.map_err(Error::undetermined)?;
                found.map_or(Tried::Failed(error), Tried::Found)
            }
            Err(error) => Tried::Failed(error),
        };
        if let Tried::Answered(Outcome::Done(Done { commit_ts, .. })) | Tried::Found(Timestamp(commit_ts)) = tried {
            self.newest.fetch_max(commit_ts, Ordering::Relaxed);
        }
        Ok(tried)
    }

    /// Makes sure that a command can no longer run, and returns its commit timestamp if it has written. The command's
    /// region may have split since, so this asks each region that has some of its keys.
    async fn retire(self, command: &CommandRequest) -> Result<Option<Timestamp>, Error> {
        let ranges = joined(command.keys.iter().map(only).chain(from_messages(&command.ranges)).collect());
        let start_ts = command.start_ts;
        let request = |part| RetireRequest { start_ts, ranges: within(&ranges, &part).map(message).collect() };
        let mut rest = Some(span(&ranges));
        while let Some(range) = rest {
            let (response, beyond) = self.call_range(&range, Direction::Forward, &request).await?;
            if response.commit_ts != 0 {
                return Ok(Some(Timestamp(response.commit_ts)));
            }
            rest = beyond;
        }
        Ok(None)
    }
}
