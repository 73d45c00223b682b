//! Holds. A *hold* is a service GC safe point (a *barrier*) whose name the user chooses. It keeps the old versions that
//! a stopped watch needs to resume (W14).

use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use layer::BoxFuture;
use mvcc::history;
use proto::kvrpcpb::ScanRequest;
use types::{Instant, KeyRange, Timestamp, successor};

use super::cursor::Cursor;
use crate::client::Client;
use crate::cluster::ClusterSession;
use crate::error::{Error, WatchError};

/// The prefix that turns the name of a hold into the name of its barrier (service GC safe point).
pub const HOLD_PREFIX: &str = "raftyard-hold-";
const MAX_NAME_BYTES: usize = 64;
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The shortest TTL of a hold. The coordinator counts the TTL of a barrier in whole seconds.
const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = DAY.saturating_mul(30);
/// A watch renews its hold after a quarter of the hold's TTL, or after this time if that is shorter.
const MAX_RENEWAL_PERIOD: Duration = Duration::from_secs(60);

/// Keeps the versions that a watch needs to resume from a timestamp, so that a cursor stays valid for longer than the
/// life time of old versions (`gc.life-time`).
///
/// A hold stops the garbage collection of these versions in the *whole* cluster. So the disks fill while a hold does
/// not move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The name: 1 to 64 ASCII letters, digits, and signs of `._-/`. Each consumer needs a name of its own.
    pub name: String,
    /// The time from the last setting of the hold until it expires: from a second to 30 days.
    pub ttl: Duration,
}

impl Hold {
    /// Returns a hold with a TTL of one day.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ttl: DAY }
    }

    /// Returns the same hold with another TTL.
    #[must_use]
    pub fn lasting(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }
}

fn barrier_name(name: &str) -> Result<Bytes, WatchError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte);
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
        let reason = format!("give a hold a name of 1 to {MAX_NAME_BYTES} ASCII letters, digits, and signs of ._-/");
        return Err(WatchError::invalid(reason));
    }
    Ok(format!("{HOLD_PREFIX}{name}").into())
}

/// Fails with `HistoryGone` if GC may have removed versions that a watch of `range` needs to start at `at`.
pub(super) async fn check_history(cluster: &ClusterSession, range: &KeyRange, at: Timestamp) -> Result<(), WatchError> {
    let oldest = history::oldest(cluster.safe_points().await?, history::encloses(&range.start, &range.end));
    if at < oldest { Err(WatchError::HistoryGone { oldest }) } else { Ok(()) }
}

/// Sends an empty read at the cursor's timestamp. Each store sets a barrier of its own, which it keeps below the
/// timestamps of its recent reads (T19). So this read protects the cursor's versions from GC. A failure is ignored: if
/// the versions are gone, the watch's next request says so.
pub(super) fn keep_history(cluster: &ClusterSession, cursor: &Cursor) -> BoxFuture<'static, ()> {
    let cluster = cluster.in_foreground();
    let key = cursor.range.start.clone();
    let version = cursor.timestamp().get();
    let scan =
        ScanRequest { start_key: key.clone(), end_key: successor(&key), version, limit: 0, ..Default::default() };
    Box::pin(async move { drop(cluster.call(&key, scan).await) })
}

