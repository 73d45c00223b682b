//! The sources of operators.

/// Who wanted an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A checker.
    Checker,
    /// People, by an admin request.
    People,
    /// A scheduler.
    Scheduler(Scheduler),
}

impl Origin {
    /// Its name, as the ecosystem's tools show it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Checker => "checker",
            Self::People => "admin",
            Self::Scheduler(_) => "scheduler",
        }
    }
}

/// A scheduler. The first three balance one score each. The last two take all leaders from a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scheduler {
    /// Balances the requests to hot regions.
    Load,
    /// Balances the share of each disk that replicas take.
    Fill,
    /// Balances the number of leaders.
    Leaders,
    /// Takes the leaders from slow stores.
    Slow,
    /// Takes the leaders from the stores that people have named.
    Evict,
}

impl Scheduler {
    /// All schedulers. `as usize` gives a scheduler's index.
    pub const ALL: [Self; 5] = [Self::Load, Self::Fill, Self::Leaders, Self::Slow, Self::Evict];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Fill => "fill",
            Self::Leaders => "leaders",
            Self::Slow => "slow",
            Self::Evict => "evict",
        }
    }

    /// The scheduler of this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scheduler| scheduler.name() == name)
    }

    /// The name of its operators.
    pub const fn operator_name(self) -> &'static str {
        match self {
            Self::Load => "balance-load",
            Self::Fill => "balance-fill",
            Self::Leaders => "balance-leaders",
            Self::Slow => "evict-slow-leader",
            Self::Evict => "evict-leader",
        }
    }

    /// Whether it takes all leaders from a store.
    pub const fn evicts(self) -> bool {
        matches!(self, Self::Slow | Self::Evict)
    }
}
