//! Ids that never repeat. Stores, regions and peers take them from one sequence.
//!
//! The coordinator gives ids only up to a durable *bound*. Ids must not repeat even if the coordinator's disk is lost
//! and a new coordinator is made from what the stores know. So they come in *blocks* of a million. Every answer to a
//! heartbeat tells a store the bound, and the store keeps it on disk. The coordinator begins a block only when every
//! connected store has stored a bound of the block before, or a newer one. So the last given id is at most one block
//! above the bound of any of those stores. The new coordinator continues two blocks above that bound.

use crate::contract::error::CoordinatorError;

/// The most ids that one request may ask for.
pub(crate) const MAX_IDS: u32 = 100_000;

/// The largest bound that is ever written.
pub(crate) const LAST_BOUND: u64 = u64::MAX - RESERVE_STEP;

/// How many ids are reserved by one write.
pub(crate) const RESERVE_STEP: u64 = 1000;

/// When fewer reserved ids than this are left, more are reserved in advance. A heartbeat that needs an id for a new
/// peer cannot wait for a write.
pub(crate) const RESERVE_LOW: u64 = 200;

/// The number of ids in a block. It is small enough that ids keep few digits, although the loss of a coordinator skips
/// up to two blocks. It is large enough that the stores send a heartbeat before a block is used up.
pub const BLOCK: u64 = 1_000_000;

/// Returns the first id of the block that lies `blocks` blocks after the block of `bound`.
pub const fn blocks_behind(bound: u64, blocks: u64) -> u64 {
    (bound / BLOCK).saturating_add(blocks).saturating_mul(BLOCK)
}

/// Returns the largest bound that may be written, if the present bound is `bound` and every connected store has stored
/// at least `known`.
pub(crate) fn ceiling(bound: u64, known: u64) -> u64 {
    (blocks_behind(bound, 1) - 1).max(blocks_behind(known, 2) - 1)
}

/// Holds the next id to give. Ids up to a *bound* are reserved durably. An id beyond the bound must not be given to a
/// caller before a larger bound is durable. If that write fails, the id is never used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdAllocator {
    next: u64,
}

impl IdAllocator {
    /// Creates an allocator that continues above a durable bound.
    pub(crate) fn resume(bound: u64) -> Self {
        Self { next: bound + 1 }
    }

    /// Returns whether the next `count` ids lie at or below `bound`.
    pub(crate) fn fits(&self, count: u64, bound: u64) -> bool {
        self.next.checked_add(count).is_some_and(|behind| behind - 1 <= bound)
    }

    /// Returns whether the reserved ids are nearly used up.
    pub(crate) fn is_low(&self, bound: u64) -> bool {
        self.next.saturating_add(RESERVE_LOW) > bound && self.next < self.bound_ahead()
    }

    /// Returns the bound that would reserve the next `RESERVE_STEP` ids.
    pub(crate) fn bound_ahead(&self) -> u64 {
        self.next.saturating_add(RESERVE_STEP).min(LAST_BOUND)
    }

    /// Takes one id of the reserve, if there is one.
    pub(crate) fn take_reserved(&mut self, bound: u64) -> Option<u64> {
        if self.fits(1, bound) { self.take(1).ok() } else { None }
    }

    /// Takes `count` ids and returns the last of them.
    ///
    /// # Errors
    /// `Exhausted` when there are none left.
    pub(crate) fn take(&mut self, count: u64) -> Result<u64, CoordinatorError> {
        // Keep some ids free at the top, so that a bound above any given id can be written.
        let last_possible = u64::MAX - 2 * RESERVE_STEP;
        let behind = self.next.checked_add(count).filter(|behind| *behind <= last_possible);
        self.next = behind.ok_or(CoordinatorError::Exhausted { what: "ids" })?;
        Ok(self.next - 1)
    }

    /// Returns whether this leader or an earlier one may have given the id.
    pub(crate) fn knows(&self, id: u64) -> bool {
        id != 0 && id < self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goes_on_behind_the_bound() {
        let mut ids = IdAllocator::resume(0);
        assert!(!ids.knows(1) && !ids.fits(1, 0));
        assert_eq!(ids.take(3), Ok(3));
        assert!(ids.knows(1) && ids.knows(3) && !ids.knows(4) && !ids.knows(0));
        assert!(ids.fits(7, 10) && !ids.fits(8, 10));
        assert_eq!(IdAllocator::resume(10).take(1), Ok(11));
    }

    #[test]
    fn the_reserve_is_filled_before_it_is_empty() {
        let mut ids = IdAllocator::resume(0);
        assert!(ids.is_low(0) && ids.take_reserved(0).is_none());
        let bound = ids.bound_ahead();
        let given = (0..).take_while(|_| ids.take_reserved(bound).is_some() && !ids.is_low(bound)).count() as u64;
        assert_eq!(given + RESERVE_LOW, RESERVE_STEP);
        assert!(!IdAllocator::resume(LAST_BOUND).is_low(LAST_BOUND), "there is nothing left to reserve");
    }

    /// The ids after the loss of the coordinator lie above all earlier ones, whichever bound a connected store has
    /// stored last.
    #[test]
    fn no_bound_comes_within_two_blocks_of_what_is_known() {
        for known in [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 7 * BLOCK + 5] {
            for bound in [known, known + BLOCK - 1, known + BLOCK] {
                let ceiling = ceiling(bound, known);
                assert!(ceiling >= bound, "a block that was begun may be used up");
                assert!(ceiling < blocks_behind(known, 2), "{bound} with {known} known");
            }
        }
        assert_eq!(ceiling(5 * BLOCK, 0), 6 * BLOCK - 1, "no other is begun");
        assert!(ceiling(0, u64::MAX) > LAST_BOUND);
    }

    #[test]
    fn the_end_is_an_error_and_takes_nothing() {
        let mut ids = IdAllocator::resume(u64::MAX - 2 * RESERVE_STEP - 3);
        assert_eq!(ids.take(5), Err(CoordinatorError::Exhausted { what: "ids" }));
        assert_eq!(ids.take(1), Ok(u64::MAX - 2 * RESERVE_STEP - 2));
    }
}
