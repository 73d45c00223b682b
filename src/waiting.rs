//! A notice during a long wait: after a second, the user learns what the command waits for.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::sleep;

/// The time before the notice.
const SILENCE: Duration = Duration::from_secs(1);

/// Says on standard error what is waited for, unless it is dropped within a second.
pub struct Waiting(AbortHandle);

impl Waiting {
    /// Begins to wait for `what`.
    pub fn begin(runtime: &Handle, what: impl Into<String>) -> Self {
        let what = what.into();
        let tell = async move {
            sleep(SILENCE).await;
            eprintln!("waiting for {what} ...");
        };
        Self(runtime.spawn(tell).abort_handle())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.abort();
    }
}
