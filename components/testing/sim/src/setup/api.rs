//! Which clients a run has.

use std::fmt;
use std::str::FromStr;

use types::ClusterKind;

use super::profile::Profile;

/// Which clients a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// Raw ones.
    Raw,
    /// Transactional ones.
    Txn,
    /// The cluster begins open, and a client of each kind races for the decision. The profiles `static` and `disaster`
    /// are transactional instead.
    Open,
}

impl Api {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Raw, Self::Txn, Self::Open];

    /// The kind with which a cluster of this profile begins.
    pub(crate) fn kind(self, profile: Profile) -> ClusterKind {
        match self {
            Self::Raw => ClusterKind::Raw,
            Self::Open if !matches!(profile, Profile::Static | Profile::Disaster) => ClusterKind::Open,
            Self::Txn | Self::Open => ClusterKind::TXN,
        }
    }
}

impl fmt::Display for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind(Profile::Calm).name())
    }
}

impl FromStr for Api {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let api = Self::ALL.into_iter().find(|api| api.to_string() == name);
        api.ok_or_else(|| format!("there is no api {name:?}; there are raw, txn and open"))
    }
}
