//! Holds: named service GC safe points. A hold keeps the history that a stopped watch needs to resume (W14).

use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use layer::BoxFuture;
use mvcc::history;
use proto::kvrpcpb::ScanRequest;
use types::{Instant, KeyRange, RequestError, Timestamp, successor};

use super::cursor::Cursor;
use crate::client::Client;
use crate::cluster::ClusterSession;
use crate::error::{Error, WatchError};

/// The name of a hold's barrier is this text and the name of the hold.
pub const HOLD_PREFIX: &str = "raftyard-hold-";
const MAX_NAME_BYTES: usize = 64;
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The oracle counts the life of a barrier in seconds.
const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = DAY.saturating_mul(30);
/// A watch moves its hold after a quarter of the hold's time, or after this time.
const MAX_RENEWAL_PERIOD: Duration = Duration::from_secs(60);

/// Keeps the history behind a timestamp, so that a cursor lasts longer than the life time of old versions.
///
/// A hold stops the collection of old versions in the *whole* cluster, so the disks fill while it stands still.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// 1 to 64 ASCII letters, digits, and signs of `._-/`. Each consumer needs a name of its own.
    pub name: String,
    /// The hold ends so long after it was last set: from a second to 30 days.
    pub ttl: Duration,
}

impl Hold {
    /// A hold that lasts a day.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ttl: DAY }
    }

    /// The same hold for another time.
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

/// Fails if the history behind a timestamp may be gone.
pub(super) async fn check_history(cluster: &ClusterSession, range: &KeyRange, at: Timestamp) -> Result<(), WatchError> {
    let oldest = history::oldest(cluster.safe_points().await?, history::encloses(&range.start, &range.end));
    if at < oldest { Err(WatchError::HistoryGone { oldest }) } else { Ok(()) }
}

/// An empty read at a cursor's timestamp, which the store's barrier then protects (T19). A failure is left to the
/// watch's next request.
pub(super) fn keep_history(cluster: &ClusterSession, cursor: &Cursor) -> BoxFuture<'static, ()> {
    let cluster = cluster.in_foreground();
    let key = cursor.range.start.clone();
    let version = cursor.timestamp().get();
    let scan =
        ScanRequest { start_key: key.clone(), end_key: successor(&key), version, limit: 0, ..Default::default() };
    Box::pin(async move { drop(cluster.call(&key, scan).await) })
}

impl Client {
    /// Keeps the history of a cursor for another life time, and at most for a day (W14). For a consumer that works on
    /// changes which its watch has given out long ago.
    pub fn keep_history(&self, cursor: &Cursor) -> BoxFuture<'static, ()> {
        keep_history(self.cluster(), cursor)
    }

    /// Sets or moves a hold. A cursor with this [timestamp](super::Cursor::timestamp) or a later one then resumes until
    /// the hold ends.
    ///
    /// # Errors
    /// `HistoryGone` if the hold comes too late; `Invalid`; `Failed` when the coordinator does not answer.
    pub async fn set_hold(&self, hold: &Hold, at: Timestamp) -> Result<(), WatchError> {
        let name = barrier_name(&hold.name)?;
        if !(MIN_TTL..=MAX_TTL).contains(&hold.ttl) {
            return Err(WatchError::invalid(format!("a hold cannot last {:?}: give from 1 s to 30 days", hold.ttl)));
        }
        let cluster = self.cluster();
        // First: a mistake must not move a hold that is in use.
        check_history(cluster, &KeyRange::all(), at).await?;
        cluster.oracle().barrier(&name, at, hold.ttl).await.map_err(Error::from)?;
        // The safe point may have passed before the barrier stood. Such a barrier would only stop the collection.
        let checked = check_history(cluster, &KeyRange::all(), at).await;
        if matches!(checked, Err(WatchError::HistoryGone { .. })) {
            drop(self.remove_hold(&hold.name).await);
        }
        checked
    }

    /// Ends a hold, if it exists. A watch with this hold sets it again, so drop the watch first.
    ///
    /// # Errors
    /// `Invalid`; `Failed` when the coordinator does not answer.
    pub async fn remove_hold(&self, name: &str) -> Result<(), WatchError> {
        let name = barrier_name(name)?;
        Ok(self.cluster().oracle().barrier(&name, Timestamp::ZERO, Duration::ZERO).await.map_err(Error::from)?)
    }
}

/// Moves the hold of a watch. The hold stays one period behind the batches, because a consumer saves a cursor after it
/// has got it.
pub(super) struct Renewal {
    cluster: ClusterSession,
    name: Bytes,
    ttl: Duration,
    due: Instant,
    /// The cursor's timestamp at the last renewal.
    earlier: Timestamp,
    question: Option<BoxFuture<'static, Result<(), RequestError>>>,
}

impl Renewal {
    /// Sets the hold.
    pub(super) async fn begin(client: &Client, hold: &Hold, at: Timestamp) -> Result<Self, WatchError> {
        client.set_hold(hold, at).await?;
        let cluster = client.cluster().clone();
        let due = cluster.host().now() + period(hold.ttl);
        Ok(Self { cluster, name: barrier_name(&hold.name)?, ttl: hold.ttl, due, earlier: at, question: None })
    }

    /// Called whenever the consumer asks for a batch. `given` is the timestamp of the last cursor that the consumer has
    /// got. Gives the refusal if the caller has lost the right to hold.
    pub(super) fn poll(&mut self, given: Timestamp, context: &mut Context<'_>) -> Option<Error> {
        let now = self.cluster.host().now();
        if now >= self.due {
            self.due = now + period(self.ttl);
            let at = std::mem::replace(&mut self.earlier, given);
            let cluster = self.cluster.clone();
            let name = self.name.clone();
            let ttl = self.ttl;
            // A later renewal may succeed. If the safe point passes in between, the cursor gets `HistoryGone`.
            self.question = Some(Box::pin(async move { cluster.oracle().barrier(&name, at, ttl).await }));
        }
        let Poll::Ready(answer) = self.question.as_mut()?.poll_unpin(context) else { return None };
        self.question = None;
        answer.err().map(Error::from).filter(Error::is_denied)
    }
}

fn period(ttl: Duration) -> Duration {
    (ttl / 4).min(MAX_RENEWAL_PERIOD)
}
