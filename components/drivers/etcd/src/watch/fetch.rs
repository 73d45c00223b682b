//! The queue of the watchers that need a page.
//!
//! The ranges take turns in a few lanes, and no lane waits for a client. The watchers of one range are served together,
//! the oldest position first, so that the others find its page.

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

/// A watcher's wait for a page, and then the page. The wait ends when this is dropped.
pub struct Fetch {
    result: oneshot::Receiver<Fetched>,
    fetched: Option<Fetched>,
}

struct Waiter {
    subject: Subject,
    missing: Range<i64>,
    sender: oneshot::Sender<Fetched>,
}

type Bounds = (Bytes, Bytes);

#[derive(Default)]
pub struct Queue {
    /// A range has an entry while it waits for a lane, or has one.
    waiters: BTreeMap<Bounds, Vec<Waiter>>,
    order: VecDeque<Bounds>,
    busy_lanes: usize,
}

impl Fetch {
    /// Asks for the first events above the start of `missing`. The end is a mark of a span.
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
    /// Whether the caller must start a lane.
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

    /// Ends the turn of a lane's range, and begins that of the next one. `None` ends the lane.
    fn next(&mut self, turn: &mut Option<Bounds>) -> Option<Vec<Waiter>> {
        match turn.take() {
            Some(done) if self.waiters[&done].is_empty() => drop(self.waiters.remove(&done)),
            done => self.order.extend(done),
        }
        *turn = self.order.pop_front();
        self.busy_lanes -= usize::from(turn.is_none());
        self.waiters.get_mut(turn.as_ref()?).map(std::mem::take)
    }

    /// Forgets the watchers that have left. They would pile up while the lanes wait for a region.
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
