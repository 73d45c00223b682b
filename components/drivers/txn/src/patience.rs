//! Pauses between the tries of an operation, until its timeout.

use std::time::Duration;

use layer::Executor;
use types::Instant;
use types::backoff::Backoff;

/// The first and the longest pause. Most locks go within a few milliseconds.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(200));

/// Random pauses that grow, and end at a deadline.
pub struct Patience<'a> {
    executor: &'a dyn Executor,
    deadline: Instant,
    pauses: Option<Backoff>,
}

impl<'a> Patience<'a> {
    pub fn until(executor: &'a dyn Executor, deadline: Instant) -> Self {
        Self { executor, deadline, pauses: None }
    }

    /// The time until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.since(self.executor.now())
    }

    /// Waits before the next try. False, at once, if that try would come after the deadline.
    pub async fn pause(&mut self) -> bool {
        let executor = self.executor;
        let pause = self.pauses.get_or_insert_with(|| Backoff::new(PAUSES.0, PAUSES.1, executor.seed())).pause();
        let has_time = pause < self.left();
        if has_time {
            executor.sleep_until(executor.now() + pause).await;
        }
        has_time
    }
}
