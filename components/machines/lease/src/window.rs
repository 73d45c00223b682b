//! One window in bytes for all catch-ups to a store (H8).
//!
//! A store drops appends while too many bytes wait for its disk. If all regions sent their backlogs at once, most of
//! them would be read and sent several times. So a leader takes a [`SendPermit`] before it reads old entries for a
//! member, and keeps it until the member has answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use types::{RegionId, StoreId};

/// Which waiting permits are granted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The region has no quorum without the member.
    Quorum,
    /// The region commits without it.
    Usual,
}

/// The windows of one sender. All of its regions share the object.
#[derive(Debug, Default)]
pub struct Windows {
    state: Mutex<State>,
    /// Spares each round the lock.
    has_granted: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    stores: BTreeMap<StoreId, Window>,
    /// The size for a store that has told none. `None` stands for no bound.
    default_bytes: Option<u64>,
    last_number: u64,
    /// The regions whose permits were granted after a wait.
    granted: Vec<RegionId>,
}

#[derive(Debug, Default)]
struct Window {
    told_bytes: Option<u64>,
    used_bytes: u64,
    waiting: BTreeMap<(Urgency, u64), (RegionId, u64)>,
}

/// Bytes of a window, or a place in the queue for them. Dropping the permit frees either.
#[derive(Debug)]
pub struct SendPermit {
    windows: Arc<Windows>,
    store: StoreId,
    place: (Urgency, u64),
    bytes: u64,
}

impl Windows {
    /// Sets the size for the stores that tell none.
    pub fn set_default_bytes(&self, bytes: u64) {
        self.state.lock().default_bytes = Some(bytes);
    }

    /// Takes the size from a store's heartbeat. An earlier release tells zero.
    pub fn set_bytes(&self, store: StoreId, bytes: u64) {
        self.change(store, |window| window.told_bytes = (bytes > 0).then_some(bytes));
    }

    /// The size of the window for a store.
    pub fn bytes(&self, store: StoreId) -> u64 {
        let state = self.state.lock();
        state.stores.get(&store).and_then(|window| window.told_bytes).or(state.default_bytes).unwrap_or(u64::MAX)
    }

    /// Asks for bytes. If the permit is not granted at once, [`take_granted`](Self::take_granted) names the region
    /// later.
    pub fn ask(self: &Arc<Self>, store: StoreId, region: RegionId, bytes: u64, urgency: Urgency) -> SendPermit {
        let state = &mut *self.state.lock();
        state.last_number += 1;
        let place = (urgency, state.last_number);
        let window = state.stores.entry(store).or_default();
        let is_first = window.waiting.first_key_value().is_none_or(|(first, _)| place < *first);
        if is_first && window.fits(bytes, state.default_bytes) {
            window.used_bytes += bytes;
        } else {
            window.waiting.insert(place, (region, bytes));
        }
        SendPermit { windows: Arc::clone(self), store, place, bytes }
    }

    /// The regions whose waiting permits were granted since the last call. The caller must wake them.
    #[inline]
    pub fn take_granted(&self) -> Vec<RegionId> {
        if !self.has_granted.load(Ordering::Acquire) {
            return Vec::new();
        }
        let mut state = self.state.lock();
        self.has_granted.store(false, Ordering::Release);
        std::mem::take(&mut state.granted)
    }

    /// Changes a window, and grants the permits that fit afterwards.
    fn change(&self, store: StoreId, change: impl FnOnce(&mut Window)) {
        let state = &mut *self.state.lock();
        let window = state.stores.entry(store).or_default();
        change(window);
        while let Some((&place, &(region, bytes))) = window.waiting.first_key_value()
            && window.fits(bytes, state.default_bytes)
        {
            window.waiting.remove(&place);
            window.used_bytes += bytes;
            state.granted.push(region);
            self.has_granted.store(true, Ordering::Release);
        }
    }
}

impl Window {
    /// An empty window takes any permit, so the largest entry fits.
    fn fits(&self, bytes: u64, default_bytes: Option<u64>) -> bool {
        self.used_bytes == 0 || self.told_bytes.or(default_bytes).is_none_or(|size| self.used_bytes + bytes <= size)
    }
}

impl SendPermit {
    /// Whether the bytes may be read and sent.
    pub fn is_granted(&self) -> bool {
        let state = self.windows.state.lock();
        state.stores.get(&self.store).is_none_or(|window| !window.waiting.contains_key(&self.place))
    }

    /// Moves a waiting permit among those of another urgency.
    pub fn set_urgency(&mut self, urgency: Urgency) {
        let old = self.place;
        let new = (urgency, old.1);
        self.place = new;
        self.windows.change(self.store, |window| {
            let waiting = window.waiting.remove(&old);
            window.waiting.extend(waiting.map(|waiting| (new, waiting)));
        });
    }

    /// Replaces the estimate of a granted permit by the bytes that were sent.
    pub fn resize(&mut self, bytes: u64) {
        let estimate = std::mem::replace(&mut self.bytes, bytes);
        self.windows.change(self.store, |window| {
            assert!(
                !window.waiting.contains_key(&self.place),
                "entries were sent before their ticket was granted (H8)"
            );
            window.used_bytes = window.used_bytes - estimate + bytes;
        });
    }
}

impl Drop for SendPermit {
    fn drop(&mut self) {
        self.windows.change(self.store, |window| {
            if window.waiting.remove(&self.place).is_none() {
                window.used_bytes -= self.bytes;
            }
        });
    }
}