impl Client {
    /// Keeps the old versions that a cursor needs for another `gc.life-time`. Repeated calls keep them for at most a
    /// day (W14). This is for a consumer that still works on changes which its watch delivered long ago.
    pub fn keep_history(&self, cursor: &Cursor) -> BoxFuture<'static, ()> {
        keep_history(self.cluster(), cursor)
    }

    /// Sets a hold at `at`, or moves it there. A cursor with this [timestamp](super::Cursor::timestamp) or a later one
    /// can then resume until the hold ends.
    ///
    /// # Errors
    /// `HistoryGone` if the safe point has already passed `at`; `Invalid` for a bad name or TTL; `Failed` when the
    /// coordinator does not answer.
    pub async fn set_hold(&self, hold: &Hold, at: Timestamp) -> Result<(), WatchError> {
        self.renew_hold(hold, at, Timestamp::ZERO).await.map(drop)
    }

    /// Like [`set_hold`](Self::set_hold), for an owner that must stop when somebody removes its hold. Returns a
    /// timestamp before which the hold does not expire.
    ///
    /// `lasts_until` is the result of the last call, or zero in the first one. A hold that is gone before that
    /// timestamp was removed. The coordinator keeps the holds of log backups and standbys after they have expired
    /// (K17), so their owners pass `Timestamp::MAX`.
    ///
    /// # Errors
    /// `HoldRemoved`, and the errors of `set_hold`.
    #[doc(hidden)]
    pub async fn renew_hold(
        &self,
        hold: &Hold,
        at: Timestamp,
        lasts_until: Timestamp,
    ) -> Result<Timestamp, WatchError> {
        let name = barrier_name(&hold.name)?;
        if !(MIN_TTL..=MAX_TTL).contains(&hold.ttl) {
            return Err(WatchError::invalid(format!("a hold cannot last {:?}: give from 1 s to 30 days", hold.ttl)));
        }
        let cluster = self.cluster();
        // Check before the barrier is set, so that a call with a too old timestamp does not move a hold that is in use.
        check_history(cluster, &KeyRange::all(), at).await?;
        let outlasts_expiry = lasts_until == Timestamp::MAX;
        let lasts_until = move_barrier(cluster, hold, at, lasts_until).await?;
        // Check again, because the safe point may have passed `at` just before the barrier was set. Such a barrier
        // protects nothing and only blocks GC, so it is removed. A hold that the coordinator keeps after its expiry
        // only expires, or its owner would take this for an operator's removal.
        let checked = check_history(cluster, &KeyRange::all(), at).await;
        if matches!(checked, Err(WatchError::HistoryGone { .. })) {
            let ttl = if outlasts_expiry { MIN_TTL } else { Duration::ZERO };
            drop(cluster.oracle().barrier(&name, at, ttl).await);
        }
        checked.map(|()| lasts_until)
    }

    /// Returns whether the coordinator has a hold, and does not renew it. The hold of a log backup or of a standby
    /// counts after it has expired too. Returns `None` if the coordinator cannot tell.
    ///
    /// # Errors
    /// `Invalid` for a bad name; `Failed` when the coordinator does not answer.
    #[doc(hidden)]
    pub async fn has_hold(&self, name: &str) -> Result<Option<bool>, WatchError> {
        let name = barrier_name(name)?;
        Ok(self.cluster().oracle().renew_barrier(&name, Timestamp::ZERO, Duration::ZERO).await.map_err(Error::from)?)
    }

    /// Returns the same client for the owner of a hold, whose reads then keep no old versions. Usually each store keeps
    /// the versions that its recent readers need (T19). An owner that is stuck and reads the same changes again and
    /// again would so keep them beyond the end of its hold.
    #[doc(hidden)]
    #[must_use]
    pub fn relying_on_hold(&self) -> Self {
        self.clone().changed(|cluster| {
            *cluster = cluster.in_background();
            cluster.is_held = true;
        })
    }

    /// Ends a hold, if it exists. A watch with this hold then ends with `HoldRemoved`, so drop the watch first.
    ///
    /// # Errors
    /// `Invalid` for a bad name; `Failed` when the coordinator does not answer.
    pub async fn remove_hold(&self, name: &str) -> Result<(), WatchError> {
        let name = barrier_name(name)?;
        Ok(self.cluster().oracle().barrier(&name, Timestamp::ZERO, Duration::ZERO).await.map_err(Error::from)?)
    }
}

