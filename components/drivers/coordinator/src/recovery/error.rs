//! Why a recovery has not come to its end.

use types::{ErrorCode, StoreId};

use super::outcome::{Loss, Recovery};

/// Why a recovery has not come to its end. After each of these errors, the same call may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The failed stores or the addresses make no sense.
    #[error("{0}")]
    Usage(String),
    /// A store that is named as failed runs.
    #[error("store {0} is named as failed or banned, but it runs: leave it out of the list, or switch it off for good")]
    Alive(StoreId),
    /// A store that is not named as failed does not take part.
    #[error(
        "store {store} does not take part: {cause}; each surviving store must run, in version 0.2.0 or later: start it, or name it \
         as failed too"
    )]
    Survivor {
        /// The store.
        store: StoreId,
        /// What has happened.
        cause: String,
    },
    /// More would be lost than was accepted. With the plan.
    #[error("the recovery has stopped, because it needs a worse loss than was accepted: accept \"{}\" to go on", .0.loss().unwrap_or(Loss::Newest))]
    NotAccepted(Box<Recovery>),
    /// A step does not end.
    #[error("the recovery has not ended: {0}; look at the stores' logs, and repeat it")]
    Unfinished(String),
}

impl RecoverError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Usage(_) => "RY-RECOVERY-006",
            Self::Alive(_) => "RY-RECOVERY-007",
            Self::Survivor { .. } => "RY-RECOVERY-008",
            Self::NotAccepted(_) => "RY-RECOVERY-009",
            Self::Unfinished(_) => "RY-RECOVERY-010",
        })
    }
}
