//! Why a store does not start with its roster, or founds no cluster.

use store::StoreError;
use types::{ClusterId, ErrorCode};

use crate::error::CoordinatorError;

/// Why a store does not start with its roster, or founds no cluster. After all but [`Store`](Self::Store), nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostedError {
    /// The store or one of its seeds belongs to a cluster, joins one, or has been met by a member of one.
    #[error("there is cluster {cluster} already, which the server at {address} knows: no second one is founded")]
    InCluster {
        /// The cluster.
        cluster: ClusterId,
        /// The server that knows the cluster.
        address: String,
    },
    /// Another founding is under way.
    #[error("the server at {address} is founding a cluster at this moment: wait for it, or try again")]
    Founding {
        /// The server that founds.
        address: String,
    },
    /// A seed has not answered.
    #[error("seed {address} does not answer ({cause}): start the servers at all addresses of --join, and try again")]
    SeedSilent {
        /// The seed.
        address: String,
        /// What the call ended with.
        cause: String,
    },
    /// A seed has other seeds.
    #[error("seed {address} has --join {theirs}, this server has --join {own}: give all seeds the same list")]
    OtherSeeds {
        /// The seed.
        address: String,
        /// Its seeds.
        theirs: String,
        /// The founder's seeds.
        own: String,
    },
    /// The founder is not among its seeds.
    #[error("this server is not one of its seeds: send init to one of {seeds}")]
    NoSeed {
        /// The seeds.
        seeds: String,
    },
    /// A store of a larger cluster was started as a cluster of one.
    #[error(
        "the data directory belongs to cluster {cluster}, which is not this store alone: start with --join instead"
    )]
    NotAlone {
        /// The cluster.
        cluster: ClusterId,
    },
    /// A roster cannot be read.
    #[error("the roster cannot be read: {cause}; replace the store that has it")]
    Roster {
        /// What is wrong.
        cause: String,
    },
    /// The settings or the first records are impossible.
    #[error(transparent)]
    Config(#[from] CoordinatorError),
    /// The store's disk has failed. A founding may have taken effect.
    #[error("{cause}")]
    Store {
        /// The code of the store's error.
        code: ErrorCode,
        /// Its message.
        cause: String,
    },
}

impl HostedError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::InCluster { .. } => ErrorCode("RY-HOSTED-001"),
            Self::Founding { .. } => ErrorCode("RY-HOSTED-002"),
            Self::SeedSilent { .. } => ErrorCode("RY-HOSTED-003"),
            Self::OtherSeeds { .. } => ErrorCode("RY-HOSTED-004"),
            Self::NoSeed { .. } => ErrorCode("RY-HOSTED-005"),
            Self::NotAlone { .. } => ErrorCode("RY-HOSTED-006"),
            Self::Roster { .. } => ErrorCode("RY-HOSTED-007"),
            Self::Config(error) => error.code(),
            Self::Store { code, .. } => *code,
        }
    }

    /// Whether the same founding may succeed later.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Founding { .. } | Self::SeedSilent { .. })
    }
}

impl From<StoreError> for HostedError {
    fn from(error: StoreError) -> Self {
        Self::Store { code: error.code(), cause: error.to_string() }
    }
}
