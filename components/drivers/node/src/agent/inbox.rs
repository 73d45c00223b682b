//! From the store's threads to the agent.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use region::{Inconsistency, RegionStatus};
use store::{RegionView, SplitIds, SplitIdsAnswer, StoreError, StoreObserver};
use types::request::Unanswered;
use types::{ClusterKind, RegionDescriptor, RegionId, Responder};

use super::differing::Differing;
use super::operators::StepAnswer;
use super::reports::{EngineFigures, Measurements};
use super::splits::IdRequest;

/// Holds what has happened in the store until the agent's next step; clones are the same.
///
/// It is bounded: it has each region once, and each event answers a request of the agent or has a waiting caller.
#[derive(Clone)]
pub struct Inbox(Arc<InboxState>);

struct InboxState {
    /// `None` after the agent's end.
    news: Mutex<Option<News>>,
    differing: Differing,
    wake: Box<dyn Fn() + Send + Sync>,
}

/// The contents of an inbox.
#[derive(Default)]
pub(super) struct News {
    /// Regions that are new or gone, or have another role, leader, term or descriptor.
    pub(super) changed: BTreeSet<RegionId>,
    /// Regions whose peers miss their leaders.
    pub(super) orphans: BTreeSet<RegionId>,
    pub(super) events: Vec<Event>,
}

/// An answer or a request of the store.
pub(super) enum Event {
    /// The regions of a round of heartbeats have answered.
    Inspected(Vec<RegionStatus>),
    /// Their sizes are measured.
    Measured(Measurements),
    /// The regions of a proof have answered (H5).
    Confirmed(Vec<RegionStatus>),
    /// The engines have given their figures for the store's heartbeat.
    EnginesRead(EngineFigures),
    /// The answer to the store's heartbeat is on disk.
    Remembered,
    /// The operator step of a region can go on.
    Operator(RegionId, StepAnswer),
    /// The store wants ids for a split.
    IdsWanted(IdRequest),
    /// A client's request, with the kind that it wants, waits for the kind of the cluster.
    KindWanted(ClusterKind, Responder<Option<ClusterKind>>),
    /// The kind is on disk; `None` if the write has failed.
    KindWritten(Option<ClusterKind>),
}

impl Inbox {
    /// An empty inbox. It calls `wake` after each post, on the thread of the post, so `wake` must return at once.
    pub fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        let news = Mutex::new(Some(News::default()));
        Self(Arc::new(InboxState { news, differing: Differing::default(), wake: Box::new(wake) }))
    }

    /// Whether the agent has something to take.
    pub fn has_news(&self) -> bool {
        let is_empty = |news: &News| news.changed.is_empty() && news.orphans.is_empty() && news.events.is_empty();
        !self.0.news.lock().as_ref().is_none_or(is_empty)
    }

    /// The store's replicas that differ from their leaders' replicas.
    pub fn differing(&self) -> &Differing {
        &self.0.differing
    }

    pub(super) fn take(&self) -> News {
        self.0.news.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Drops all present and later news. So a split that waits for ids gets its answer.
    pub(super) fn close(&self) {
        let news = self.0.news.lock().take();
        // Outside the lock: a dropped responder may post.
        drop(news);
    }

    pub(super) fn post(&self, event: Event) {
        self.add(event, |news, event| news.events.push(event));
    }

    /// A responder that posts its answer as an event.
    pub(super) fn responder<T: Unanswered>(&self, event: impl FnOnce(T) -> Event + Send + 'static) -> Responder<T> {
        let inbox = self.clone();
        Responder::new(move |answer| inbox.post(event(answer)))
    }

    fn add<T>(&self, item: T, add: impl FnOnce(&mut News, T)) {
        let mut guard = self.0.news.lock();
        // A closed inbox drops the item after the guard, because arguments outlive local variables.
        let Some(news) = guard.as_mut() else { return };
        add(news, item);
        drop(guard);
        (self.0.wake)();
    }

    fn note_change(&self, region: RegionId) {
        self.add(region, |news, region| _ = news.changed.insert(region));
    }
}

impl StoreObserver for Inbox {
    fn region_changed(&self, view: &RegionView) {
        self.note_change(view.descriptor.id);
    }

    fn region_gone(&self, region: RegionId) {
        self.0.differing.forget(region);
        self.note_change(region);
    }

    fn leader_missing(&self, region: RegionId) {
        self.add(region, |news, region| _ = news.orphans.insert(region));
    }

    fn replicas_differ(&self, found: &Inconsistency) {
        self.0.differing.add(found.clone());
    }

    /// The driver ends the agent with the store.
    fn store_failed(&self, _: &StoreError) {}
}

impl SplitIds for Inbox {
    fn ask(&self, region: &RegionDescriptor, count: usize, responder: Responder<Option<SplitIdsAnswer>>) {
        self.post(Event::IdsWanted(IdRequest { region: region.clone(), count, responder }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_inbox_answers_requests_for_ids() {
        let inbox = Inbox::new(|| {});
        let answers = Arc::new(Mutex::new(Vec::new()));
        let ask = || {
            let again = inbox.clone();
            let answers = Arc::clone(&answers);
            let responder = Responder::new(move |ids| {
                again.post(Event::Remembered);
                answers.lock().push(ids);
            });
            inbox.ask(&RegionDescriptor::default(), 1, responder);
        };
        ask();
        assert!(inbox.has_news() && answers.lock().is_empty());
        inbox.close();
        ask();
        assert_eq!(*answers.lock(), [None, None]);
        assert!(!inbox.has_news());
    }
}
