//! Mutation testing: planted bugs, which prove that the tests would find them.
//!
//! A checker that finds nothing proves nothing. So a hook, [`planted!`](crate::planted!), breaks one rule at the place
//! that keeps it, and a checker of the simulator must find the bug. A hook is one statement, and the rule reads whole
//! without it.
//!
//! A bug is planted for one thread, because a simulated cluster runs on one thread. Only builds with the feature
//! `planted` have this switch. In other builds a hook is the constant `false`, and the compiler removes the code behind
//! it. Only the simulator's tests may enable the feature; `tools/tests/layers.rs` checks this.

use std::cell::Cell;

/// Whether this build can hold a planted bug.
pub const IS_BUILT_IN: bool = cfg!(feature = "planted");

thread_local! {
    static BUG: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Whether the bug of this name is planted on this thread.
///
/// As a statement, `planted!(name, variable = value);` gives a variable a wrong value while the bug is planted.
#[macro_export]
macro_rules! planted {
    ($bug:literal) => {
        ($crate::planted::IS_BUILT_IN && $crate::planted::current() == Some($bug))
    };
    ($bug:literal, $variable:ident = $wrong:expr) => {
        let $variable = if $crate::planted!($bug) { $wrong } else { $variable };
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
        let value = 1;
        planted!("one", value = 2);
        planted!("another", value = 3);
        assert_eq!(value, if IS_BUILT_IN { 2 } else { 1 });
        drop(bug);
        assert!(!planted!("one"));
    }
}
