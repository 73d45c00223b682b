//! The pauses between the tries of an operation, and its deadline.

use std::time::Duration;

use types::Instant;
use types::backoff::Backoff;

use crate::executor::{BoxFuture, Executor};

/// How long a [`Retry`] pauses.
#[derive(Clone, Copy, Debug)]
pub enum Pauses {
    /// Random pauses that grow, by a [`Backoff`].
    Growing {
        /// The bound of the first pause.
        first: Duration,
        /// The bound of all pauses.
        longest: Duration,
    },
    /// The same pause each time.
    Fixed(Duration),
}

impl Pauses {
    /// [`Growing`](Self::Growing) pauses.
    pub const fn growing_ms(first_ms: u64, longest_ms: u64) -> Self {
        Self::Growing { first: Duration::from_millis(first_ms), longest: Duration::from_millis(longest_ms) }
    }
}

/// Paces the tries of one operation. The caller's loop decides which errors are worth another try.
pub struct Retry<'a> {
    executor: &'a dyn Executor,
    pauses: Pauses,
    deadline: Instant,
    /// Made at the first pause, because most operations need none.
    backoff: Option<Backoff>,
}

impl<'a> Retry<'a> {
    /// For an operation with a deadline.
    pub fn until(executor: &'a dyn Executor, pauses: Pauses, deadline: Instant) -> Self {
        Self { executor, pauses, deadline, backoff: None }
    }

    /// For a task that tries until it succeeds or is dropped.
    pub fn endless(executor: &'a dyn Executor, pauses: Pauses) -> Self {
        Self::until(executor, pauses, Instant(u64::MAX))
    }

    /// The time until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.since(self.executor.now())
    }

    /// Waits before the next try.
    ///
    /// # Errors
    /// `error`, at once, if the pause would not end before the deadline.
    pub async fn pause_or<E>(&mut self, error: E) -> Result<(), E> {
        let pause = self.next_pause();
        if pause >= self.left() {
            return Err(error);
        }
        self.executor.sleep_until(self.executor.now() + pause).await;
        Ok(())
    }

    /// Waits before the next try, also past the deadline. The pause begins with this call.
    pub fn pause(&mut self) -> BoxFuture<'static, ()> {
        let pause = self.next_pause();
        self.executor.sleep_until(self.executor.now() + pause)
    }

    /// Begins again with the shortest pause.
    pub fn reset(&mut self) {
        self.backoff.iter_mut().for_each(Backoff::reset);
    }

    fn next_pause(&mut self) -> Duration {
        match self.pauses {
            Pauses::Growing { first, longest } => {
                self.backoff.get_or_insert_with(|| Backoff::new(first, longest, self.executor.seed())).pause()
            }
            Pauses::Fixed(pause) => pause,
        }
    }
}
