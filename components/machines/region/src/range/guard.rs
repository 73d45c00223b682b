//! When a peer's data are complete for its region's range: the machine's side of a [`RangeGuard`] (V2).

use std::sync::Arc;

use types::{LogIndex, RegionDescriptor};

use crate::contract::{EndFlag, RangeGuard};

/// Whether a peer's data may be read.
#[derive(Debug)]
pub(super) enum GuardState {
    /// The data are complete, until the flag is set.
    Complete(Arc<EndFlag>),
    /// A change of the range at this index is on its way through apply. Reads wait until it is adopted.
    Splitting(LogIndex),
    /// The region ends in its neighbour, unless it thaws. A split after the thaw may be on its way already, at this
    /// index.
    Frozen(Option<LogIndex>),
    /// This machine serves no more reads.
    Over,
}

impl GuardState {
    pub(super) fn new() -> Self {
        Self::Complete(Arc::default())
    }

    /// The guard for new readers.
    pub(super) fn range_guard(&self, descriptor: &Arc<RegionDescriptor>) -> Option<RangeGuard> {
        match self {
            Self::Complete(ended) => Some(RangeGuard::new(Arc::clone(descriptor), Arc::clone(ended))),
            Self::Splitting(_) | Self::Frozen(_) | Self::Over => None,
        }
    }

    /// Whether the data are not complete now, and may be again.
    pub(super) fn may_return(&self) -> bool {
        matches!(self, Self::Splitting(_) | Self::Frozen(_))
    }

    /// A split is about to go to apply, or to be adopted.
    pub(super) fn split(&mut self, index: LogIndex) {
        match self {
            Self::Complete(_) | Self::Splitting(_) => self.end(Self::Splitting(index)),
            Self::Frozen(split) => *split = Some(index),
            Self::Over => {}
        }
    }

    /// The region is frozen.
    pub(super) fn freeze(&mut self) {
        match *self {
            Self::Complete(_) => self.end(Self::Frozen(None)),
            Self::Splitting(split) => *self = Self::Frozen(Some(split)),
            Self::Frozen(_) | Self::Over => {}
        }
    }

    /// The region has thawed.
    pub(super) fn thaw(&mut self) {
        if let Self::Frozen(split) = *self {
            *self = split.map_or_else(Self::new, Self::Splitting);
        }
    }

    /// Everything up to an index is applied and adopted.
    pub(super) fn applied(&mut self, index: LogIndex) {
        match *self {
            Self::Splitting(split) if split <= index => *self = Self::new(),
            Self::Frozen(Some(split)) if split <= index => *self = Self::Frozen(None),
            _ => {}
        }
    }

    /// The data are not to be read any more.
    pub(super) fn give_up(&mut self) {
        self.end(Self::Over);
    }

    fn end(&mut self, next: Self) {
        if let Self::Complete(ended) = std::mem::replace(self, next) {
            ended.set();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_extent_ends_with_a_split_and_another_begins_behind_it() {
        let mut state = GuardState::new();
        let region = Arc::default();
        let before = state.range_guard(&region).unwrap();
        state.split(LogIndex(7));
        assert!(before.has_ended() && state.may_return() && state.range_guard(&region).is_none());
        state.split(LogIndex(9));
        state.applied(LogIndex(8));
        assert!(state.may_return(), "the second one is on its way");
        state.applied(LogIndex(9));
        assert!(before.has_ended() && !state.range_guard(&region).unwrap().has_ended());
    }

    #[test]
    fn a_frozen_region_has_no_extent_until_its_thaw() {
        let mut state = GuardState::new();
        let region = Arc::default();
        let before = state.range_guard(&region).unwrap();
        state.split(LogIndex(7));
        state.freeze();
        state.split(LogIndex(8));
        state.applied(LogIndex(8));
        assert!(before.has_ended() && state.range_guard(&region).is_none(), "entries after the freeze change nothing");
        state.thaw();
        assert!(!state.range_guard(&region).unwrap().has_ended());
    }

    #[test]
    fn a_thaw_begins_no_extent_while_a_later_split_is_on_its_way() {
        // The split at 9 goes to apply before the freeze at 7 is adopted, or after that.
        for is_early in [true, false] {
            let mut state = GuardState::new();
            let region = Arc::default();
            state.split(LogIndex(if is_early { 9 } else { 7 }));
            state.freeze();
            state.applied(LogIndex(7));
            if !is_early {
                state.split(LogIndex(9));
            }
            state.thaw();
            state.applied(LogIndex(8));
            assert!(state.range_guard(&region).is_none(), "{is_early}");
            state.applied(LogIndex(9));
            assert!(state.range_guard(&region).is_some(), "{is_early}");
        }
    }

    #[test]
    fn what_is_given_up_does_not_come_back() {
        let mut state = GuardState::new();
        let region = Arc::default();
        let range_guard = state.range_guard(&region).unwrap();
        state.give_up();
        state.split(LogIndex(7));
        state.applied(LogIndex(7));
        assert!(range_guard.has_ended() && state.range_guard(&region).is_none() && !state.may_return());
    }
}
