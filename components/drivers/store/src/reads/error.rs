//! Why a read failed.

use engine::EngineError;
use types::RequestError;

/// A read that ended before its answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    /// The region does not serve it.
    #[error(transparent)]
    Refused(#[from] RequestError),
    /// The state engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<ReadError> for RequestError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(error) => error,
            // To ask again changes nothing.
            ReadError::Engine(error) => Self::Invalid { reason: format!("the data cannot be read: {error}") },
        }
    }
}
