//! The ways in which a region can be unhealthy.

use serde::{Deserialize, Serialize};

/// What can be wrong with a region. A region has at most one of the first three.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RegionCondition {
    /// Most of its voters are silent, or they elect no leader.
    NoQuorum,
    /// It has waited for a merge for long.
    Frozen,
    /// It has a leader, and its writes are not committed or not applied.
    Stalled,
    /// It has fewer working voters than it should have.
    LacksReplica,
    /// Its voters break the isolation level, or most of them are in one zone.
    NotIsolated,
}

impl RegionCondition {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::NoQuorum, Self::Frozen, Self::Stalled, Self::LacksReplica, Self::NotIsolated];

    /// Its name in JSON, in metrics and on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoQuorum => "no-quorum",
            Self::Frozen => "frozen",
            Self::Stalled => "stalled",
            Self::LacksReplica => "lacks-replica",
            Self::NotIsolated => "not-isolated",
        }
    }
}

/// How many regions have each condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts(pub(crate) [usize; RegionCondition::ALL.len()]);

impl Counts {
    /// The regions with a condition.
    pub const fn of(self, condition: RegionCondition) -> usize {
        self.0[condition as usize]
    }
}

impl Serialize for Counts {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(RegionCondition::ALL.map(|condition| (condition, self.of(condition))))
    }
}
