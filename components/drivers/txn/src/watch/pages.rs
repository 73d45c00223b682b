//! Reads the changes of a watch from the region leaders, with `Changes` requests (W11). One response is a *page*.
//!
//! These requests alone make a correct feed. The polls of whole stores in `polls.rs` are only faster. The pages are
//! collected in a *round*, which moves the watch from its position to the next resolved ts. Each call here retries
//! after temporary errors without a deadline, and meanwhile reports a *stall* in the watch's status.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use layer::{BoxFuture, Pauses, Retry, WireError};
use parking_lot::Mutex;
use proto::txn::{Change, ChangesRequest, ChangesResponse, Position, Pushed, WaitsRequest};
use types::range::copied;
use types::{KeyRange, StoreId, Timestamp, successor};

use super::batch::Stall;
use super::cursor::Point;
use super::handle::WatchHandle;
use super::options::WatchOptions;
use super::round::{Purpose, Round};
use crate::cluster::{ClusterSession, Direction, MAX_PARALLEL};
use crate::error::{Error, WatchError};

/// The timeout of one request, including its retries. After that, a new request is sent.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSES: Pauses = Pauses::growing_ms(20, 500);
/// A request without an answer for this long is reported as a stall in the watch's status.
const LONG_WAIT: Duration = Duration::from_millis(500);

/// Sends the requests of one watch to the regions and to the TSO.
pub(super) struct Pages {
    cluster: ClusterSession,
    /// How long the watch waits for the upgrade of a store that does not know `Changes`. This is the client's timeout.
    upgrade_timeout: Duration,
    options: WatchOptions,
    handle: WatchHandle,
    stores: Mutex<BTreeSet<StoreId>>,
}

/// A page, and where the next page of the range begins: its first key, and the timestamp up to which the versions of
/// that key have been read. `None` at the end of the range.
pub(super) type Page = (ChangesResponse, Option<(Bytes, Timestamp)>);

impl Pages {
    pub(super) fn new(cluster: &ClusterSession, options: WatchOptions, handle: WatchHandle) -> Self {
        let upgrade_timeout = cluster.deadline().since(cluster.host().now());
        Self { cluster: cluster.with_timeout(TIMEOUT), upgrade_timeout, options, handle, stores: Mutex::default() }
    }

    /// Returns a new timestamp from the TSO.
    pub(super) async fn timestamp(&self) -> Result<Timestamp, WatchError> {
        self.persist(&|reason| Stall::Coordinator { reason }, &|| self.cluster.timestamp()).await
    }

    /// Returns the stores that have a peer of a region which was read since the last call.
    pub(super) fn take_stores(&self) -> BTreeSet<StoreId> {
        std::mem::take(&mut self.stores.lock())
    }

    /// Builds the request for the changes up to the timestamp `at`. They begin after `after`, which is a place in the
    /// order of (commit timestamp, key). `pushed` lists the running transactions whose `min_commit_ts` the watch has
    /// raised. The key range is left empty.
    pub(super) fn request(&self, after: &Point, at: Timestamp, pushed: Vec<Pushed>) -> ChangesRequest {
        ChangesRequest {
            after_ts: after.commit.0,
            after_key: after.key(),
            at_ts: at.0,
            wants_previous: self.options.previous,
            pushed,
            max_bytes: self.options.limits.batch_bytes as u64,
            is_held: self.cluster.is_held,
            ..ChangesRequest::default()
        }
    }

