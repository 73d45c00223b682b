//! The errors of the standby commands, and the retries of their requests.
//!
//! The *checkpoint* is the primary's timestamp up to which the standby has all changes.

use txn::watch::WatchError;
use types::remedy::Advice;
use types::{ErrorKind, Remedy, RequestError, StandbyFault};

/// The most tries of one read or write. Each try has the whole timeout of its client.
const TRIES: usize = 5;

/// Why a command has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The command cannot succeed until an operator acts. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// The standby has a fault that only an operator can end (M20).
    #[error("{}", Advice(remedies).after(cause))]
    Unfit {
        /// The kind of the fault, which health shows too.
        fault: StandbyFault,
        /// What has happened.
        cause: String,
        /// The steps that help, the best one first.
        remedies: Vec<Remedy>,
    },
    /// Full disks have refused a write, which has had no effect. The text says what to do.
    #[error("{0}")]
    Full(String),
    /// No server of the primary answers. Another try may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// Another try may succeed.
    #[error("{0}")]
    Failed(String),
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns the error for a fault, with the usual remedies of that fault.
    pub fn unfit(fault: StandbyFault, cause: impl Into<String>) -> Self {
        Self::Unfit { fault, cause: cause.into(), remedies: fault.remedies() }
    }

    /// Returns whether the same command may succeed when it is repeated.
    pub const fn may_pass(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Failed(_))
    }

    /// Returns the fault that health shows when this error has ended a replicator, or `None` if it ends none.
    pub(crate) fn fault(&self) -> Option<StandbyFault> {
        match self {
            Self::Unfit { fault, .. } => Some(*fault),
            Self::Refused(_) => Some(StandbyFault::Other),
            Self::Full(_) | Self::Unreachable(_) | Self::Failed(_) => None,
        }
    }
}

impl From<txn::Error> for Error {
    fn from(error: txn::Error) -> Self {
        if error.is_disk_full() {
            return Self::Full(error.to_string());
        }
        let is_final = error.kind() == ErrorKind::Denied
            || matches!(error, txn::Error::Request(RequestError::Invalid { .. } | RequestError::EntryTooLarge { .. }));
        if is_final { Self::Refused(error.to_string()) } else { Self::Failed(error.to_string()) }
    }
}

impl From<WatchError> for Error {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::HistoryGone { .. } | WatchError::LateVersion { .. } => {
                Self::unfit(StandbyFault::NeedsFullSync, "the primary no longer has the changes since the checkpoint")
            }
            WatchError::HoldRemoved { name } => Self::unfit(
                StandbyFault::HoldRemoved,
                format!("the hold {name:?} was removed at the primary, so this standby follows it no more"),
            ),
            WatchError::Failed(error) => error.into(),
            other => Self::Failed(other.to_string()),
        }
    }
}

/// Returns false for a write that full disks have refused, and passes all other errors on.
pub(crate) fn is_taken(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Err(Error::Full(_)) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// Repeats a request after a retryable error or an unknown outcome. A write may use this only if a delayed earlier try
/// conflicts with the later one, so that the earlier try cannot take effect afterwards. A full disk ends the tries.
pub(crate) async fn retry<T, F>(request: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T, txn::Error>>,
{
    retry_until_full(request, txn::Error::is_disk_full).await
}

/// Like [`retry`]. `is_full` says which errors mean that the disks do not take the write.
pub(crate) async fn retry_until_full<T, F>(request: impl Fn() -> F, is_full: impl Fn(&txn::Error) -> bool) -> Result<T>
where
    F: Future<Output = Result<T, txn::Error>>,
{
    let mut tries = 0;
    let mut is_in_doubt = false;
    loop {
        let error = match Box::pin(request()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        tries += 1;
        is_in_doubt |= error.is_undetermined();
        if is_full(&error) {
            // `Full` says that the write has had no effect, but an earlier try may have committed.
            return Err(if is_in_doubt { Error::Failed(error.to_string()) } else { Error::Full(error.to_string()) });
        }
        let may_pass = error.is_retryable() || error.is_undetermined();
        if !may_pass || tries == TRIES {
            return Err(error.into());
        }
    }
}
