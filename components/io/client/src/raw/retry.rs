//! Whether and when a request is sent again.

use std::hash::{BuildHasher, RandomState};

use tokio::time::Instant;
use types::backoff::Backoff;

use crate::raw::call::Kind;
use crate::raw::config::ClientConfig;
use crate::raw::error::ClientError;

/// Why an attempt failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The request had no effect, and the next peer to ask is known.
    Redirected(String),
    /// The request had no effect.
    NotServed(String),
    /// The request had no effect, since disks are full.
    DiskFull(String),
    /// The request may have had its effect, or may still have it.
    Unknown(String),
    /// The request had no effect, and would fail again.
    Fatal(ClientError),
}

/// One call's attempts.
pub(crate) struct Attempts {
    kind: Kind,
    repeat_unknown_writes: bool,
    deadline: Instant,
    /// No attempt is repeated later. The deadline would cut it off, and turn a clear refusal into an unknown outcome.
    last_attempt: Instant,
    backoff: Backoff,
    /// Whether the last failure was a redirection. Two in a row wait: stores that point at each other would
    /// otherwise be asked without end.
    redirected: bool,
    /// The first failure that left a write's outcome open. It outweighs all that follow.
    unknown: Option<String>,
}

impl Attempts {
    pub(crate) fn new(kind: Kind, config: &ClientConfig) -> Self {
        let deadline = Instant::now() + config.request_timeout;
        Self {
            kind,
            repeat_unknown_writes: config.repeat_unknown_writes,
            deadline,
            last_attempt: deadline - config.request_timeout / 10,
            backoff: Backoff::new(config.backoff_min, config.backoff_max, RandomState::new().hash_one(0)),
            redirected: false,
            unknown: None,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Waits until the request may be sent again, or says how the call ends.
    pub(crate) async fn after(&mut self, failure: Failure) -> Result<(), ClientError> {
        let was_redirected = std::mem::replace(&mut self.redirected, matches!(failure, Failure::Redirected(_)));
        let cause = match failure {
            Failure::Fatal(error) => return Err(self.end(error)),
            Failure::Redirected(_) if !was_redirected && Instant::now() < self.last_attempt => return Ok(()),
            Failure::Redirected(cause) | Failure::NotServed(cause) => cause,
            Failure::DiskFull(cause) => return self.pause(|| ClientError::DiskFull { cause }).await,
            Failure::Unknown(cause) => self.unknown(cause)?,
        };
        self.pause(|| ClientError::TimedOut { cause }).await
    }

    /// Waits before the next attempt; ends the call where there is no time for one.
    async fn pause(&mut self, too_late: impl FnOnce() -> ClientError) -> Result<(), ClientError> {
        let next = Instant::now() + self.backoff.pause();
        if next >= self.last_attempt {
            return Err(self.end(too_late()));
        }
        tokio::time::sleep_until(next).await;
        Ok(())
    }

    /// An attempt of unknown outcome: harmless for a read, never repeated for a swap.
    fn unknown(&mut self, cause: String) -> Result<String, ClientError> {
        match self.kind {
            Kind::Read => Ok(cause),
            Kind::Write if self.repeat_unknown_writes => {
                self.unknown.get_or_insert_with(|| cause.clone());
                Ok(cause)
            }
            Kind::Write | Kind::Swap => Err(ClientError::Undetermined { cause }),
        }
    }

    /// The error that ends the call.
    fn end(&self, error: ClientError) -> ClientError {
        match &self.unknown {
            Some(cause) => ClientError::Undetermined { cause: cause.clone() },
            None => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn retry(kind: Kind, repeat_unknown_writes: bool) -> Attempts {
        let backoff_min = Duration::from_micros(1);
        Attempts::new(kind, &ClientConfig { repeat_unknown_writes, backoff_min, ..Default::default() })
    }

    fn unknown() -> Failure {
        Failure::Unknown("the connection broke".to_owned())
    }

    fn refused() -> ClientError {
        ClientError::Refused { reason: "no".to_owned() }
    }

    #[tokio::test]
    async fn a_swap_of_unknown_outcome_is_never_repeated() {
        let ended = retry(Kind::Swap, true).after(unknown()).await;
        assert!(matches!(ended, Err(ClientError::Undetermined { .. })));
        assert!(retry(Kind::Swap, true).after(Failure::NotServed(String::new())).await.is_ok());
    }

    #[tokio::test]
    async fn a_write_of_unknown_outcome_is_repeated_only_when_allowed() {
        assert!(retry(Kind::Write, true).after(unknown()).await.is_ok());
        assert!(matches!(retry(Kind::Write, false).after(unknown()).await, Err(ClientError::Undetermined { .. })));
        assert!(retry(Kind::Read, false).after(unknown()).await.is_ok());
    }

    #[tokio::test]
    async fn what_was_unknown_once_stays_unknown() {
        let mut write = retry(Kind::Write, true);
        assert!(write.after(unknown()).await.is_ok());
        assert!(matches!(write.after(Failure::Fatal(refused())).await, Err(ClientError::Undetermined { .. })));
        let mut read = retry(Kind::Read, true);
        assert!(read.after(unknown()).await.is_ok());
        assert!(matches!(read.after(Failure::Fatal(refused())).await, Err(ClientError::Refused { .. })));
    }

    #[tokio::test]
    async fn a_write_that_full_disks_refuse_to_the_end_says_so() {
        let mut write = retry(Kind::Write, false);
        assert!(write.after(Failure::DiskFull(String::new())).await.is_ok(), "there may be free space soon");
        write.backoff = Backoff::new(Duration::from_secs(3600), Duration::from_secs(3600), 1);
        let ended = write.after(Failure::DiskFull("of stores 1, 2".to_owned())).await;
        assert!(matches!(ended, Err(ClientError::DiskFull { .. })), "{ended:?}");
    }

    #[tokio::test]
    async fn no_attempt_begins_just_before_the_deadline() {
        let request_timeout = Duration::from_secs(3600);
        let pause = Duration::from_millis(1);
        let config = ClientConfig { request_timeout, backoff_min: pause, backoff_max: pause, ..Default::default() };
        let mut write = Attempts::new(Kind::Write, &config);
        let passed = request_timeout - Duration::from_secs(60);
        (write.deadline, write.last_attempt) = (write.deadline - passed, write.last_attempt - passed);
        let ended = write.after(Failure::DiskFull("of store 1".to_owned())).await;
        assert!(matches!(ended, Err(ClientError::DiskFull { .. })), "{ended:?}");
    }

    #[tokio::test]
    async fn the_second_redirection_in_a_row_waits() {
        let mut retry = retry(Kind::Read, true);
        retry.backoff = Backoff::new(Duration::from_secs(3600), Duration::from_secs(3600), 1);
        let redirected = || Failure::Redirected("not leader".to_owned());
        assert!(retry.after(redirected()).await.is_ok(), "the first does not wait");
        let ended = retry.after(redirected()).await;
        assert!(matches!(ended, Err(ClientError::TimedOut { .. })), "a wait of an hour is beyond the deadline");
    }
}
