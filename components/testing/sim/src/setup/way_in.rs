//! The ways of a cluster to its coordinator.

use std::fmt;
use std::str::FromStr;

use crate::chance::Dice;

/// Where a cluster of servers has its coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WayIn {
    /// In a process of its own.
    Single,
    /// In the stores, from `ctl init` on.
    Init,
    /// In a process of its own, until it moves into the stores during the faults.
    MoveIn,
}

impl WayIn {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Single, Self::Init, Self::MoveIn];

    /// The choice of a seed. Half of all seeds take `init`, which is the ordinary way.
    pub fn of_seed(seed: u64) -> Self {
        *Dice::fork(seed, "way in", 0).pick(&[Self::Single, Self::Init, Self::Init, Self::MoveIn])
    }
}

impl fmt::Display for WayIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Single => "single",
            Self::Init => "init",
            Self::MoveIn => "move-in",
        })
    }
}

impl FromStr for WayIn {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let way = Self::ALL.into_iter().find(|way| way.to_string() == name);
        way.ok_or_else(|| format!("there is no way in {name:?}; there are single, init and move-in"))
    }
}
