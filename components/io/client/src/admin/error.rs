//! Why the coordinator or a store gave no answer that can be used.

use types::{ErrorCode, RegionId, StoreId};

use crate::http::HttpError;

/// Added for commands without an answer.
const MAYBE_DONE: &str = "; the command may have taken effect: check before you repeat it";

/// Why there is no answer, or none that can be used.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// No address is given.
    #[error("no address of a coordinator is given: name one with --pd")]
    NoPd,
    /// An address is not valid.
    #[error("{who}: {source}")]
    Address {
        /// Whose it should be.
        who: Whom,
        /// What is wrong.
        source: HttpError,
    },
    /// No connection was made.
    #[error("{who} cannot be reached: {source}; {}", .who.remedy())]
    Unreachable {
        /// Who was asked.
        who: Whom,
        /// What went wrong.
        source: HttpError,
    },
    /// Certificates are missing, needless or wrong. The request had no effect.
    #[error("{source}; {}", tls_remedy(.source))]
    Tls {
        /// What went wrong.
        source: HttpError,
    },
    /// Most voters of the hosted coordinator are away.
    #[error(
        "the coordinator has no quorum: {} of its {voters} voters do not answer, at {}; start them, or see `raftyard ctl health`",
        .silent.len(),
        .silent.join(", ")
    )]
    NoQuorum {
        /// The addresses of those that do not answer.
        silent: Vec<String>,
        /// How many voters there are.
        voters: usize,
    },
    /// The question was taken and not answered.
    #[error("{who} does not answer: {source}{}", if *.is_command { MAYBE_DONE } else { "" })]
    NoAnswer {
        /// Who was asked.
        who: Whom,
        /// What went wrong.
        source: HttpError,
        /// Whether it was asked to do something.
        is_command: bool,
    },
    /// It was refused.
    #[error("{who} refuses ({status}): {message}")]
    Refused {
        /// Who was asked.
        who: Whom,
        /// HTTP's status.
        status: u16,
        /// The reason that it gave.
        message: String,
    },
    /// Another kind of process answers.
    #[error("the process at {address} does not know this path: is it {who}, and of this version?")]
    Stranger {
        /// Who it should be.
        who: Whom,
        /// Where it was asked.
        address: String,
    },
    /// The coordinator does not know the paths of schedulers and rules.
    #[error(
        "this coordinator does not serve the commands for schedulers and rules: upgrade it, or use pd-ctl if it is TiKV's pd-server"
    )]
    NotServed,
    /// An answer is not what was expected.
    #[error("{who} sent an invalid answer: {problem}; does it run another version?")]
    Answer {
        /// Who was asked.
        who: Whom,
        /// What is wrong.
        problem: String,
    },
    /// There is no such region.
    #[error("the coordinator knows no region {0}: `raftyard ctl region` lists the regions")]
    UnknownRegion(RegionId),
    /// No region holds the key just now.
    #[error("the coordinator knows no region that holds key {0}: ask again in a while")]
    NoRegion(String),
    /// The region has no leader that is known.
    #[error("the coordinator knows no leader of region {0}: `raftyard ctl region {0}` shows the missing members")]
    NoLeader(RegionId),
    /// The store does not say where its status port is.
    #[error("store {0} has no status address: set server.status-addr to one that others reach")]
    NoStatusAddress(StoreId),
    /// What was shown is not all.
    #[error("{missing} of {all} stores did not answer or refused; the first: {first}")]
    Partly {
        /// How many did not.
        missing: usize,
        /// How many were asked.
        all: usize,
        /// The first of them, and its answer.
        first: Box<AskError>,
    },
}

fn tls_remedy(source: &HttpError) -> &'static str {
    match source {
        HttpError::NeedsTls(_) => {
            "give the certificates with --certs-dir, or with --ca-path, --cert-path and --key-path"
        }
        _ => {
            "check --certs-dir, --ca-path, --cert-path, --key-path and their variables, and give none of them for a cluster without TLS"
        }
    }
}

/// Who is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
    /// The coordinator.
    Pd,
    /// A store.
    Store(StoreId),
}

