//! What a watch shares with other tasks: its status, and their requests for marks (resolved timestamps).

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use futures::channel::oneshot;
use parking_lot::Mutex;
use types::{StoreId, Timestamp};

use super::batch::Stall;

/// Looks at a watch that another task reads, and asks it for marks. Cheap to clone. It does not keep the watch open.
#[derive(Clone)]
pub struct WatchHandle(Arc<Mutex<Shared>>);

/// How far a watch has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchStatus {
    /// The last mark that the watch has given out.
    pub resolved: Option<Timestamp>,
    /// Why the watch stands still, if it does.
    pub stall: Option<Stall>,
}

#[derive(Default)]
struct Shared {
    status: WatchStatus,
    wanted: Timestamp,
    /// Wakes the reader when `wanted` rises.
    reader: Option<Waker>,
    /// The callers of `reached`, by their timestamps.
    waiters: BTreeMap<Timestamp, Vec<oneshot::Sender<Timestamp>>>,
    misses_range_deletes: bool,
    destroying_store: Option<StoreId>,
    /// Whether a page has come since the last look at the stall.
    has_new_page: bool,
    plan_bytes: usize,
    has_ended: bool,
}

impl WatchHandle {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    /// Asks for a mark at or above a timestamp, as soon as possible. Take the timestamp from the cluster, such as that
    /// of a commit.
    pub fn want(&self, at: Timestamp) {
        // No mark reaches such a timestamp, so the reader would never rest again.
        if !at.is_finite() {
            return;
        }
        let mut shared = self.0.lock();
        shared.wanted = shared.wanted.max(at);
        let reader = shared.reader.take();
        drop(shared);
        reader.into_iter().for_each(Waker::wake);
    }

    /// [Asks](Self::want) for a mark, and waits until the watch has given it out. Returns that mark, or `None` if the
    /// watch has ended before. Another task must read the watch meanwhile, and may still be at work on the mark's
    /// batch.
    pub async fn reached(&self, at: Timestamp) -> Option<Timestamp> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut shared = self.0.lock();
            let mark = shared.status.resolved.filter(|mark| *mark >= at);
            if mark.is_some() || shared.has_ended {
                return mark;
            }
            // The waiters of a stuck watch time out and come again, so only those that still wait may stay.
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

    /// How far the watch has come.
    pub fn status(&self) -> WatchStatus {
        self.0.lock().status.clone()
    }

    /// The memory of the reader's last plan (W15).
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

    /// Completes when a mark above this timestamp is wanted.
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

    /// Ends this stall, unless another request has named another one since.
    pub(super) fn end_stall(&self, stall: &Stall) {
        self.0.lock().status.stall.take_if(|named| named == stall);
    }

    /// Takes the setting that a store's answer names.
    pub(super) fn note_store(&self, store: Option<StoreId>, keeps_range_deletes: bool) {
        if !keeps_range_deletes {
            let mut shared = self.0.lock();
            shared.misses_range_deletes = true;
            shared.destroying_store = store.or(shared.destroying_store);
        }
    }

    /// A store whose range deletes the watch [misses](super::Batch::misses_range_deletes), if one is known.
    #[doc(hidden)]
    pub fn destroying_store(&self) -> Option<StoreId> {
        self.0.lock().destroying_store
    }

    pub(super) fn note_page(&self) {
        self.0.lock().has_new_page = true;
    }

    /// The stall for a repeated batch. While pages come, a page without an answer only waits for a worker.
    pub(super) fn stall_of_beat(&self) -> Option<Stall> {
        let mut shared = self.0.lock();
        let has_new_page = std::mem::take(&mut shared.has_new_page);
        shared.status.stall.clone().filter(|stall| !has_new_page || !matches!(stall, Stall::Unavailable { .. }))
    }

    pub(super) fn misses_range_deletes(&self) -> bool {
        self.0.lock().misses_range_deletes
    }

    /// The watch has given out a mark.
    pub(super) fn note_mark(&self, mark: Timestamp) {
        let mut shared = self.0.lock();
        // The reader has checked what the stores gave.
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
        // After the lock: a waiter that is woken may look at the status.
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
