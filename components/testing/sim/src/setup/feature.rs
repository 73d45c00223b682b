//! Parts of the product that only some runs use.

use std::fmt;
use std::str::FromStr;

use super::api::Api;

macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident: $name:literal with $api:ident;)*) => {
        /// A part of the product with clients and checkers of its own. A run has at most one, under any profile of
        /// faults.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$feature),*];

            /// The name, as it is written on the command line.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$feature => $name,)*
                }
            }

            /// The api that the feature needs.
            pub const fn api(self) -> Api {
                match self {
                    $(Self::$feature => Api::$api,)*
                }
            }
        }
    };
}

features! {
    /// Raw keys expire, under one wrong clock. Some stores get the setting late.
    Expiry: "expiry" with Raw;
    /// Clients use key leases and locks, and each store runs a reaper.
    Leases: "leases" with Txn;
    /// Watchers follow the changes of ranges.
    Watches: "watches" with Txn;
    /// A follower keeps a log backup.
    Backups: "backups" with Txn;
    /// Most reads of transactions go to any replica first, and some are stale.
    Replicas: "replicas" with Txn;
    /// Embedded members keep copies of ranges of raw keys. The profiles `idle`, `balance` and `disaster` have no such
    /// members.
    Notices: "notices" with Raw;
    /// Clients use etcd's API, each through a front in its own process.
    Etcd: "etcd" with Txn;
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Feature {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let names = || Vec::from_iter(Self::ALL.iter().map(|feature| feature.name())).join(", ");
        let found = Self::ALL.iter().copied().find(|feature| feature.name() == name);
        found.ok_or_else(|| format!("there is no feature {name:?}; there are {}", names()))
    }
}
