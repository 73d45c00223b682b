//! The section `[storage]`.

use serde::{Deserialize, Serialize};
use types::ClusterKind;

/// What a store holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct StorageConfig {
    /// The kind of the cluster (T21). A store does not start in a cluster of another kind.
    pub api: Api,
    /// Whether a leader may keep pessimistic locks in its memory, without the log (T30).
    pub in_memory_locks: bool,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self { api: Api::default(), in_memory_locks: true }
    }
}

/// The choice of a cluster's kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Api {
    /// The kind that the coordinator names; raw under pd-server.
    #[default]
    Auto,
    /// Raw keys.
    Raw,
    /// Transactions.
    Txn,
}

impl Api {
    /// The chosen kind, if there is a choice.
    pub const fn kind(self) -> Option<ClusterKind> {
        match self {
            Self::Auto => None,
            Self::Raw => Some(ClusterKind::Raw),
            Self::Txn => Some(ClusterKind::TXN),
        }
    }
}
