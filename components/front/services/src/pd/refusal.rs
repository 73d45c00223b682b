//! Converts an error of the coordinator into the form that PD's clients expect.
//!
//! An error in the answer's header is final: clients return it to their callers. A failed gRPC call makes them look for
//! another member and retry. So an error that may go away elsewhere or later fails the call, and all other errors go
//! into the header.

use coordinator::api::errors::{ErrorClass, classify, header_type};
use metadata::CoordinatorError;
use proto::convert::ConvertError;
use proto::pdpb;
use proto::pdpb::ErrorType;
use tonic::{Code, Status};

/// An error, together with the way in which the client gets it.
#[derive(Clone, Debug)]
pub(super) enum Refusal {
    /// The error goes into the answer's header.
    Header(pdpb::Error),
    /// The call fails.
    Call(Status),
}

impl Refusal {
    pub(super) fn header(kind: ErrorType, message: impl ToString) -> Self {
        Self::Header(pdpb::Error { r#type: kind.into(), message: message.to_string() })
    }

    /// Returns the refusal for a request with a missing or invalid field.
    pub(super) fn invalid(message: impl ToString) -> Self {
        Self::header(ErrorType::InvalidValue, message)
    }
}

impl From<CoordinatorError> for Refusal {
    fn from(error: CoordinatorError) -> Self {
        match header_type(&error) {
            Some(kind) => Self::header(kind, with_code(&error)),
            None => Self::Call(status(&error)),
        }
    }
}

impl From<ConvertError> for Refusal {
    fn from(error: ConvertError) -> Self {
        Self::invalid(error)
    }
}

/// Returns the error's message with its code, under which the manual has the remedy.
fn with_code(error: &CoordinatorError) -> String {
    format!("{error} ({})", error.code())
}

/// Converts an error into the status of a failed call. Services whose answers have no header use this for all errors,
/// and so do streams that cannot go on.
pub(crate) fn status(error: &CoordinatorError) -> Status {
    let code = match classify(error).0 {
        ErrorClass::Unavailable => Code::Unavailable,
        ErrorClass::ResourceExhausted => Code::ResourceExhausted,
        ErrorClass::Internal => Code::Internal,
        ErrorClass::NotFound => Code::NotFound,
        ErrorClass::InvalidArgument => Code::InvalidArgument,
        ErrorClass::FailedPrecondition => Code::FailedPrecondition,
    };
    Status::new(code, with_code(error))
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    /// Clients look for these very words in a failed call.
    #[test]
    fn not_leading_is_unavailable_and_says_so() {
        match Refusal::from(CoordinatorError::NotLeader) {
            Refusal::Call(status) => {
                assert_eq!(status.code(), Code::Unavailable);
                assert!(status.message().contains("not leader"), "{status}");
            }
            Refusal::Header(error) => panic!("{error:?}"),
        }
    }

    #[test]
    fn what_may_go_well_later_fails_the_call() {
        let retryable = [CoordinatorError::NotLeader, CoordinatorError::Busy { queue: "a test" }];
        for error in retryable {
            assert!(error.is_retryable() && matches!(Refusal::from(error), Refusal::Call(_)));
        }
    }

    #[test]
    fn no_error_is_called_ok() {
        let errors = [CoordinatorError::AlreadyBootstrapped, CoordinatorError::RangeNotCovered];
        for error in errors {
            match Refusal::from(error) {
                Refusal::Header(error) => assert_ne!(error.r#type(), ErrorType::Ok),
                Refusal::Call(status) => panic!("{status}"),
            }
        }
    }
}
