//! The state that a watch shares with other tasks: its status, and their requests for a resolved ts (a *mark*).
//!
//! The *reader* is the future that fetches the watch's changes. It reports here why it makes no progress (a *stall*).

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use futures::channel::oneshot;
use parking_lot::Mutex;
use types::{StoreId, Timestamp};

use super::batch::Stall;

/// Lets a task see the status of a watch that another task reads, and request a resolved timestamp (a *mark*) from it.
///
/// A handle is cheap to clone. It does not keep the watch open.
#[derive(Clone)]
pub struct WatchHandle(Arc<Mutex<Shared>>);

/// The progress of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchStatus {
    /// The last resolved timestamp that the watch has delivered.
    pub resolved: Option<Timestamp>,
    /// Why the watch makes no progress, if it is stalled.
    pub stall: Option<Stall>,
}

#[derive(Default)]
struct Shared {
    status: WatchStatus,
    /// The largest resolved ts that any caller has requested.
    wanted: Timestamp,
    /// Wakes the reader when `wanted` rises.
    reader: Option<Waker>,
    /// The waiting callers of `reached`, by the timestamp that each waits for.
    waiters: BTreeMap<Timestamp, Vec<oneshot::Sender<Timestamp>>>,
    misses_range_deletes: bool,
    destroying_store: Option<StoreId>,
    /// Whether a region has returned a page of changes since the last call of `stall_of_beat`.
    has_new_page: bool,
    plan_bytes: usize,
    has_ended: bool,
}

impl WatchHandle {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    /// Requests a resolved timestamp at or above `at`, as soon as possible. Pass a timestamp that the cluster has
    /// given, such as that of a commit.
    pub fn want(&self, at: Timestamp) {
        // No resolved ts ever reaches an infinite timestamp, so the reader would send requests without a pause for
        // ever.
        if !at.is_finite() {
            return;
        }
        let mut shared = self.0.lock();
        shared.wanted = shared.wanted.max(at);
        let reader = shared.reader.take();
        drop(shared);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// [Requests](Self::want) a resolved timestamp at or above `at`, and waits until the watch has delivered one.
    /// Returns that timestamp, or `None` if the watch has ended first.
    ///
    /// Another task must read the watch meanwhile. When this call returns, that task may still be processing the batch
    /// with this timestamp.
    pub async fn reached(&self, at: Timestamp) -> Option<Timestamp> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut shared = self.0.lock();
            let mark = shared.status.resolved.filter(|mark| *mark >= at);
            if mark.is_some() || shared.has_ended {
                return mark;
            }
            // While a watch is stalled, callers time out and call again. Remove those that have given up, or the map
            // would grow without a bound.
            if shared.waiters.len().is_power_of_two() {
                shared.waiters.retain(|_, waiters| waiters.iter().any(|waiter| !waiter.is_canceled()));
            }
            let waiters = shared.waiters.entry(at).or_default();
            waiters.retain(|waiter| !waiter.is_canceled());
            waiters.push(sender);
        }
        self.want(at);
        receiver.await.ok()
    }

    /// Returns the progress of the watch.
    pub fn status(&self) -> WatchStatus {
        self.0.lock().status.clone()
    }

    /// Returns the bytes of the reader's last *plan*: the list of versions that it must read to catch up (W15).
    #[doc(hidden)]
    pub fn plan_bytes(&self) -> usize {
        self.0.lock().plan_bytes
    }

    pub(super) fn note_plan(&self, bytes: usize) {
        self.0.lock().plan_bytes = bytes;
    }

    pub(super) fn wanted(&self) -> Timestamp {
        self.0.lock().wanted
    }

    /// Completes when a caller has requested a resolved ts above `done`.
    pub(super) async fn wanted_above(&self, done: Timestamp) {
        poll_fn(|context| {
            let mut shared = self.0.lock();
            shared.reader = Some(context.waker().clone());
            if shared.wanted > done { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    pub(super) fn set_stall(&self, stall: Option<Stall>) {
        self.0.lock().status.stall = stall;
    }

    /// Clears this stall from the status, unless another request has reported a different stall since.
    pub(super) fn end_stall(&self, stall: &Stall) {
        self.0.lock().status.stall.take_if(|named| named == stall);
    }

    /// Records whether a store that has answered turns range deletes into versions. If not, the watch can miss them.
    pub(super) fn note_store(&self, store: Option<StoreId>, keeps_range_deletes: bool) {
        if !keeps_range_deletes {
            let mut shared = self.0.lock();
            shared.misses_range_deletes = true;
            shared.destroying_store = store.or(shared.destroying_store);
        }
    }

    /// Returns a store whose range deletes the watch [misses](super::Batch::misses_range_deletes), if one is known.
    #[doc(hidden)]
    pub fn destroying_store(&self) -> Option<StoreId> {
        self.0.lock().destroying_store
    }

    pub(super) fn note_page(&self) {
        self.0.lock().has_new_page = true;
    }

    /// Returns the stall to report in the empty batch that a waiting watch repeats each second.
    ///
    /// An unavailable region is not reported while other pages still arrive. The unanswered request is then taken to be
    /// queued for a worker of the store.
    pub(super) fn stall_of_beat(&self) -> Option<Stall> {
        let mut shared = self.0.lock();
        let has_new_page = std::mem::take(&mut shared.has_new_page);
        shared.status.stall.clone().filter(|stall| !has_new_page || !matches!(stall, Stall::Unavailable { .. }))
    }

    pub(super) fn misses_range_deletes(&self) -> bool {
        self.0.lock().misses_range_deletes
    }

    /// Records that the watch has delivered a resolved ts, and wakes the callers that have waited for it.
    pub(super) fn note_mark(&self, mark: Timestamp) {
        let mut shared = self.0.lock();
        // The reader has already checked the stores' answers, so only a bug of ours can break this.
        assert!(shared.status.resolved <= Some(mark), "W13: a mark never goes back");
        shared.status.resolved = Some(mark);
        let later = shared.waiters.split_off(&mark.next());
        let due = std::mem::replace(&mut shared.waiters, later);
        drop(shared);
        for waiter in due.into_values().flatten() {
            // A caller that has stopped waiting needs no answer.
            let _ = waiter.send(mark);
        }
    }

    pub(super) fn end(&self) {
        let mut shared = self.0.lock();
        shared.has_ended = true;
        let waiters = std::mem::take(&mut shared.waiters);
        // Release the mutex before the waiters are woken, because a woken waiter may read the status.
        drop(shared);
        drop(waiters);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a mark never goes back")]
    fn a_mark_never_goes_back() {
        let handle = WatchHandle::new();
        handle.note_mark(Timestamp(2));
        handle.note_mark(Timestamp(1));
    }
}