    /// Reads the first page of `range`. The versions of the range's first key up to `done` are left out.
    pub(super) async fn page(
        &self,
        request: &ChangesRequest,
        range: &KeyRange,
        done: Timestamp,
    ) -> Result<Page, WatchError> {
        let build = |part: KeyRange| ChangesRequest {
            start_key: part.start,
            end_key: part.end,
            start_key_done_ts: done.0,
            ..request.clone()
        };
        let stall = |reason| Stall::Unavailable { key: range.start.clone(), reason };
        let ask = || -> BoxFuture<'_, _> {
            Box::pin(self.cluster.call_range::<ChangesRequest>(range, Direction::Forward, &build))
        };
        let mut upgrade = None;
        let (response, beyond) = loop {
            match self.persist(&stall, &ask).await {
                Err(WatchError::Failed(Error::Request(error))) if WireError::is_unknown_request(&error) => {
                    let host = self.cluster.host();
                    let deadline = host.now() + self.upgrade_timeout;
                    let retry = upgrade.get_or_insert_with(|| Retry::until(&**host.executor(), PAUSES, deadline));
                    self.handle.set_stall(Some(stall("its leader's store is of a release without watches".to_owned())));
                    retry.pause_or(WatchError::NeedsUpgrade { key: range.start.clone() }).await?;
                    // An old store refuses `Changes` as unknown even when it no longer leads the region. So send a
                    // request that it knows: a "not leader" answer then corrects the cached route.
                    drop(self.cluster.call(&range.start, WaitsRequest {}).await);
                }
                answered => break answered?,
            }
        };
        WatchError::check_history(response.oldest_ts)?;
        self.handle.note_store(None, response.keeps_range_deletes);
        let inside = response.next_key.clone().map(|key| (key, Timestamp(response.next_key_done_ts)));
        Ok((response, inside.or(beyond.map(|rest| (rest.start, Timestamp::ZERO)))))
    }

    /// Reads the changes of `ranges` into a round, from several regions at a time (W12). Stops early if the watch will
    /// discard the round anyway, because the round makes no progress or has overflowed its memory.
    pub(super) async fn fill(
        &self,
        round: Round,
        ranges: Vec<KeyRange>,
        pushed: &[Pushed],
    ) -> Result<Round, WatchError> {
        let round = Mutex::new(round);
        let parts = stream::try_unfold(Vec::from_iter(ranges.into_iter().rev()), |mut ranges| async {
            let Some(range) = ranges.pop() else { return Ok(None) };
            if round.lock().is_in_vain() {
                return Ok(None);
            }
            let (part, beyond) = self.first_part(&range).await?;
            ranges.extend(beyond);
            Ok(Some((part, ranges)))
        });
        parts.try_for_each_concurrent(MAX_PARALLEL, |part| self.fill_part(&round, part, &[], pushed)).await?;
        let mut round = round.into_inner();
        round.is_abandoned = round.has_progress() && round.is_in_vain();
        Ok(round)
    }

    /// Reads the listed versions with their values into a round (W15). `versions` is sorted by key, and lists every
    /// change that belongs into the round.
    pub(super) async fn fetch(
        &self,
        round: Round,
        versions: &[Position],
        pushed: &[Pushed],
    ) -> Result<Round, WatchError> {
        let keys = Vec::from_iter(versions.iter().map(|version| version.key.clone()));
        let stall = |reason| Stall::Unavailable { key: keys.first().cloned().unwrap_or_default(), reason };
        let key_bytes = |at: usize| keys[at].len();
        let runs = self.persist(&stall, &|| Box::pin(self.cluster.batches(&keys, &key_bytes))).await?;
        let round = Mutex::new(round);
        let fill = |run: Range<usize>| {
            let part = KeyRange::new(keys[run.start].clone(), successor(&keys[run.end - 1]));
            self.fill_part(&round, part, &versions[run], pushed)
        };
        stream::iter(runs.into_iter().map(Ok)).try_for_each_concurrent(MAX_PARALLEL, fill).await?;
        Ok(round.into_inner())
    }

    /// Splits a range at the end of its first region, according to the region cache. Returns both parts.
    async fn first_part(&self, range: &KeyRange) -> Result<(KeyRange, Option<KeyRange>), WatchError> {
        let stall = |reason| Stall::Unavailable { key: range.start.clone(), reason };
        let (region, own) = self.persist(&stall, &|| Box::pin(self.cluster.locate(&range.start))).await?;
        self.stores.lock().extend(region.peers.iter().map(|peer| peer.store_id));
        let beyond = (!own.end.is_empty()).then(|| KeyRange::new(own.end.clone(), range.end.clone()));
        Ok((own.intersect(range), beyond.filter(|rest| !rest.is_empty())))
    }

    async fn fill_part(
        &self,
        round: &Mutex<Round>,
        mut part: KeyRange,
        versions: &[Position],
        pushed: &[Pushed],
    ) -> Result<(), WatchError> {
        let mut done = Timestamp::ZERO;
        loop {
            let request = {
                let round = round.lock();
                // Ask only up to the round's present end. The round would drop later changes anyway.
                let request = self.request(&round.from, round.until.commit, pushed.to_vec());
                ChangesRequest { key_only: round.purpose == Purpose::Plan, versions: versions.to_vec(), ..request }
            };
            let (ChangesResponse { resolved_ts, changes, locks, .. }, next) = self.page(&request, &part, done).await?;
            self.handle.note_page();
            let mut round = round.lock();
            round.add(Point::mark(Timestamp(resolved_ts)), changes.into_iter().map(detached), locks);
            match next {
                Some(next) if !round.is_in_vain() => (part.start, done) = next,
                _ => return Ok(()),
            }
        }
    }

    /// Repeats a request until it succeeds or fails with a permanent error. Meanwhile the watch's status shows the
    /// stall that `stall` makes from the last error.
    async fn persist<'a, T>(
        &self,
        stall: &(dyn Fn(String) -> Stall + Sync),
        ask: &(dyn Fn() -> BoxFuture<'a, Result<T, Error>> + Sync),
    ) -> Result<T, WatchError> {
        let host = self.cluster.host();
        let mut retry = Retry::endless(&**host.executor(), PAUSES);
        let mut reason = "no answer has come yet".to_owned();
        let mut named = Named { handle: &self.handle, stall: None };
        let mut name = |reason| self.handle.set_stall(Some(named.stall.insert(stall(reason)).clone()));
        loop {
            let mut asked = pin!(ask());
            let early = host.before(host.now() + LONG_WAIT, &mut asked).await;
            if early.is_none() {
                name(reason);
            }
            let answered = match early {
                Some(answered) => answered,
                None => asked.await,
            };
            reason = match answered {
                Ok(answer) => return Ok(answer),
                Err(error) => WatchError::passing(error)?,
            };
            name(reason.clone());
            retry.pause().await;
        }
    }
}

/// Clears the stall that a request has reported, when the request ends or is dropped because polls were faster.
///
/// The watch's next batch would clear the stall too, but it may come much later. A server that runs the watch for a
/// remote client would meanwhile end the client's stream, because it takes such a stall to mean that it is cut off from
/// the cluster (W19).
struct Named<'a> {
    handle: &'a WatchHandle,
    stall: Option<Stall>,
}

impl Drop for Named<'_> {
    fn drop(&mut self) {
        if let Some(stall) = &self.stall {
            self.handle.end_stall(stall);
        }
    }
}

/// Copies a change out of its response. A round may keep only one change of a page, and that change must not keep the
/// buffer of the whole page in memory.
fn detached(change: Change) -> Change {
    let Change { key, value, previous_value, .. } = &change;
    Change {
        key: copied(key),
        value: value.as_ref().map(copied),
        previous_value: previous_value.as_ref().map(copied),
        ..change
    }
}
