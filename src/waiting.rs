//! Long waits, and a notice during them: after a second, the user learns what the command waits for.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// The time before the notice.
const SILENCE: Duration = Duration::from_secs(1);

/// The pause between two questions about the progress of a command.
const PAUSE: Duration = Duration::from_millis(100);

/// Asks until an answer is final, or until the time is over. Gives the last answer.
pub async fn poll<T>(timeout: Duration, ask: impl AsyncFn() -> T, is_final: impl Fn(&T) -> bool) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        let answer = ask().await;
        if is_final(&answer) || Instant::now() >= deadline {
            return answer;
        }
        sleep(PAUSE).await;
    }
}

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
