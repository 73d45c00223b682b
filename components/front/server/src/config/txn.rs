//! The section `[txn]`.

use services::config::TxnConfig;
use types::KeyRange;

use super::ConfigError;

/// A store keeps the journals of so many watches (W10).
const MOST_WATCHES: usize = 4096;

pub(super) fn validate(config: &TxnConfig) -> Result<(), ConfigError> {
    let prefix = config.lease_prefix.as_bytes();
    if embed::transactions::check_lease_prefix(prefix).is_err()
        || KeyRange::prefix(prefix).overlaps(&KeyRange::prefix(etcd::PREFIX))
    {
        return Err(ConfigError::value(
            "txn.lease-prefix",
            "must have 1 to 256 bytes, and share no key with the prefix etcd/".to_owned(),
        ));
    }
    if config.max_watches <= MOST_WATCHES {
        return Ok(());
    }
    Err(ConfigError::value("txn.max-watches", format!("is {}, must be 0 to {MOST_WATCHES}", config.max_watches)))
}
