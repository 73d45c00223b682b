//! Why a process cannot start or go on.

use std::io;

use client::PdError;
use coordinator::discovery::HostedError;
use engine::EngineError;
use metadata::CoordinatorError;
use metadata::rebuild::RebuildError;
use net::SecurityError;
use store::StoreError;
use types::{ClusterKind, ErrorCode, StoreId};

use crate::config::ConfigError;
use crate::data_dir::intent::IntentError;
use crate::data_dir::policy::PolicyFileError;
use crate::data_dir::role::RoleError;

/// Why a process cannot start or go on. Each says what to do.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The certificates cannot be used.
    #[error("configuration section [security]: {0}")]
    Security(#[from] SecurityError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}{}", advice(.source))]
    Listen {
        /// The address.
        address: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The data directory cannot be written.
    #[error("data directory {data_dir}: {source}; choose one that this process may write")]
    DataDir {
        /// The data directory.
        data_dir: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The runtime cannot be started.
    #[error("cannot start threads: {0}; raise the limit of processes")]
    Runtime(io::Error),
    /// An engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The store cannot start or go on.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The coordinator refused.
    #[error(transparent)]
    Pd(#[from] PdError),
    /// The coordinator cannot start.
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
    /// The store cannot take its part in a hosted coordinator.
    #[error(transparent)]
    Hosted(#[from] HostedError),
    /// No coordinator can be made of what the stores say.
    #[error(transparent)]
    Recovery(#[from] RebuildError),
    /// A coordinator was to be made anew, and no store says anything.
    #[error("no store at --recover-from describes its cluster: {causes}")]
    NoSurvey {
        /// Who was asked, and why each did not.
        causes: String,
    },
    /// A coordinator was to be made anew where there is one.
    #[error(
        "{data_dir} holds a coordinator: start it without --recover-from, or, when it is not the one that is wanted, choose \
         another data directory"
    )]
    CoordinatorExists {
        /// The data directory.
        data_dir: String,
    },
    /// A coordinator was to be made anew for a cluster whose stores host the coordinator.
    #[error(
        "the store at {address} belongs to a cluster whose stores host the coordinator: start most of the servers that \
         `raftyard ctl coordinator` names as voters, and no `raftyard coordinator`"
    )]
    HostedAlready {
        /// The store that has said so.
        address: String,
    },
    /// What was written down at the first start cannot be used.
    #[error(transparent)]
    Intent(#[from] IntentError),
    /// The data directory is for something else.
    #[error(transparent)]
    Role(#[from] RoleError),
    /// The store's copy of the users and roles cannot be used.
    #[error("{0}; copy this file from another store of the cluster")]
    Policy(#[from] PolicyFileError),
    /// The data directory belongs to another cluster.
    #[error(
        "{data_dir} belongs to cluster {found}, the coordinator serves cluster {expected}: \
         choose another data directory, or the right --pd-endpoints"
    )]
    OtherCluster {
        /// The data directory.
        data_dir: String,
        /// Its cluster.
        found: u64,
        /// The coordinator's.
        expected: u64,
    },
    /// The store's setting asks for another kind than its cluster has.
    #[error(
        "storage.api is {api}, but the store's cluster is of kind {kind} for life: remove the setting, or make a new cluster \
         with --api {api}"
    )]
    OtherKind {
        /// The setting.
        api: ClusterKind,
        /// The cluster's kind.
        kind: ClusterKind,
    },
    /// The store was drained or given up before this start.
    #[error(
        "store {store} was removed from its cluster, and never serves again: keep its data if they may hold lost writes, and \
         give a new store an empty data directory"
    )]
    Removed {
        /// The store.
        store: StoreId,
    },
}

impl NodeError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Engine(error) => error.code(),
            Self::Store(error) => error.code(),
            Self::Pd(error) => error.code(),
            Self::Coordinator(error) => error.code(),
            Self::Hosted(error) => error.code(),
            Self::Recovery(error) => error.code(),
            Self::Config(_) => ErrorCode("RY-SERVER-001"),
            Self::Security(_) => ErrorCode("RY-SERVER-010"),
            Self::Listen { .. } => ErrorCode("RY-SERVER-002"),
            Self::Runtime(_) => ErrorCode("RY-SERVER-003"),
            Self::Intent(_) => ErrorCode("RY-SERVER-004"),
            Self::OtherCluster { .. } => ErrorCode("RY-SERVER-005"),
            Self::Role(_) => ErrorCode("RY-SERVER-007"),
            Self::NoSurvey { .. } => ErrorCode("RY-SERVER-008"),
            Self::CoordinatorExists { .. } => ErrorCode("RY-SERVER-009"),
            Self::DataDir { .. } => ErrorCode("RY-SERVER-011"),
            Self::OtherKind { .. } => ErrorCode("RY-SERVER-012"),
            Self::HostedAlready { .. } => ErrorCode("RY-SERVER-013"),
            Self::Removed { .. } => ErrorCode("RY-SERVER-014"),
            Self::Policy(_) => ErrorCode("RY-SERVER-015"),
        }
    }
}

/// What to do about an address that cannot be listened on.
fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => "; is another process using it?",
        io::ErrorKind::AddrNotAvailable => "; this machine has no such address",
        io::ErrorKind::PermissionDenied => "; ports below 1024 are not for every user",
        _ => "; does the name of the host resolve?",
    }
}
