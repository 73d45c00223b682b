//! The records of [`Family::Expiry`]: for a key of `default`, the time at which it ends, in Unix milliseconds (X1).

use bytes::Bytes;

use crate::state::{Family, StateRead};
use crate::{EngineError, Result};

/// An end as the value of its record.
pub fn encode(end_ms: u64) -> Bytes {
    Bytes::copy_from_slice(&end_ms.to_be_bytes())
}

/// Reads what [`encode`] wrote.
///
/// # Errors
/// `Corruption` for a value of another length.
pub fn decode(value: &[u8]) -> Result<u64> {
    let bytes = value.try_into().map_err(|_| EngineError::Corruption {
        engine: "state",
        cause: format!("the end of a key has {} bytes instead of 8", value.len()),
    })?;
    Ok(u64::from_be_bytes(bytes))
}

/// The end of a key, if it has one.
///
/// # Errors
/// The engine's, and those of [`decode`].
pub fn read(state: &dyn StateRead, key: &[u8]) -> Result<Option<u64>> {
    state.get(Family::Expiry, key)?.as_deref().map(decode).transpose()
}

/// Whether a key has an end at or below a time.
///
/// # Errors
/// As [`read`].
pub fn is_due(state: &dyn StateRead, key: &[u8], now_ms: u64) -> Result<bool> {
    Ok(read(state, key)?.is_some_and(|end_ms| end_ms <= now_ms))
}

/// The error of a put into an engine that lacks the family.
pub fn not_kept() -> EngineError {
    let cause = format!("this store keeps no keys that expire: start it with {}", types::ttl::TTL_SETTING);
    EngineError::Io { engine: "state", operation: "write", cause }
}
