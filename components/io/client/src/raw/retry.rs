//! Whether and when a request is sent again.

use std::hash::{BuildHasher, RandomState};

use routes::{Caller, Miss, Next, Tries};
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
    deadline: Instant,
    tries: Tries,
    /// The first failure that left a write's outcome open. It outweighs all that follow.
    unknown: Option<String>,
}

impl Attempts {
    pub(crate) fn new(kind: Kind, config: &ClientConfig) -> Self {
        let is_repeatable = match kind {
            Kind::Read => true,
            Kind::Write => config.repeat_unknown_writes,
            Kind::Swap => false,
        };
        let backoff = Backoff::new(config.backoff_min, config.backoff_max, RandomState::new().hash_one(0));
        let tries = Tries::new(Caller::RawClient, config.request_timeout, is_repeatable, backoff);
        Self { kind, deadline: Instant::now() + config.request_timeout, tries, unknown: None }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Waits until the request may be sent again, or says how the call ends.
    pub(crate) async fn after(&mut self, failure: Failure) -> Result<(), ClientError> {
        let (miss, error) = match failure {
            Failure::Fatal(error) => (Miss::Final, error),
            Failure::Redirected(cause) => (Miss::Redirected, ClientError::TimedOut { cause }),
            Failure::NotServed(cause) => (Miss::Refused, ClientError::TimedOut { cause }),
            Failure::DiskFull(cause) => (Miss::DiskFull, ClientError::DiskFull { cause }),
            Failure::Unknown(cause) => {
                if !matches!(self.kind, Kind::Read) {
                    self.unknown.get_or_insert_with(|| cause.clone());
                }
                (Miss::Unknown, ClientError::TimedOut { cause })
            }
        };
        match self.tries.after(miss, self.deadline - Instant::now()) {
            Next::Again => {}
            Next::Pause(time) => tokio::time::sleep(time).await,
            Next::Stop => return Err(self.unknown.clone().map_or(error, |cause| ClientError::Undetermined { cause })),
        }
        Ok(())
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
        write.deadline = Instant::now();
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
        write.deadline -= passed;
        let ended = write.after(Failure::DiskFull("of store 1".to_owned())).await;
        assert!(matches!(ended, Err(ClientError::DiskFull { .. })), "{ended:?}");
    }

    #[tokio::test]
    async fn the_second_redirection_in_a_row_waits() {
        let hour = Duration::from_secs(3600);
        let mut retry =
            Attempts::new(Kind::Read, &ClientConfig { backoff_min: hour, backoff_max: hour, ..Default::default() });
        let redirected = || Failure::Redirected("not leader".to_owned());
        assert!(retry.after(redirected()).await.is_ok(), "the first does not wait");
        let ended = retry.after(redirected()).await;
        assert!(matches!(ended, Err(ClientError::TimedOut { .. })), "a wait of an hour is beyond the deadline");
    }
}
