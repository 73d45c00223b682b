//! Why a store has stopped by itself.

use std::fmt;
use std::sync::Arc;

use types::ErrorCode;

/// Why a store has stopped by itself: its disk failed, it met damaged data, or the other members refuse its disk or its
/// first layout. Written out, it is one sentence that says what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreFailure {
    code: ErrorCode,
    cause: Arc<str>,
}

impl StoreFailure {
    #[doc(hidden)]
    pub fn new(code: ErrorCode, cause: impl fmt::Display) -> Self {
        Self { code, cause: cause.to_string().into() }
    }

    /// The stable code of the error that stopped the store; `raftyard::error_codes` explains each.
    pub const fn code(&self) -> ErrorCode {
        self.code
    }
}

impl fmt::Display for StoreFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)
    }
}

impl std::error::Error for StoreFailure {}
