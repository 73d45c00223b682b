//! Why a process cannot start or go on.

use std::io;

use client::PdError;
use coordinator::discovery::HostedError;
use engine::EngineError;
use metadata::CoordinatorError;
use metadata::rebuild::RebuildError;
use net::SecurityError;
use proto::pdpb::ErrorType;
use store::StoreError;
use types::codec::DecodeError;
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
    /// Rights would end in silence (J22).
    #[error(
        "rights are on, and without TLS each machine that reaches the main port or the status port would be root: start with \
         --certs-dir, or listen only on loopback; `raftyard explain RY-SERVER-017` has the steps for a firewall"
    )]
    OpenPorts,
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
        "storage.api is {api}, but the store's cluster is of kind {kind} for life: remove the setting and any --etcd-addr, or \
         make a new cluster with --api {api}"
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
    /// Another process has run for longer as this store (H7).
    #[error(
        "{data_dir} is a copy: {proof}. Empty this directory, and the server joins as a new store. If it is the original, \
         stop the other server for good, and delete the file COPY here"
    )]
    Copy {
        /// The data directory.
        data_dir: String,
        /// Which store runs where.
        proof: String,
    },
    /// Damage keeps the store from opening, and its next start asks for a rebuild (H5).
    #[error("{0}. Or start the server again: it then rebuilds the store, as soon as no region needs it")]
    Damaged(Box<NodeError>),
    /// The store ends, because its server has the permit (H5).
    #[error("the store is damaged, and its server now rebuilds it")]
    Rebuilds,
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
            Self::Copy { .. } => HostedError::COPY,
            Self::Damaged(error) => error.code(),
            Self::Rebuilds => ErrorCode("RY-SERVER-016"),
            Self::OpenPorts => ErrorCode("RY-SERVER-017"),
        }
    }

    /// Whether each start with these settings and this data directory ends in the same way. A port, a mount, a
    /// certificate or another server may still come, so their errors may pass.
    pub fn is_lasting(&self) -> bool {
        let is_lasting_record = |error: Option<&EngineError>| matches!(error, Some(EngineError::Record { .. }));
        match self {
            Self::Store(StoreError::Banned { .. } | StoreError::WentBack { .. })
            | Self::Pd(PdError::Refused { kind: ErrorType::StoreTombstone | ErrorType::IncompatibleVersion, .. })
            | Self::Hosted(HostedError::NotAlone { .. })
            | Self::Intent(IntentError::Damaged { .. })
            | Self::Role(RoleError::Other { .. } | RoleError::Unclaimed { .. })
            | Self::CoordinatorExists { .. }
            | Self::HostedAlready { .. }
            | Self::OpenPorts
            | Self::OtherKind { .. }
            | Self::Removed { .. }
            | Self::Copy { .. } => true,
            Self::Policy(error) => error.is_lasting,
            // PD's protocol has no type for this refusal, so its code stands for it.
            Self::Pd(PdError::Refused { message, .. }) => {
                let wrong_kind = CoordinatorError::WrongKind { kind: ClusterKind::Open, reason: String::new() };
                message.contains(wrong_kind.code().0)
            }
            // Damage that the next start repairs has a variant of its own.
            _ if self.is_damage() => true,
            Self::Engine(error) => is_lasting_record(Some(error)),
            Self::Store(error) => is_lasting_record(error.of_engine()),
            _ => false,
        }
    }

    /// Whether bytes on disk are not what was written. An error of the disk or a newer format is no damage.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Engine(error) => is_engine_damage(error),
            Self::Store(error) => is_store_damage(error),
            Self::Hosted(HostedError::Store { is_corruption, .. }) => *is_corruption,
            _ => false,
        }
    }

    /// Whether the disk has failed a read with EIO. That may be a bad sector (H2).
    pub(crate) fn is_failed_read(&self) -> bool {
        match self {
            Self::Engine(error) => error.is_failed_read(),
            Self::Store(error) => error.of_engine().is_some_and(EngineError::is_failed_read),
            Self::Hosted(HostedError::Store { is_failed_read, .. }) => *is_failed_read,
            _ => false,
        }
    }
}

/// See [`NodeError::is_damage`].
pub(crate) fn is_store_damage(error: &StoreError) -> bool {
    matches!(error, StoreError::Restore { .. }) || error.of_engine().is_some_and(is_engine_damage)
}

fn is_engine_damage(error: &EngineError) -> bool {
    matches!(
        error,
        EngineError::Corruption { .. }
            | EngineError::Record { source: DecodeError::Checksum { .. } | DecodeError::Truncated { .. }, .. }
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wrong_bytes_are_damage_and_a_newer_format_lasts_too() {
        let (engine, record, cause) = ("log", "ident", String::new);
        for (error, is_damage) in [
            (EngineError::Corruption { engine, cause: cause() }, true),
            (EngineError::Record { engine, source: DecodeError::Checksum { record, stored: 1, computed: 2 } }, true),
            (EngineError::Record { engine, source: DecodeError::Version { record, version: 3, supported: 2 } }, false),
            (EngineError::Io { engine, operation: "open", cause: cause() }, false),
            (EngineError::DiskFull { engine, operation: "open", cause: cause() }, false),
            (EngineError::Locked { path: "log".into() }, false),
        ] {
            let is_newer = matches!(error, EngineError::Record { source: DecodeError::Version { .. }, .. });
            let error = NodeError::Store(error.into());
            assert_eq!((error.is_damage(), error.is_lasting()), (is_damage, is_damage || is_newer), "{error}");
            assert!(!NodeError::Damaged(Box::new(error)).is_lasting());
        }
    }
}