impl Whom {
    fn remedy(self) -> String {
        match self {
            Self::Pd => "start the servers, or name one that runs with --pd HOST:PORT".to_owned(),
            Self::Store(store) => format!("`raftyard ctl store {store}` shows its state"),
        }
    }
}

impl std::fmt::Display for Whom {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Pd => f.write_str("the coordinator"),
            Self::Store(store) => write!(f, "store {store}"),
        }
    }
}

impl AskError {
    /// What went wrong with a question over HTTP.
    pub fn http(who: Whom, source: HttpError, is_command: bool) -> Self {
        match source {
            HttpError::Address(_) => Self::Address { who, source },
            HttpError::Unreachable { .. } | HttpError::Misdirected { .. } => Self::Unreachable { who, source },
            HttpError::NeedsTls(_) | HttpError::Distrusted { .. } => Self::Tls { source },
            HttpError::NoAnswer { .. } => Self::NoAnswer { who, source, is_command },
        }
    }

    /// Why there was no answer, if the request surely had no effect. Another address may then get the request.
    pub(super) fn unanswered(&self) -> Option<&HttpError> {
        match self {
            Self::Unreachable { source, .. }
            | Self::Tls { source }
            | Self::NoAnswer { source, is_command: false, .. } => Some(source),
            _ => None,
        }
    }

    /// One error for all addresses of the coordinator that have given no answer. `None` without such an address.
    pub(super) fn of_addresses(failures: Vec<HttpError>) -> Option<Self> {
        let mut addresses = Vec::new();
        let mut causes = Vec::new();
        let mut any_listens = false;
        for failure in failures {
            let (address, cause, listens) = match failure {
                HttpError::Unreachable { address, cause, listens } => (address, cause, listens),
                HttpError::NoAnswer { address, cause } => (address, cause, true),
                // A mistake of the caller says more than the silence of other servers.
                mistake => return Some(Self::http(Whom::Pd, mistake, false)),
            };
            addresses.push(address);
            if !causes.contains(&cause) {
                causes.push(cause);
            }
            any_listens |= listens;
        }
        let source =
            HttpError::Unreachable { address: addresses.join(", "), cause: causes.join("; "), listens: any_listens };
        (!addresses.is_empty()).then_some(Self::Unreachable { who: Whom::Pd, source })
    }

    /// Whether it may be different in a moment, at another store, and surely was not done.
    pub fn may_pass(&self) -> bool {
        match self {
            // The request has used up its timeout.
            Self::Unreachable { who: Whom::Pd, source: HttpError::Unreachable { listens: true, .. } } => false,
            Self::Unreachable { .. } | Self::NoLeader(_) | Self::NoRegion(_) => true,
            Self::Refused { status, .. } => [404, 409, 503].contains(status),
            _ => false,
        }
    }

    /// The cause alone, without advice.
    pub fn cause(&self) -> String {
        match self {
            Self::Address { source, .. } | Self::Unreachable { source, .. } | Self::NoAnswer { source, .. } => {
                source.to_string()
            }
            Self::Tls { source } => source.to_string(),
            other => other.to_string(),
        }
    }

    /// The error itself, or the first of those that several stores gave.
    pub fn first(&self) -> &Self {
        if let Self::Partly { first, .. } = self { first } else { self }
    }

    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::NoPd => "RY-CTL-016",
            Self::Address { .. } => "RY-CTL-003",
            Self::Unreachable { .. } => "RY-CTL-004",
            Self::NoAnswer { .. } => "RY-CTL-005",
            Self::Refused { .. } => "RY-CTL-006",
            Self::Answer { .. } => "RY-CTL-007",
            Self::UnknownRegion(_) => "RY-CTL-008",
            Self::NoRegion(_) => "RY-CTL-009",
            Self::NoLeader(_) => "RY-CTL-010",
            Self::NoStatusAddress(_) => "RY-CTL-011",
            Self::Partly { .. } => "RY-CTL-012",
            Self::Stranger { .. } => "RY-CTL-014",
            Self::NotServed => "RY-CTL-018",
            Self::Tls { .. } => "RY-CTL-030",
            Self::NoQuorum { .. } => "RY-CTL-031",
        })
    }
}
