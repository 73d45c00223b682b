//! Each thread remembers the read leases that it has used, so a read under a lease takes no lock.
//!
//! A read lease never changes, it only ends (V2). So no thread has to be told of a change: a thread that finds an ended
//! read lease asks the table of regions again.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use types::{RegionId, planted};

use crate::regions::{Leased, Regions};

/// A thread that remembers so many read leases of one store forgets them all.
const MOST_REMEMBERED: usize = 16 << 10;

/// The read leases of one store that a thread has used.
#[derive(Default)]
struct Remembered {
    /// Keeps the store's address from being used for another store.
    store: Weak<Regions>,
    by_id: BTreeMap<RegionId, Arc<Leased>>,
    by_start: BTreeMap<Bytes, Arc<Leased>>,
}

thread_local!(static STORES: RefCell<Vec<Remembered>> = const { RefCell::new(Vec::new()) });

/// The read lease of a region, if the read lease has not ended.
pub(super) fn of_region(regions: &Arc<Regions>, id: RegionId) -> Option<Arc<Leased>> {
    find(regions, |Remembered { by_id, .. }| {
        if let Some(leased) = by_id.get(&id).filter(|leased| lasts(leased)) {
            return Some(Arc::clone(leased));
        }
        let leased = regions.table().leased(id).filter(lasts)?;
        by_id.insert(id, Arc::clone(&leased));
        Some(leased)
    })
}

/// The read lease for a key, if the read lease has not ended.
pub(super) fn of_key(regions: &Arc<Regions>, key: &[u8]) -> Option<Arc<Leased>> {
    find(regions, |Remembered { by_start, .. }| {
        match by_start.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back() {
            // After a merge, the ended read lease would hide the read lease of the merged region.
            Some((start, leased)) if !lasts(leased) => drop(by_start.remove(&start.clone())),
            Some((_, leased)) if leased.read_lease.range_guard.descriptor.range.contains(key) => {
                return Some(Arc::clone(leased));
            }
            Some((_, leased)) if planted!("fast-read-under-neighbour") => return Some(Arc::clone(leased)),
            _ => {}
        }
        let leased = regions.table().leased_at(key).filter(lasts)?;
        by_start.insert(leased.read_lease.range_guard.descriptor.range.start.clone(), Arc::clone(&leased));
        Some(leased)
    })
}

fn lasts(leased: &Arc<Leased>) -> bool {
    !leased.read_lease.has_ended()
}

fn find(regions: &Arc<Regions>, lookup: impl FnOnce(&mut Remembered) -> Option<Arc<Leased>>) -> Option<Arc<Leased>> {
    let found = STORES.try_with(|stores| {
        let mut stores = stores.borrow_mut();
        let at = stores.iter().position(|known| known.store.as_ptr() == Arc::as_ptr(regions)).unwrap_or_else(|| {
            stores.retain(|known| known.store.strong_count() > 0);
            stores.push(Remembered { store: Arc::downgrade(regions), ..Remembered::default() });
            stores.len() - 1
        });
        let known = &mut stores[at];
        if known.by_id.len() + known.by_start.len() >= MOST_REMEMBERED {
            (known.by_id, known.by_start) = Default::default();
        }
        lookup(known)
    });
    // The destructors of a thread that ends read without a lease.
    found.ok().flatten()
}
