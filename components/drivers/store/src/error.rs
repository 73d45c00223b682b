//! Why a store cannot start or continue. All these errors say what to do, and all but one are fatal.

use apply::ApplyError;
use engine::EngineError;
use region::RegionError;
use snapshot::FilesError;
use types::{ErrorCode, RegionId, StoreId};

/// Why a store cannot start or go on.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A region failed.
    #[error(transparent)]
    Region(#[from] RegionError),
    /// Applying failed.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The folder of snapshots failed.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The two engines contradict each other (D8).
    #[error(
        "region {region} cannot be restored: {cause}; keep the data directory, it may hold the last copy. When the other \
         replicas are known to be healthy, retire this store: an empty directory joins under a new store id"
    )]
    Restore {
        /// The region.
        region: RegionId,
        /// What does not fit.
        cause: String,
    },
    /// The data directory belongs to someone else.
    #[error("{cause}; choose another data directory, or the cluster and store that this one belongs to")]
    Ident {
        /// What was expected and what was found.
        cause: String,
    },
    /// The store has lost the folder of one of its engines, or the disk of that folder is not mounted (D14).
    #[error(
        "{cause}: mount the disk of that folder, or put the folder back, and start again. If the folder is lost for good, \
         `raftyard explain RY-STORE-010` has the steps"
    )]
    MissingFolder {
        /// Which folder is empty, and what shows that the store has used it.
        cause: String,
    },
    /// A call about the system region was refused. The store goes on.
    #[error("{cause}")]
    SystemRegion {
        /// Why, and what to do.
        cause: String,
    },
    /// A recovery has given the store up (U3).
    #[error(
        "store {store} is banned: its cluster was recovered without it; keep its data if they may hold lost writes, and start a \
         store with an empty directory in its place (docs/failures.md)"
    )]
    Banned {
        /// The store.
        store: StoreId,
    },
    /// The disk has lost synced writes, and perhaps votes with them (H3).
    #[error(
        "the disk of store {store} has gone back: {cause}. The disk has lost synced writes, or holds an old copy of the data \
         directory. The store may have forgotten votes, so it never runs under this id again: keep the directory until the \
         cluster is healthy, and replace the store (docs/failures.md)"
    )]
    WentBack {
        /// The store.
        store: StoreId,
        /// The proof.
        cause: String,
    },
    /// A thread could not be started.
    #[error("a thread of the store could not be started: {0}; raise the limit of processes")]
    Thread(std::io::Error),
    /// A poller panicked.
    #[error("region {region} panicked: {cause}; the store stops so that nothing wrong leaves it: report this")]
    Panic {
        /// The region that was being handled; zero when unknown.
        region: RegionId,
        /// The panic's message.
        cause: String,
    },
}

impl StoreError {
    /// The error of an engine behind this one.
    pub const fn of_engine(&self) -> Option<&EngineError> {
        match self {
            Self::Engine(error) | Self::Region(RegionError::Engine(error)) | Self::Apply(ApplyError::Engine(error)) => {
                Some(error)
            }
            _ => None,
        }
    }

    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Engine(error) => error.code(),
            Self::Files(error) => error.code(),
            Self::Region(_) => ErrorCode("RY-STORE-001"),
            Self::Apply(_) => ErrorCode("RY-STORE-002"),
            Self::Restore { .. } => ErrorCode("RY-STORE-003"),
            Self::Ident { .. } => ErrorCode("RY-STORE-004"),
            Self::Panic { .. } => ErrorCode("RY-STORE-005"),
            Self::Thread(_) => ErrorCode("RY-STORE-006"),
            Self::SystemRegion { .. } => ErrorCode("RY-STORE-007"),
            Self::Banned { .. } => ErrorCode("RY-STORE-008"),
            Self::WentBack { .. } => ErrorCode("RY-STORE-009"),
            Self::MissingFolder { .. } => ErrorCode("RY-STORE-010"),
        }
    }
}
