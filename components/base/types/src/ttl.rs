//! The time to live of a raw key.

use std::time::Duration;

/// How errors name the setting that lets a store keep keys that expire (X7).
pub const TTL_SETTING: &str = "storage.enable-ttl = true (embedded: Config::expiry)";

/// How long a key lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ttl {
    /// The key does not exist.
    Absent,
    /// The key has no end.
    Forever,
    /// The key expires after this time, which is a millisecond at least.
    Left(Duration),
}

impl Ttl {
    /// As a number of units, rounded up: `None` without the key, and 0 for no end.
    #[doc(hidden)]
    pub fn in_units(self, unit: Duration) -> Option<u64> {
        match self {
            Self::Absent => None,
            Self::Forever => Some(0),
            Self::Left(left) => Some(units(left, unit)),
        }
    }

    /// Reads what [`in_units`](Self::in_units) gives.
    #[doc(hidden)]
    pub fn from_number(number: Option<u64>, duration: fn(u64) -> Duration) -> Self {
        number.map_or(Self::Absent, |number| if number == 0 { Self::Forever } else { Self::Left(duration(number)) })
    }
}

/// A time to live in milliseconds, rounded up. Never 0, which stands for no end. A huge time saturates.
pub fn ttl_ms(ttl: Duration) -> u64 {
    units(ttl, Duration::from_millis(1))
}

fn units(time: Duration, unit: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(unit.as_nanos())).unwrap_or(u64::MAX).max(1)
}
