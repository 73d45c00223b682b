//! The section `[txn]`.

use services::config::TxnConfig;

use super::ConfigError;

/// A store keeps the journals of so many watches (W10).
const MOST_WATCHES: usize = 4096;

pub(super) fn validate(config: &TxnConfig) -> Result<(), ConfigError> {
    if config.max_watches <= MOST_WATCHES {
        return Ok(());
    }
    Err(ConfigError::value("txn.max-watches", format!("is {}, must be 0 to {MOST_WATCHES}", config.max_watches)))
}
