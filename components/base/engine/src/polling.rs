//! The mark of threads that must not read user data (V5).
//!
//! A raft poller sends the heartbeats of all regions and syncs their logs. A read may wait for the disk, or pass a
//! million deleted keys, and on a poller all regions would wait with it. So pollers carry a mark, and on marked threads
//! the engines of tests refuse to read a user's column family.

use std::cell::Cell;
use std::marker::PhantomData;

use crate::state::Family;

thread_local! {
    static MARKS: Cell<u32> = const { Cell::new(0) };
}

/// This thread polls regions for as long as the guard lives.
#[must_use = "the mark goes with the guard"]
pub fn mark_poller() -> PollerMark {
    MARKS.set(MARKS.get() + 1);
    PollerMark(PhantomData)
}

/// See [`mark_poller`].
#[derive(Debug)]
pub struct PollerMark(PhantomData<*const ()>);

impl Drop for PollerMark {
    fn drop(&mut self) {
        MARKS.set(MARKS.get() - 1);
    }
}

/// Whether this thread polls regions at the moment.
pub fn is_poller() -> bool {
    MARKS.get() > 0
}

/// For the engines of tests, before they read.
///
/// # Panics
/// When a raft poller wants to read what users stored.
pub fn refuse_on_poller(family: Family) {
    let is_allowed = family == Family::Meta || !is_poller();
    assert!(is_allowed, "{family:?} is read on a raft poller (V5): ask the store for it, whose workers read");
}

#[cfg(test)]
mod tests {
    use types::ColumnFamily;

    use super::*;

    #[test]
    fn the_mark_goes_with_its_guard() {
        let reads = |family: Family| std::panic::catch_unwind(|| refuse_on_poller(family)).is_ok();
        let user = Family::User(ColumnFamily::Default);
        assert!(reads(user));
        let outer = mark_poller();
        let inner = mark_poller();
        drop(inner);
        assert!(!reads(user) && reads(Family::Meta));
        drop(outer);
        assert!(reads(user));
    }
}
