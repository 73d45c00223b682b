//! Whether a peer's data are complete for its region's range.
//!
//! A reader takes an [`RangeGuard`], reads the region's data, and *then* checks whether the extent has ended (V1). An
//! extent ends *before* an event that makes it untrue (V2). So if the extent has not ended, the reader has seen the
//! region's data, although apply, snapshots and removals continue during the read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use types::{LogIndex, RegionDescriptor};

/// Says that a peer's data are whole for its region's range. One object for all who read under it: it is ended, never
/// changed.
#[derive(Clone, Debug)]
pub struct RangeGuard {
    /// The region.
    pub descriptor: Arc<RegionDescriptor>,
    ended: Arc<AtomicBool>,
}

impl RangeGuard {
    /// Whether anything may have happened that makes it untrue. To be asked behind the read that it is about.
    pub fn has_ended(&self) -> bool {
        // What was read before must not be read behind the flag.
        fence(Ordering::Acquire);
        self.ended.load(Ordering::Acquire)
    }
}

/// Whether a peer's data may be read.
#[derive(Debug)]
pub(crate) enum GuardState {
    /// They are whole, until this says that they are not.
    Whole(Arc<AtomicBool>),
    /// A split at this index is on its way through apply: reads wait until it is adopted.
    Splitting(LogIndex),
    /// The region ends in its neighbour, unless it thaws. A split behind the thaw may be on its way already, at this index.
    Frozen(Option<LogIndex>),
    /// They are not, or not for long, and this `RawNode` does not see them whole again.
    Over,
}

impl GuardState {
    pub(crate) fn new() -> Self {
        Self::Whole(Arc::default())
    }

    /// What readers hold on to from now on.
    pub(crate) fn range_guard(&self, descriptor: &Arc<RegionDescriptor>) -> Option<RangeGuard> {
        match self {
            Self::Whole(ended) => Some(RangeGuard { descriptor: Arc::clone(descriptor), ended: Arc::clone(ended) }),
            Self::Splitting(_) | Self::Frozen(_) | Self::Over => None,
        }
    }

    /// Whether they are not whole now, and may be again.
    pub(crate) fn may_return(&self) -> bool {
        matches!(self, Self::Splitting(_) | Self::Frozen(_))
    }

    /// A split is about to go to apply, or to be adopted.
    pub(crate) fn split(&mut self, index: LogIndex) {
        match self {
            Self::Whole(_) | Self::Splitting(_) => self.end(Self::Splitting(index)),
            Self::Frozen(split) => *split = Some(index),
            Self::Over => {}
        }
    }

    /// The region is frozen.
    pub(crate) fn freeze(&mut self) {
        match *self {
            Self::Whole(_) => self.end(Self::Frozen(None)),
            Self::Splitting(split) => *self = Self::Frozen(Some(split)),
            Self::Frozen(_) | Self::Over => {}
        }
    }

    /// The region has thawed.
    pub(crate) fn thaw(&mut self) {
        if let Self::Frozen(split) = *self {
            *self = split.map_or_else(Self::new, Self::Splitting);
        }
    }

    /// Everything up to an index is applied and adopted.
    pub(crate) fn applied(&mut self, index: LogIndex) {
        match *self {
            Self::Splitting(split) if split <= index => *self = Self::new(),
            Self::Frozen(Some(split)) if split <= index => *self = Self::Frozen(None),
            _ => {}
        }
    }

    /// The data are not to be read any more.
    pub(crate) fn give_up(&mut self) {
        self.end(Self::Over);
    }

    fn end(&mut self, next: Self) {
        if let Self::Whole(ended) = std::mem::replace(self, next) {
            ended.store(true, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_extent_ends_with_a_split_and_another_begins_behind_it() {
        let (mut whole, region) = (GuardState::new(), Arc::default());
        let before = whole.range_guard(&region).unwrap();
        whole.split(LogIndex(7));
        assert!(before.has_ended() && whole.may_return() && whole.range_guard(&region).is_none());
        whole.split(LogIndex(9));
        whole.applied(LogIndex(8));
        assert!(whole.may_return(), "the second one is on its way");
        whole.applied(LogIndex(9));
        assert!(before.has_ended() && !whole.range_guard(&region).unwrap().has_ended());
    }

    #[test]
    fn a_frozen_region_has_no_extent_until_its_thaw() {
        let (mut whole, region) = (GuardState::new(), Arc::default());
        let before = whole.range_guard(&region).unwrap();
        whole.split(LogIndex(7));
        whole.freeze();
        whole.split(LogIndex(8));
        whole.applied(LogIndex(8));
        assert!(before.has_ended() && whole.range_guard(&region).is_none(), "entries behind the freeze change nothing");
        whole.thaw();
        assert!(!whole.range_guard(&region).unwrap().has_ended());
    }

    #[test]
    fn a_thaw_begins_no_extent_while_a_later_split_is_on_its_way() {
        // The split at 9 goes to apply before the freeze at 7 is adopted, or after that.
        for is_early in [true, false] {
            let (mut whole, region) = (GuardState::new(), Arc::default());
            whole.split(LogIndex(if is_early { 9 } else { 7 }));
            whole.freeze();
            whole.applied(LogIndex(7));
            if !is_early {
                whole.split(LogIndex(9));
            }
            whole.thaw();
            whole.applied(LogIndex(8));
            assert!(whole.range_guard(&region).is_none(), "{is_early}");
            whole.applied(LogIndex(9));
            assert!(whole.range_guard(&region).is_some(), "{is_early}");
        }
    }

    #[test]
    fn what_is_given_up_does_not_come_back() {
        let (mut whole, region) = (GuardState::new(), Arc::default());
        let range_guard = whole.range_guard(&region).unwrap();
        whole.give_up();
        whole.split(LogIndex(7));
        whole.applied(LogIndex(7));
        assert!(range_guard.has_ended() && whole.range_guard(&region).is_none() && !whole.may_return());
    }
}
