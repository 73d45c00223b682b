//! Events about the leaders and ranges of a store's regions.

use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use types::{KeyRange, RegionId, StoreId, Term};

use super::{StoreHandle, WeakStoreHandle};
use crate::env::{RegionView, Watcher};

/// A change of a region, as one store sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RegionEvent {
    /// The region is new here, or a split or a merge has changed its keys.
    Range {
        /// The region.
        region: RegionId,
        /// Its keys.
        range: KeyRange,
    },
    /// The region has a new leader, or has lost its leader.
    Leader {
        /// The region.
        region: RegionId,
        /// Its keys.
        range: KeyRange,
        /// The store of the leader, if it is known.
        leader: Option<StoreId>,
        /// Grows with each election in the region.
        term: Term,
    },
    /// The region has ended in a merge, or has moved to other stores.
    Gone {
        /// The region.
        region: RegionId,
    },
}

/// The result of [`StoreHandle::watch`]. It does not keep the store open.
pub struct RegionWatch {
    store: WeakStoreHandle,
    watcher: Arc<Mutex<Watcher>>,
    /// The second event of one change.
    second: Option<RegionEvent>,
}

impl StoreHandle {
    /// Events that tell the present state of all regions with keys, and then each difference from the state that was
    /// told.
    pub fn watch(&self) -> RegionWatch {
        let watcher = self.parts.env.watchers.add();
        // After the watcher gets notes, so that no region falls between the two steps.
        let regions = self.regions();
        watcher.lock().changed.extend(regions.iter().map(|view| view.descriptor.id));
        RegionWatch { store: self.downgrade(), watcher, second: None }
    }

    /// Ends all watches, and later ones too. A store that fails does this itself.
    pub fn end_watches(&self) {
        self.parts.env.watchers.end();
    }
}

impl RegionWatch {
    /// The next event; `None` after the end.
    pub fn poll_next(&mut self, context: &Context<'_>) -> Poll<Option<RegionEvent>> {
        let Some(store) = self.store.upgrade() else { return Poll::Ready(None) };
        loop {
            let mut watcher = self.watcher.lock();
            if watcher.has_ended {
                return Poll::Ready(None);
            }
            if self.second.is_some() {
                return Poll::Ready(self.second.take());
            }
            let Some(region) = watcher.changed.pop_first() else {
                watcher.waker = Some(context.waker().clone());
                return Poll::Pending;
            };
            let first;
            [first, self.second] = match store.region(region).filter(|view| !view.descriptor.is_system()) {
                Some(view) => differences(watcher.seen.insert(region, view.clone()).as_ref(), &view),
                None => [watcher.seen.remove(&region).map(|_| RegionEvent::Gone { region }), None],
            };
            if first.is_some() {
                return Poll::Ready(first);
            }
        }
    }
}

fn differences(before: Option<&RegionView>, now: &RegionView) -> [Option<RegionEvent>; 2] {
    let region = now.descriptor.id;
    let range = &now.descriptor.range;
    let term = now.term;
    let leadership = |view: &RegionView| view.leader.map(|leader| (leader.id, view.term));
    let leader = now.leader.map(|leader| leader.store_id);
    let has_new_range = before.is_none_or(|before| before.descriptor.range != *range);
    let has_new_leader = before.and_then(leadership) != leadership(now);
    [
        has_new_range.then(|| RegionEvent::Range { region, range: range.clone() }),
        has_new_leader.then(|| RegionEvent::Leader { region, range: range.clone(), leader, term }),
    ]
}
