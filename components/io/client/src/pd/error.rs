//! Why the coordinator did not do what was asked.

use proto::pdpb;
use types::{ErrorCode, RequestError};

use crate::seeds::MixedSeeds;

/// Why a call to the coordinator failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PdError {
    /// No endpoint was given.
    #[error("no coordinator endpoint is given: set at least one as host:port")]
    NoEndpoints,
    /// An endpoint is not an address.
    #[error("coordinator endpoint {0:?} is not an address: write it as host:port")]
    BadEndpoint(String),
    /// Another kind of process listens there.
    #[error(
        "{0} is no coordinator; is it the address of a store? A status port is none either. Name the coordinator's address"
    )]
    NoPd(String),
    /// No endpoint answered in time.
    #[error("coordinator did not answer {call} in time ({cause}) at {}: `raftyard ctl health` says why", .endpoints.join(", "))]
    Unreachable {
        /// The call.
        call: &'static str,
        /// What went wrong last.
        cause: String,
        /// Whom it asked.
        endpoints: Vec<String>,
    },
    /// The endpoints belong to another cluster than before.
    #[error("coordinator is of cluster {found}, not of {expected}: check the endpoints")]
    OtherCluster {
        /// The cluster that was connected to at first.
        expected: u64,
        /// The cluster that answers now.
        found: u64,
    },
    /// The endpoints belong to several clusters.
    #[error(transparent)]
    Mixed(#[from] MixedSeeds),
    /// The coordinator refused, in its own words.
    #[error("coordinator refused {call}: {kind:?}: {message}")]
    Refused {
        /// The call.
        call: &'static str,
        /// The kind of refusal.
        kind: pdpb::ErrorType,
        /// Its words.
        message: String,
    },
    /// The call itself failed and would fail again.
    #[error("{}{message}", status_head(.call, .code))]
    Status {
        /// The call.
        call: &'static str,
        /// gRPC's code.
        code: tonic::Code,
        /// Its words.
        message: String,
    },
    /// An answer makes no sense.
    #[error("coordinator sent an invalid answer to {call}: {problem}")]
    Answer {
        /// The call.
        call: &'static str,
        /// What is wrong with it.
        problem: String,
    },
}

impl PdError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::NoEndpoints => "RY-PD-001",
            Self::BadEndpoint(_) => "RY-PD-002",
            Self::Unreachable { .. } => "RY-PD-003",
            Self::OtherCluster { .. } => "RY-PD-004",
            Self::Refused { .. } => "RY-PD-005",
            Self::Status { .. } => "RY-PD-006",
            Self::Answer { .. } => "RY-PD-007",
            Self::NoPd(_) => "RY-PD-008",
            Self::Mixed(_) => "RY-PD-009",
        })
    }

    /// Whether the coordinator does not know the call.
    pub const fn is_unimplemented(&self) -> bool {
        matches!(self, Self::Status { code: tonic::Code::Unimplemented, .. })
    }

    /// Whether the caller lacks a right. The error's text is then the server's sentence (J12).
    pub const fn is_denied(&self) -> bool {
        matches!(self, Self::Status { code: tonic::Code::PermissionDenied, .. })
    }

    /// Whether the same call may succeed later.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::NoPd(_))
    }
}

fn status_head(call: &str, code: &tonic::Code) -> String {
    if *code == tonic::Code::PermissionDenied {
        String::new()
    } else {
        format!("coordinator refused {call}: {code:?}: ")
    }
}

/// For a request that needs the coordinator: busy while another try may succeed, else final.
impl From<PdError> for RequestError {
    fn from(error: PdError) -> Self {
        if error.is_retryable() {
            Self::ServerIsBusy { reason: "the coordinator does not answer" }
        } else {
            Self::Invalid { reason: error.to_string() }
        }
    }
}
