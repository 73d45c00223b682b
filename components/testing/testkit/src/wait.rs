//! Waiting for a condition that no event announces. A pause separates two checks, so a waiting test leaves the cores to
//! others.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Long enough for any machine: only a broken build reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The pauses double from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_micros(250);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

/// The result of one check: a `bool`, an `Option`, or a `Result` whose error says why the condition does not hold yet.
pub trait Check {
    /// What the wait returns.
    type Value;

    /// The value, or the reason to wait on.
    fn outcome(self) -> Result<Self::Value, String>;
}

impl Check for bool {
    type Value = ();

    fn outcome(self) -> Result<(), String> {
        self.then_some(()).outcome()
    }
}

impl<T> Check for Option<T> {
    type Value = T;

    fn outcome(self) -> Result<T, String> {
        self.ok_or_else(|| "not yet".to_owned())
    }
}

impl<T, E: Display> Check for Result<T, E> {
    type Value = T;

    fn outcome(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

/// Blocks until the condition holds.
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "the one pause of all tests")]
pub fn until<C: Check>(what: &str, mut check: impl FnMut() -> C) -> C::Value {
    let mut wait = Wait::new(what, TIMEOUT);
    loop {
        match check().outcome() {
            Ok(value) => return value,
            Err(why) => std::thread::sleep(wait.pause(&why)),
        }
    }
}

/// Like [`until`], for a task.
pub async fn eventually<C: Check>(what: &str, mut check: impl FnMut() -> C) -> C::Value {
    eventually_within(TIMEOUT, what, async || check()).await
}

/// Like [`eventually`], for a check that waits itself, and with a timeout of the caller's choice.
pub async fn eventually_within<C: Check>(timeout: Duration, what: &str, mut check: impl AsyncFnMut() -> C) -> C::Value {
    let mut wait = Wait::new(what, timeout);
    loop {
        match check().await.outcome() {
            Ok(value) => return value,
            Err(why) => tokio::time::sleep(wait.pause(&why)).await,
        }
    }
}

struct Wait<'a> {
    what: &'a str,
    timeout: Duration,
    began: Instant,
    next_pause: Duration,
}

impl<'a> Wait<'a> {
    fn new(what: &'a str, timeout: Duration) -> Self {
        Self { what, timeout, began: Instant::now(), next_pause: FIRST_PAUSE }
    }

    /// The pause after a failed check.
    #[track_caller]
    fn pause(&mut self, why: &str) -> Duration {
        let Self { what, timeout, began, next_pause } = self;
        assert!(began.elapsed() < *timeout, "waited {timeout:?} in vain: {what}; the last check said: {why}");
        std::mem::replace(next_pause, (*next_pause * 2).min(LONGEST_PAUSE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_returns_the_first_value() {
        let mut answers = [None, None, Some(7), Some(8)].into_iter();
        assert_eq!(until("a number", || answers.next().flatten()), 7);
    }

    #[tokio::test]
    async fn a_wait_does_not_spin() {
        let began = Instant::now();
        let mut checks = 0;
        eventually("200 ms are over", || {
            checks += 1;
            began.elapsed() > Duration::from_millis(200)
        })
        .await;
        assert!(checks < 20, "{checks} checks");
    }

    #[tokio::test]
    #[should_panic(expected = "in vain: a leader; the last check said: no quorum")]
    async fn a_wait_in_vain_names_the_reason() {
        eventually_within(Duration::from_millis(5), "a leader", async || Err::<(), _>("no quorum")).await;
    }
}
