//! A cache of tenures for each thread, so a request takes no lock of the store's table of tenures (V3). A tenure is the
//! leadership of a range in one term.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use region::Tenure;
use types::RegionId;

use super::TenureState;

/// A thread that remembers so many tenures forgets them all.
const MOST_REMEMBERED: usize = 16 << 10;

thread_local! {
    /// For all stores of the process. Weak, so the layer's memory ends with its tenure.
    static STATES: RefCell<BTreeMap<RegionId, Weak<TenureState>>> = const { RefCell::new(BTreeMap::new()) };
}

/// The state of a tenure that lasts. `look_up` asks the table, if this thread does not know the state.
pub(super) fn state_of(
    tenure: &Tenure,
    look_up: impl FnOnce() -> Option<Arc<TenureState>>,
) -> Option<Arc<TenureState>> {
    let region = tenure.descriptor().id;
    let known = STATES.try_with(|states| states.borrow().get(&region)?.upgrade()).ok().flatten();
    if let Some(state) = known.filter(|state| state.tenure.is(tenure) && !state.has_ended()) {
        return Some(state);
    }
    let state = look_up()?;
    // The destructors of a thread that ends remember nothing.
    let _ = STATES.try_with(|states| {
        let mut states = states.borrow_mut();
        if states.len() >= MOST_REMEMBERED {
            states.clear();
        }
        states.insert(region, Arc::downgrade(&state));
    });
    Some(state)
}
