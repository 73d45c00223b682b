//! Watches in a scene. The checkers see their batches, and a script says when they are read.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use txn::Client;
use txn::watch::{Limits, WatchError, WatchHandle, WatchOptions};
use types::{KeyRange, Timestamp};

use super::stage::{Played, StagedCluster, require};
use crate::clients::txn::observed::{ObservedWatch, Saved, WatchStart};

/// How often a watch that rests looks whether it may go on.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A watch that a task reads.
pub(super) struct Follower {
    handle: WatchHandle,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// The keys of the changes, in their order.
    pub(super) keys: Vec<Bytes>,
    pub(super) mark: Timestamp,
    pub(super) saved: Option<Saved>,
    pub(super) error: Option<WatchError>,
    /// The task rests when it has so many changes.
    most: usize,
}

/// Options with which each batch, and each round, has one change.
pub(super) fn one_by_one() -> WatchOptions {
    WatchOptions::default().limits(Limits { batch_bytes: 1, catch_up_bytes: 1 })
}

/// Options with which a watch asks only regions.
pub(super) fn slow() -> WatchOptions {
    WatchOptions::default().slow(true)
}

impl Follower {
    pub(super) fn seen(&self) -> Seen {
        self.seen.lock().clone()
    }

    /// Lets the task read until it has so many changes in all.
    pub(super) fn allow(&self, most: usize) {
        self.seen.lock().most = most;
    }

    /// Asks for a mark at or above a timestamp.
    pub(super) fn want(&self, at: u64) {
        self.handle.want(Timestamp(at));
    }

    pub(super) fn stall(&self) -> String {
        self.handle.status().stall.map(|stall| stall.to_string()).unwrap_or_default()
    }
}

impl StagedCluster<'_> {
    /// A watch from now on that is read all the time. It has given a mark.
    pub(super) fn follow(&mut self, range: KeyRange, options: WatchOptions) -> Played<Follower> {
        let follower = self.open_watch(range, WatchStart::Now, options)?;
        self.reach(&follower).map(|()| follower)
    }

    /// A watch that is not read yet.
    pub(super) fn open_watch(&mut self, range: KeyRange, from: WatchStart, options: WatchOptions) -> Played<Follower> {
        self.open_watch_of(self.client.clone(), range, from, options)?
            .map_err(|error| format!("scene: a watch does not open: {error}"))
    }

    pub(super) fn open_watch_of(
        &mut self,
        client: Client,
        range: KeyRange,
        from: WatchStart,
        options: WatchOptions,
    ) -> Played<Result<Follower, WatchError>> {
        let recorder = self.simulation.world.recorder.clone();
        let host = client.host().clone();
        let opened =
            self.spawn(Box::pin(async move { ObservedWatch::open(&client, &recorder, range, from, options).await }))?;
        Ok(self.wait(opened)?.map(|mut watch| {
            let follower = Follower { handle: watch.watch.handle(), seen: Arc::default() };
            let seen = Arc::clone(&follower.seen);
            host.clone().spawn(async move {
                while Arc::strong_count(&seen) > 1 && seen.lock().error.is_none() {
                    let rests = seen.lock().rests();
                    if rests {
                        host.sleep(POLL_INTERVAL).await;
                    } else {
                        let next = watch.next().await;
                        seen.lock().take(next);
                    }
                }
            });
            follower
        }))
    }

    /// Reads a watch until it has so many changes in all, or has ended.
    pub(super) fn read_watch(&mut self, follower: &Follower, changes: usize) -> Played<Seen> {
        follower.allow(changes);
        let is_done = |seen: Seen| seen.rests() || seen.error.is_some();
        self.until("a watch gives its changes", |_| is_done(follower.seen())).map(|()| follower.seen())
    }

    /// Reads a watch from now on, and waits until it has reached the present or has ended.
    pub(super) fn try_reach(&mut self, follower: &Follower) -> Played<Seen> {
        let present = self.timestamp()?;
        follower.allow(usize::MAX);
        follower.want(present);
        let is_done = |seen: &Seen| seen.mark.get() >= present || seen.error.is_some();
        self.until("a watch reaches the present", |_| is_done(&follower.seen.lock())).map(|()| follower.seen())
    }

    /// The same, and the watch must not end.
    pub(super) fn reach(&mut self, follower: &Follower) -> Played {
        let Seen { error, .. } = self.try_reach(follower)?;
        require(error.is_none(), "a watch must go on", error)
    }

    /// The same, and the watch must have given these keys in all.
    pub(super) fn expect(&mut self, follower: &Follower, keys: &[&'static str]) -> Played {
        self.reach(follower)?;
        let given = follower.seen().keys;
        require(given == keys, &format!("a watch must give {keys:?}"), given)
    }
}

impl Seen {
    fn rests(&self) -> bool {
        self.keys.len() >= self.most
    }

    fn take(&mut self, next: Result<(txn::watch::Batch, Saved), WatchError>) {
        match next {
            Ok((batch, saved)) => {
                self.keys.extend(batch.changes.into_iter().map(|change| change.key));
                self.mark = batch.resolved.unwrap_or(self.mark);
                self.saved = Some(saved);
            }
            Err(error) => self.error = Some(error),
        }
    }

    pub(super) fn has_lost_history(&self) -> bool {
        matches!(self.error, Some(WatchError::HistoryGone { .. }))
    }

    /// The start behind the last batch.
    pub(super) fn behind(&self) -> WatchStart {
        WatchStart::Behind(self.saved.clone().expect("the watch has given a batch"))
    }
}
