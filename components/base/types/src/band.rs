//! The bands of timestamps, which tell the timestamps of a new primary from those of the old one (M19).
//!
//! After a failover, the old primary may run on. Its clients then hold etcd revisions that the new primary has never
//! given, but that are as recent as its own. A watch that resumed at such a revision would miss changes without an
//! error. So the two clusters use different halves of the logical part of a timestamp, which counts within a
//! millisecond. For example, the old primary counts from 1, and the new one from 2,305. The etcd port of the new
//! primary answers "compacted" to a revision with the logical part 7.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A cluster begins each millisecond this far within its band. So a revision stays in the band if a client subtracts a
/// small number from it.
const HEADROOM: u32 = 256;

/// One half of the logical parts that an etcd revision can have. A cluster without a band counts from 1, so its
/// timestamps lie in the lower half, unless it gives two million of them in a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Band {
    /// The logical parts from 1 to 2,047.
    Lower = 1,
    /// The logical parts from 2,048 to 4,094.
    Upper = 2,
}

impl Band {
    /// Returns the band for a cluster that takes over from a primary with the band `old`.
    pub fn after(old: Option<Self>) -> Self {
        if old == Some(Self::Upper) { Self::Lower } else { Self::Upper }
    }

    /// The logical parts of this band. No band has 0 or 4,095, because each cluster may show a resolved ts at the end
    /// of a millisecond, and a client adds 1 to that.
    pub const fn logical_parts(self) -> Range<u32> {
        match self {
            Self::Lower => 1..2048,
            Self::Upper => 2048..4095,
        }
    }

    /// The TSO gives the logical parts above this one.
    pub const fn floor(self) -> u32 {
        self.logical_parts().start + HEADROOM
    }

    /// The number that stands for a band in a record or a message. Zero stands for none.
    pub fn number(band: Option<Self>) -> u64 {
        band.map_or(0, |band| band as u64)
    }

    /// The reverse of [`number`](Self::number).
    pub fn of_number(number: u64) -> Option<Self> {
        [Self::Lower, Self::Upper].into_iter().find(|band| *band as u64 == number)
    }
}
