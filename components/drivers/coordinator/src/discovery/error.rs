//! Why a store does not start with its membership list, or founds or joins no cluster.

use metadata::CoordinatorError;
use store::StoreError;
use types::{ClusterId, ClusterKind, ErrorCode, StoreId};

use super::seeds::CALLER_MEMORY;

/// Why a store does not start with its membership list, or founds or joins no cluster. After all but
/// [`Store`](Self::Store), nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostedError {
    /// The store or one of its seeds belongs to a cluster, joins one, or has had gossip from a member of one.
    #[error("there is cluster {cluster} already, which the server at {address} knows: no second one is created")]
    InCluster {
        /// The cluster.
        cluster: ClusterId,
        /// The server that knows the cluster.
        address: String,
    },
    /// Another founding is under way.
    #[error("the server at {address} is creating a cluster at this moment: wait for it, or try again")]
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
    /// A member of a cluster has an empty server as a seed, and other seeds than that server.
    #[error(
        "the store at {caller}, of cluster {cluster}, has the empty server at {address} as a seed, but another --join. To join \
         that cluster, add {caller} to the empty server's --join. To create a new cluster, give the empty server another \
         address; or restart the old cluster's stores without that seed, and wait {} s",
        CALLER_MEMORY.as_secs()
    )]
    SeedOfOther {
        /// The empty server.
        address: String,
        /// The member's cluster.
        cluster: ClusterId,
        /// The member.
        caller: String,
    },
    /// The seeds of an empty store lead to more than one cluster.
    #[error(
        "--join leads to two clusters: to cluster {found}, and at {address} to cluster {other}. Restart this server with the \
         addresses of one cluster"
    )]
    TwoClusters {
        /// The cluster whose coordinator has answered.
        found: ClusterId,
        /// A server that knows another cluster.
        address: String,
        /// That cluster.
        other: ClusterId,
    },
    /// Two seeds ask for different kinds.
    #[error(
        "seed {address} asks for kind {kind}, seed {other_address} for kind {other}: a cluster has one kind for life, so start \
         all seeds with the same --api"
    )]
    OtherKinds {
        /// A seed.
        address: String,
        /// Its kind.
        kind: ClusterKind,
        /// Another seed.
        other_address: String,
        /// Its kind.
        other: ClusterKind,
    },
    /// A seed's clock differs from the founder's.
    #[error(
        "the clock of seed {address} is {} s {} the clock of seed {founder}: timestamps never go back, so set the time on all \
         machines first",
        .ahead_ms.unsigned_abs().div_ceil(1000),
        if *.ahead_ms < 0 { "behind" } else { "ahead of" }
    )]
    OtherClock {
        /// The seed.
        address: String,
        /// How far its clock is ahead, at least.
        ahead_ms: i64,
        /// The founder.
        founder: String,
    },
    /// An earlier process runs as the same store.
    #[error(
        "store {store} runs already at {address}, so one of the two data directories is a copy. Delete the copy, and restart \
         the store with the original. A new store needs an empty directory"
    )]
    Copy {
        /// The store.
        store: StoreId,
        /// The earlier process.
        address: String,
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
    /// A membership list cannot be read.
    #[error("the membership list cannot be read: {cause}; replace the store that has it")]
    MembershipList {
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
        /// Whether an engine has found its data damaged.
        is_corruption: bool,
        /// Whether the disk has failed a read with EIO.
        is_failed_read: bool,
    },
}

impl HostedError {
    /// The code of [`Copy`](Self::Copy).
    pub const COPY: ErrorCode = ErrorCode("RY-HOSTED-012");

    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::InCluster { .. } => ErrorCode("RY-HOSTED-001"),
            Self::Founding { .. } => ErrorCode("RY-HOSTED-002"),
            Self::SeedSilent { .. } => ErrorCode("RY-HOSTED-003"),
            Self::OtherSeeds { .. } => ErrorCode("RY-HOSTED-004"),
            Self::NoSeed { .. } => ErrorCode("RY-HOSTED-005"),
            Self::NotAlone { .. } => ErrorCode("RY-HOSTED-006"),
            Self::MembershipList { .. } => ErrorCode("RY-HOSTED-007"),
            Self::SeedOfOther { .. } => ErrorCode("RY-HOSTED-008"),
            Self::TwoClusters { .. } => ErrorCode("RY-HOSTED-009"),
            Self::OtherKinds { .. } => ErrorCode("RY-HOSTED-010"),
            Self::OtherClock { .. } => ErrorCode("RY-HOSTED-011"),
            Self::Copy { .. } => Self::COPY,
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
        let is_corruption = matches!(error.of_engine(), Some(engine::EngineError::Corruption { .. }));
        let is_failed_read = error.of_engine().is_some_and(engine::EngineError::is_failed_read);
        Self::Store { code: error.code(), cause: error.to_string(), is_corruption, is_failed_read }
    }
}