/// Sets the barrier of a hold, unless that is gone before the timestamp `lasts_until`. Returns the timestamp before
/// which the barrier now does not expire. Barriers expire by the time of the TSO, so no other clock could tell an
/// expired hold from a removed one.
async fn move_barrier(
    cluster: &ClusterSession,
    hold: &Hold,
    at: Timestamp,
    lasts_until: Timestamp,
) -> Result<Timestamp, WatchError> {
    let name = barrier_name(&hold.name)?;
    let before = cluster.timestamp().await?;
    let exists = if before < lasts_until {
        cluster.oracle().renew_barrier(&name, at, hold.ttl).await.map_err(Error::from)?
    } else {
        None
    };
    // Take a new timestamp, because the hold may have expired during the request.
    if exists == Some(false) && cluster.timestamp().await? < lasts_until {
        return Err(WatchError::HoldRemoved { name: hold.name.clone() });
    }
    if exists != Some(true) {
        cluster.oracle().barrier(&name, at, hold.ttl).await.map_err(Error::from)?;
    }
    Ok(before.plus(hold.ttl))
}

/// Moves the hold of a running watch forward. The hold stays one renewal period behind the delivered batches, because a
/// consumer needs time to save a cursor after receiving it.
pub(super) struct Renewal {
    cluster: ClusterSession,
    hold: Hold,
    due: Instant,
    /// The timestamp that the cursor had at the last renewal. The next renewal moves the hold there.
    earlier: Timestamp,
    /// The hold does not expire before this timestamp.
    lasts_until: Timestamp,
    /// The requests to the coordinator that are in flight. They give the next `lasts_until`.
    question: Option<BoxFuture<'static, Result<Timestamp, WatchError>>>,
}

impl Renewal {
    /// Sets the hold at `at`, and schedules its first renewal.
    pub(super) async fn begin(client: &Client, hold: &Hold, at: Timestamp) -> Result<Self, WatchError> {
        let lasts_until = client.renew_hold(hold, at, Timestamp::ZERO).await?;
        let cluster = client.cluster().clone();
        let due = cluster.host().now() + period(hold.ttl);
        Ok(Self { cluster, hold: hold.clone(), due, earlier: at, lasts_until, question: None })
    }

    /// Renews the hold if that is due. The watch calls this whenever the consumer asks for a batch. `given` is the
    /// timestamp of the last cursor that the consumer has received.
    ///
    /// Returns an error only if the hold is gone before its time, or the user has lost the permission to set holds.
    pub(super) fn poll(&mut self, given: Timestamp, context: &mut Context<'_>) -> Option<WatchError> {
        let now = self.cluster.host().now();
        if now >= self.due {
            self.due = now + period(self.hold.ttl);
            self.question = Some(self.renew(given));
            self.earlier = given;
        }
        let Poll::Ready(answer) = self.question.as_mut()?.poll_unpin(context) else { return None };
        self.question = None;
        match answer {
            Ok(lasts_until) => self.lasts_until = lasts_until,
            // A failure is not retried before the next renewal. If the safe point passes the cursor meanwhile, the
            // watch gets `HistoryGone`.
            Err(WatchError::Failed(error)) if !error.is_denied() => {}
            Err(error) => return Some(error),
        }
        None
    }

    fn renew(&self, given: Timestamp) -> BoxFuture<'static, Result<Timestamp, WatchError>> {
        let cluster = self.cluster.clone();
        let hold = self.hold.clone();
        let Self { earlier, lasts_until, .. } = *self;
        Box::pin(async move {
            let moved = move_barrier(&cluster, &hold, earlier, lasts_until).await;
            // A recovery ends all holds together with the history (U12). The consumer must then hear of the history.
            if matches!(moved, Err(WatchError::HoldRemoved { .. })) {
                check_history(&cluster, &KeyRange::all(), given).await?;
            }
            moved
        })
    }
}

fn period(ttl: Duration) -> Duration {
    (ttl / 4).min(MAX_RENEWAL_PERIOD)
}
