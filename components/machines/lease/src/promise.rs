//! One promise, as each of its two stores sees it. All regions of a store share these objects.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use types::Uptime;

/// A random number that stands for one process of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Life(pub u64);

/// The number of a promise. A store never uses a number twice.
pub type PromiseNumber = NonZeroU64;

/// A promise that this store has given.
#[derive(Debug)]
pub struct Promise {
    /// Its number.
    pub number: PromiseNumber,
    /// The process that got the promise.
    pub to: Life,
    ended: AtomicBool,
}

impl Promise {
    pub(crate) fn new(number: PromiseNumber, to: Life) -> Self {
        Self { number, to, ended: AtomicBool::new(false) }
    }

    /// Whether the promise has ended. No lease rests on an ended promise.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub(crate) fn end(&self) {
        let had_ended = self.ended.swap(true, Ordering::Release);
        assert!(!had_ended, "promise {} ended twice (P2)", self.number);
    }
}

/// A promise that this store has got.
#[derive(Debug)]
pub struct Support {
    /// The number of the promise.
    pub number: PromiseNumber,
    end: AtomicU64,
}

impl Support {
    pub(crate) fn new(number: PromiseNumber, end: Uptime) -> Self {
        Self { number, end: AtomicU64::new(end.0) }
    }

    /// Whether the other store certainly still kept the promise at this moment of this store's clock.
    pub fn holds(&self, at: Uptime) -> bool {
        at.0 < self.end.load(Ordering::Acquire)
    }

    pub(crate) fn extend(&self, end: Uptime) {
        self.end.fetch_max(end.0, Ordering::AcqRel);
    }
}
