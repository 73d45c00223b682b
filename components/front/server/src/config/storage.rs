//! The section `[storage]`.

use serde::{Deserialize, Serialize};
use types::ClusterKind;

use super::error::ConfigError;

/// What a store holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct StorageConfig {
    /// The kind of the cluster (T21). A store does not start in a cluster of another kind.
    pub api: Api,
    /// Whether a leader may keep pessimistic locks in its memory, without the log (T30).
    pub in_memory_locks: bool,
    /// The memory for the newest versions of the keys that group commits overwrite (N8). Zero for none.
    pub version_cache_bytes: u64,
    /// Whether a start makes the store ready for raw keys that expire, for good (X7).
    pub enable_ttl: bool,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self { api: Api::default(), in_memory_locks: true, version_cache_bytes: 96 << 20, enable_ttl: false }
    }
}

impl StorageConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.enable_ttl && self.api == Api::Txn {
            let problem = "is for raw keys, and storage.api is \"txn\": remove the key".to_owned();
            return Err(ConfigError::Value { key: "storage.enable-ttl".to_owned(), problem });
        }
        Ok(())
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
