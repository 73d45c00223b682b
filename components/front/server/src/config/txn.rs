//! The section `[txn]`.

use serde::{Deserialize, Serialize};

use super::ConfigError;

/// A store keeps the journals of so many watches (W10).
const MOST_WATCHES: usize = 4096;

/// The service of transactions and watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct TxnConfig {
    /// What a client's range delete does.
    pub range_deletes: RangeDeletes,
    /// Most streams of watches at this server.
    pub max_watches: usize,
}

/// What a client's range delete does (W16).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RangeDeletes {
    /// It removes all versions and locks at once (T15).
    Destroy,
    /// It deletes each key in a transaction.
    Versions,
}

impl Default for TxnConfig {
    fn default() -> Self {
        Self { range_deletes: RangeDeletes::Destroy, max_watches: 1024 }
    }
}

impl TxnConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.max_watches <= MOST_WATCHES {
            return Ok(());
        }
        Err(ConfigError::value("txn.max-watches", format!("is {}, must be 0 to {MOST_WATCHES}", self.max_watches)))
    }
}
