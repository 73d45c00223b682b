//! Planted bugs, which prove that the tests would find them.
//!
//! A rule that no test can break is a rule that no test checks. So a hook, [`planted!`](crate::planted!), breaks one rule at the
//! one place that keeps it, and the simulator must find the bug. Its list has all bugs but those for [`assert_found`].
//!
//! A bug is planted for one thread, because a simulated cluster runs on one thread. Only builds with the feature `planted` have
//! this switch. In other builds a hook is the constant `false`, and the compiler removes the code behind it. Only the simulator's
//! tests may enable the feature; `tools/tests/layers.rs` checks this.

use std::cell::Cell;

/// Whether this build can hold a planted bug.
pub const IS_BUILT_IN: bool = cfg!(feature = "planted");

thread_local! {
    static BUG: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Whether the bug of this name is planted on this thread.
#[macro_export]
macro_rules! planted {
    ($bug:literal) => {
        ($crate::planted::IS_BUILT_IN && $crate::planted::current() == Some($bug))
    };
}

/// The bug that is planted on this thread.
#[inline]
pub fn current() -> Option<&'static str> {
    BUG.get()
}

/// Plants a bug, or none, on this thread until the result is dropped.
pub fn plant(bug: Option<&'static str>) -> Planted {
    Planted { before: BUG.replace(bug) }
}

/// Requires that a test fails with a bug. For rules whose code no checker of the simulator watches.
///
/// # Panics
/// If the test passes. It always does in a build without planted bugs, so run it with `make test`.
pub fn assert_found(bug: &'static str, test: fn()) {
    let _bug = plant(Some(bug));
    assert!(std::panic::catch_unwind(test).is_err(), "the test passes with {bug}; built in: {IS_BUILT_IN}");
}

/// Keeps a bug planted.
#[must_use = "the bug ends with this value"]
#[derive(Debug)]
pub struct Planted {
    before: Option<&'static str>,
}

impl Drop for Planted {
    fn drop(&mut self) {
        BUG.set(self.before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_is_planted_alone_or_not_at_all() {
        let bug = plant(Some("one"));
        assert_eq!(planted!("one"), IS_BUILT_IN);
        assert!(!planted!("another"));
        drop(bug);
        assert!(!planted!("one"));
    }
}
