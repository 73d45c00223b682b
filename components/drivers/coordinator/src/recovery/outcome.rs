//! What a recovery tells people.

use std::fmt;
use std::time::Duration;

use types::{KeyRange, StoreId};

/// What a range of keys loses in a recovery, from the mildest to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// The writes that only failed stores had. The surviving replica is the newest one, as far as the survivors know.
    Newest,
    /// All writes since the surviving replica was left behind. Deleted keys return. A replica that differs from the
    /// others counts so too.
    Old,
    /// Everything: no survivor has a replica.
    All,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Newest => "newest",
            Self::Old => "old",
            Self::All => "all",
        })
    }
}

/// Where lost data come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Source {
    /// The store with the best replica, if there is one.
    pub store: Option<StoreId>,
    /// What the replica lacks.
    pub loss: Loss,
}

/// Keys that no region serves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostRange {
    /// The keys, as clients write them.
    pub range: KeyRange,
    /// Where their data come from.
    pub source: Source,
}

/// What a recovery would do, or has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// False if all keys are served, and no recovery without these stores has begun. Then nothing is changed. A static
    /// cluster also needs a recovery when several members have failed, because only then can it replace them.
    pub is_needed: bool,
    /// The stores that go on.
    pub survivors: Vec<StoreId>,
    /// The time since a survivor has heard a failed store, if a survivor remembers that.
    pub silence: Option<Duration>,
    /// Where the coordinator's records come from, if it has lost its quorum.
    pub coordinator: Option<Source>,
    /// The lost keys, in their order.
    pub lost: Vec<LostRange>,
    /// The keys of this recovery and of all earlier ones. They may need a restore from a backup.
    pub recovered: Vec<KeyRange>,
    /// How many stores the regions need to have all their replicas again.
    pub stores_to_add: usize,
}

impl Recovery {
    /// The worst loss; `None` if nothing is lost.
    pub fn loss(&self) -> Option<Loss> {
        self.lost.iter().map(|lost| lost.source).chain(self.coordinator).map(|source| source.loss).max()
    }
}
