//! The queue of the watchers that need old events from the stores.
//!
//! The gateway buffers only recent events. A watcher that is further behind *fetches* its events, one *page* at a time.
//! A few worker tasks, called *lanes*, read the pages. They serve the watched key ranges in round-robin order, and
//! never wait for a client.
//!
//! One lane serves all waiting watchers of a range together. It begins with the one that is furthest behind, so that
//! the others find that page in the cache.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::task::{self, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::unless;
use txn::watch::WatchError;

use super::hub::Hub;
use super::pages::{Fetched, LANES, Subject};
use crate::revision;

/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(250);

/// A watcher's request for a page, and later the result. Dropping it cancels the request.
pub struct Fetch {
    result: oneshot::Receiver<Fetched>,
    fetched: Option<Fetched>,
}

struct Waiter {
    subject: Subject,
    /// The watcher lacks the revisions above the start of this range, up to and including its end.
    missing: Range<i64>,
    sender: oneshot::Sender<Fetched>,
}

/// The start and the end of a key range.
type Bounds = (Bytes, Bytes);

#[derive(Default)]
pub struct Queue {
    /// The waiting watchers of each key range. A range has an entry while it waits for a lane, or a lane serves it.
    waiters: BTreeMap<Bounds, Vec<Waiter>>,
    /// The ranges that wait for a lane, the next one first.
    order: VecDeque<Bounds>,
    busy_lanes: usize,
}

impl Fetch {
    /// Requests the first page of events above `missing.start`. The gateway's resolved ts for these keys must have
    /// reached `missing.end`, so that the lane need not wait for events that are still to come.
    pub fn start(hub: &Arc<Hub>, subject: Subject, missing: Range<i64>) -> Self {
        let (sender, result) = oneshot::channel();
        let fetched = hub.pages.find(&subject, missing.start);
        let needs_lane = fetched.is_none() && hub.queue.lock().push(Waiter { subject, missing, sender });
        if needs_lane {
            hub.context.host().spawn(run_lane(Arc::clone(hub)));
        }
        Self { result, fetched }
    }

    pub fn poll(&mut self, context: &mut task::Context<'_>) -> Poll<&Fetched> {
        let fetched = match self.fetched.take() {
            Some(fetched) => fetched,
            None => task::ready!(self.result.poll_unpin(context)).unwrap_or(Fetched::Events(Weak::new())),
        };
        Poll::Ready(self.fetched.insert(fetched))
    }
}

impl Queue {
    /// Queues a watcher. Returns whether the caller must start a new lane.
    fn push(&mut self, waiter: Waiter) -> bool {
        let bounds = (waiter.subject.keys.start.clone(), waiter.subject.keys.end.clone());
        let is_new = !self.waiters.contains_key(&bounds);
        if is_new {
            self.order.push_back(bounds.clone());
        }
        self.waiters.entry(bounds).or_default().push(waiter);
        let needs_lane = is_new && self.busy_lanes < LANES;
        self.busy_lanes += usize::from(needs_lane);
        needs_lane
    }

    /// Moves a lane on to the next range, and returns the watchers of that range. `turn` holds the range that the lane
    /// serves; it is queued again if it has new watchers. After `None`, the lane must end.
    fn next(&mut self, turn: &mut Option<Bounds>) -> Option<Vec<Waiter>> {
        match turn.take() {
            Some(done) if self.waiters[&done].is_empty() => drop(self.waiters.remove(&done)),
            done => self.order.extend(done),
        }
        *turn = self.order.pop_front();
        self.busy_lanes -= usize::from(turn.is_none());
        self.waiters.get_mut(turn.as_ref()?).map(std::mem::take)
    }

    /// Removes the watchers that have ended. They would pile up while the lanes wait for an unavailable region.
    pub fn prune(&mut self) {
        self.waiters.values_mut().for_each(|waiters| waiters.retain(|waiter| !waiter.sender.is_canceled()));
        for bounds in std::mem::take(&mut self.order) {
            if self.waiters[&bounds].is_empty() {
                self.waiters.remove(&bounds);
            } else {
                self.order.push_back(bounds);
            }
        }
    }
}

async fn run_lane(hub: Arc<Hub>) {
    let mut turn = None;
    loop {
        let Some(mut waiters) = hub.queue.lock().next(&mut turn) else { return };
        waiters.sort_by_key(|waiter| (waiter.missing.start, !waiter.subject.has_previous));
        for Waiter { subject, missing, mut sender } in waiters {
            if let Some(fetched) = unless(sender.cancellation(), fetch(&hub, &subject, missing)).await {
                let _ = sender.send(fetched);
            }
        }
    }
}

/// Reads one page. After a temporary failure it pauses, and returns no page, so that the watcher asks again.
async fn fetch(hub: &Hub, subject: &Subject, missing: Range<i64>) -> Fetched {
    let goal = hub.reach(&subject.keys).map_or(missing.end, |(_, mark)| mark.max(missing.end));
    match hub.pages.get(subject, missing.start, goal).await {
        Ok(fetched) => fetched,
        Err(WatchError::HistoryGone { oldest }) => Fetched::Compacted(revision::of(oldest) + 1),
        Err(_) => {
            hub.context.host().sleep(PAUSE).await;
            Fetched::Events(Weak::new())
        }
    }
}
