//! Notes for each watcher which regions have changed. A watcher that does not read costs one note for each region, and
//! delays no poller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::task::Waker;

use parking_lot::Mutex;
use types::RegionId;

use super::outside::RegionView;

/// The state of one watcher.
#[derive(Default)]
pub(crate) struct Watcher {
    /// The regions that may differ from `seen`.
    pub(crate) changed: BTreeSet<RegionId>,
    /// The regions as the watcher has read them last.
    pub(crate) seen: BTreeMap<RegionId, RegionView>,
    pub(crate) has_ended: bool,
    pub(crate) waker: Option<Waker>,
}

/// The watchers of a store; `None` after the end.
pub(crate) struct Watchers(Mutex<Option<Vec<Weak<Mutex<Watcher>>>>>);

impl Watchers {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Some(Vec::new())))
    }

    /// A new watcher, which gets notes until it is dropped.
    pub(crate) fn add(&self) -> Arc<Mutex<Watcher>> {
        let mut all = self.0.lock();
        let watcher = Arc::new(Mutex::new(Watcher { has_ended: all.is_none(), ..Watcher::default() }));
        if let Some(all) = &mut *all {
            all.retain(|watcher| watcher.strong_count() > 0);
            all.push(Arc::downgrade(&watcher));
        }
        watcher
    }

    /// Notes a change that the table shows already. `is_here` looks into the table.
    pub(crate) fn note(&self, region: RegionId, is_here: impl Fn() -> bool) {
        let all = self.0.lock().clone();
        tell(all, |watcher| {
            if watcher.seen.contains_key(&region) || is_here() {
                watcher.changed.insert(region);
            } else {
                watcher.changed.remove(&region);
            }
        });
    }

    /// Ends all watchers, and later ones too.
    pub(crate) fn end(&self) {
        let all = self.0.lock().take();
        tell(all, |watcher| watcher.has_ended = true);
    }
}

fn tell(all: Option<Vec<Weak<Mutex<Watcher>>>>, change: impl Fn(&mut Watcher)) {
    for watcher in all.iter().flatten().filter_map(Weak::upgrade) {
        let mut watcher = watcher.lock();
        change(&mut watcher);
        let waker = watcher.waker.take();
        // A waker may poll at once.
        drop(watcher);
        waker.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watcher_that_never_reads_keeps_no_note_of_regions_that_are_gone() {
        let watchers = Watchers::new();
        let watcher = watchers.add();
        for (region, is_here) in [(1, true), (2, true), (1, true), (2, false)] {
            watchers.note(RegionId(region), || is_here);
        }
        assert_eq!(watcher.lock().changed, [RegionId(1)].into());
    }
}
