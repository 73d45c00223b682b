//! Waiting for conditions of a cluster.

use std::time::Duration;

/// Long enough for any machine: only a broken build waits for it.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the condition gives a value. It says why it does not yet, for the message of the panic.
///
/// # Panics
/// When the condition does not hold within [`TIMEOUT`].
pub async fn until<T>(what: &str, condition: impl AsyncFnMut() -> Result<T, String>) -> T {
    testkit::wait::eventually_within(TIMEOUT, what, condition).await
}
