//! MVCC timestamps of transactions.

use std::fmt;
use std::time::Duration;

/// A moment in the order of all transactions: `physical_ms << 18 | logical`, as in TiKV.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// How many bits count within a millisecond.
    pub const LOGICAL_BITS: u32 = 18;
    /// The largest count within a millisecond.
    pub const MAX_LOGICAL: u32 = (1 << Self::LOGICAL_BITS) - 1;
    /// Before all timestamps. The protocol uses it for "none".
    pub const ZERO: Self = Self(0);
    /// After all timestamps. A read at it sees the newest versions.
    pub const MAX: Self = Self(u64::MAX);

    /// The timestamp with these parts. `logical` must be below 2¹⁸.
    pub const fn from_parts(physical_ms: u64, logical: u32) -> Self {
        Self(physical_ms << Self::LOGICAL_BITS | logical as u64)
    }

    /// The bare number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Milliseconds since the Unix epoch, by the oracle's clock.
    pub const fn physical_ms(self) -> u64 {
        self.0 >> Self::LOGICAL_BITS
    }

    /// The count within the millisecond.
    pub const fn logical(self) -> u32 {
        self.0 as u32 & Self::MAX_LOGICAL
    }

    /// Whether an oracle can give this timestamp. Clients with signed numbers write 2⁶³ − 1 for [`MAX`](Self::MAX).
    pub const fn is_finite(self) -> bool {
        self.0 < i64::MAX as u64
    }

    /// The next timestamp; `MAX` stays.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The timestamp that is so much later, in whole milliseconds; at most `MAX`.
    #[must_use]
    pub fn plus(self, time: Duration) -> Self {
        Self(self.0.saturating_add(ticks(time)))
    }

    /// The timestamp that is so much earlier, in whole milliseconds; at least `ZERO`.
    #[must_use]
    pub fn minus(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(ticks(time)))
    }

    /// The time from an earlier timestamp to this one; zero if that one is not earlier.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.physical_ms().saturating_sub(earlier.physical_ms()))
    }
}

fn ticks(time: Duration) -> u64 {
    u64::try_from(time.as_millis() << Timestamp::LOGICAL_BITS).unwrap_or(u64::MAX)
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_keeps_the_logical_part_and_saturates() {
        let timestamp = Timestamp::from_parts(5_000, 7);
        let later = timestamp.plus(Duration::from_secs(2));
        assert_eq!((later.physical_ms(), later.logical()), (7_000, 7));
        assert_eq!((later.since(timestamp), timestamp.since(later)), (Duration::from_secs(2), Duration::ZERO));
        assert_eq!((timestamp.plus(Duration::MAX), timestamp.minus(Duration::MAX)), (Timestamp::MAX, Timestamp::ZERO));
        assert!(later.is_finite() && !Timestamp(i64::MAX as u64).is_finite());
    }
}
