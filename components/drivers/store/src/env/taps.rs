//! The listeners to the changes of the store's data (W9). Without any, a batch of apply costs one look at a flag.

use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use engine::StateOp;
use layer::Tap;
use parking_lot::RwLock;
use types::KeyRange;

/// The taps of a store. Their owners bound their number.
#[derive(Default)]
pub(crate) struct Taps {
    is_on: AtomicBool,
    all: RwLock<Vec<Weak<dyn Tap>>>,
}

impl Taps {
    /// Feeds a tap for as long as it lives.
    pub(crate) fn add(&self, tap: Weak<dyn Tap>) {
        self.change(Some(tap));
        // With the fence in `tell`: a write is in the caller's next snapshot, or finds the tap on.
        fence(Ordering::SeqCst);
    }

    /// See [`Tap::written`].
    pub(crate) fn written(&self, changes: &[StateOp]) {
        self.tell(&|tap| tap.written(changes));
    }

    /// See [`Tap::replaced`].
    pub(crate) fn replaced(&self, range: &KeyRange) {
        if !range.is_empty() {
            self.tell(&|tap| tap.replaced(range));
        }
    }

    fn tell(&self, news: &dyn Fn(&dyn Tap)) {
        fence(Ordering::SeqCst);
        if !self.is_on.load(Ordering::Relaxed) {
            return;
        }
        let mut has_dead = false;
        for tap in self.all.read().iter() {
            match tap.upgrade() {
                Some(tap) => news(&*tap),
                None => has_dead = true,
            }
        }
        if has_dead {
            self.change(None);
        }
    }

    fn change(&self, new: Option<Weak<dyn Tap>>) {
        let mut all = self.all.write();
        all.retain(|tap| tap.strong_count() > 0);
        all.extend(new);
        self.is_on.store(!all.is_empty(), Ordering::Relaxed);
    }
}
