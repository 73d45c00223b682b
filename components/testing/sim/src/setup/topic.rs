//! What a run may be about.

use std::fmt;
use std::str::FromStr;

/// What a run may be about: something that chance alone brings too seldom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The children of a region come to a store that waits for the region's snapshot.
    SplitBehindSnapshot = 11,
    /// A peer is removed while its machine is off.
    RemoveFallen = 12,
    /// A peer is left to a snapshot while its machine is off.
    LeaveBehind = 13,
    /// A peer that applies nothing is removed, or left to a snapshot, behind a split.
    Overtake = 14,
    /// Regions end in their neighbours.
    Merge = 15,
    /// A member misses the merges of its region, and is left to a snapshot.
    MissMerges = 16,
    /// Disks fill up.
    SmallDisks,
    /// A machine is off while its regions are written to.
    LongAbsence,
    /// A store dies and is told to leave before the coordinator has heard of its voter.
    Burial,
    /// The disk of one store is slow for many seconds.
    SlowDisk,
    /// In the profile `static`: the members ask for `replicas`, and one loses its disk before it has registered.
    Replicas,
    /// In the profile `static`: the cluster grows to 30 members and shrinks again, while the faults go on.
    Growth,
    /// After the faults, one mild fault lasts, and the clients must be served meanwhile.
    Lasting,
}

impl Topic {
    /// Every topic.
    pub const ALL: [Self; 13] = [
        Self::SplitBehindSnapshot,
        Self::RemoveFallen,
        Self::LeaveBehind,
        Self::Overtake,
        Self::Merge,
        Self::MissMerges,
        Self::SmallDisks,
        Self::LongAbsence,
        Self::Burial,
        Self::SlowDisk,
        Self::Replicas,
        Self::Growth,
        Self::Lasting,
    ];

    /// The name, as it is written on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SplitBehindSnapshot => "split-behind-snapshot",
            Self::RemoveFallen => "remove-fallen",
            Self::LeaveBehind => "leave-behind",
            Self::Overtake => "overtake",
            Self::Merge => "merge",
            Self::MissMerges => "miss-merges",
            Self::SmallDisks => "small-disks",
            Self::LongAbsence => "long-absence",
            Self::Burial => "burial",
            Self::SlowDisk => "slow-disk",
            Self::Replicas => "replicas",
            Self::Growth => "growth",
            Self::Lasting => "lasting",
        }
    }

    /// The number of the move that brings it.
    pub(crate) fn number(self) -> Option<usize> {
        match self {
            Self::SmallDisks | Self::Burial | Self::SlowDisk | Self::Replicas | Self::Growth | Self::Lasting => None,
            Self::LongAbsence => Some(Self::LeaveBehind as usize),
            others => Some(others as usize),
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Topic {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let names = || Self::ALL.map(Self::name).join(", ");
        let found = Self::ALL.into_iter().find(|topic| topic.name() == name);
        found.ok_or_else(|| format!("there is no topic {name:?}; there are {}", names()))
    }
}
