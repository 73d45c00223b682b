//! Why `raftyard ctl` did not do what it was asked.

use std::io;

use backup::BackupError;
use client::admin::AskError;
pub use client::admin::Whom;
use client::feed::FeedError;
use client::{ClientError, PdError};
use coordinator::recovery::RecoverError;
use net::SecurityError;
use overview::problem::Kind;
use types::limits::MAX_VALUE_BYTES;
use types::{ClusterKind, ErrorCode, Remedy, RequestError, StandbyFault, StoreId};

use super::args::{CtlArgs, CtlCommand};
use super::keys::KeyError;
use super::rule_file::RuleFileError;
use crate::commands::failure::{Failure, STATUS_FAILED, STATUS_USAGE};

/// The coordinator or a store did not answer.
pub const STATUS_UNREACHABLE: u8 = 3;

/// The coordinator or a store refused.
const STATUS_REFUSED: u8 = 4;

/// There is no such key.
const STATUS_MISSING: u8 = 5;

/// Something is wrong with the cluster.
const STATUS_PROBLEMS: u8 = 6;

/// Why a command failed. The program ends with 2 for invalid arguments, with 3 when the coordinator or a store cannot
/// be reached, with 4 when one of them refused, with 5 when there is no such key, with 6 when the cluster has problems,
/// and with 1 when an answer was invalid.
#[derive(Debug, thiserror::Error)]
pub enum CtlError {
    /// A key is not written like one.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The key, which is given in quotes, does not exist.
    #[error("there is no key {0}")]
    Missing(String),
    /// A condition of a transaction does not hold for this key.
    #[error("key {0} is not as the transaction expects: nothing was written")]
    Unexpected(String),
    /// The value on standard input is too large.
    #[error("the value on standard input is longer than {MAX_VALUE_BYTES} bytes: store it in parts under several keys")]
    TooLong,
    /// A raw request failed, or the coordinator was not reached.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A transaction failed.
    #[error(transparent)]
    Txn(#[from] txn::Error),
    /// A watch cannot go on.
    #[error(transparent)]
    Feed(#[from] FeedError),
    /// A backup, a restore, an import or an export has failed.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// A recovery has not come to its end.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The arguments do not fit together.
    #[error("{0}")]
    Usage(String),
    /// A file for TLS is missing, or cannot be used.
    #[error(transparent)]
    Certificate(#[from] SecurityError),
    /// The coordinator or a store gave no answer that can be used.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// A file gives no rules.
    #[error(transparent)]
    RuleFile(#[from] RuleFileError),
    /// The leaders do not leave an evicted store.
    #[error("store {store} stays evicted, but still leads {leaders} of its regions: {why}")]
    StillLeads {
        /// The store.
        store: StoreId,
        /// The regions that it leads.
        leaders: u64,
        /// The reason.
        why: String,
    },
    /// Regions need the vote of an evicted store.
    #[error(
        "store {store} leads no region, but do not stop it: {regions} of its regions would lose their quorum; \
         `raftyard ctl health` names the other stores that are down or behind"
    )]
    StillNeeded {
        /// The store.
        store: StoreId,
        /// The regions that need it.
        regions: u64,
    },
    /// Another command has ended an eviction during the wait.
    #[error("store {0} is no longer evicted: another command has ended the eviction, or has removed the store")]
    EvictionEnded(StoreId),
    /// The command is for transactional clusters.
    #[error(
        "this cluster is of the kind {0}, and has no transactions and no locks: only a new cluster can take `--api txn`"
    )]
    NoTransactions(ClusterKind),
    /// The server has joined no cluster.
    #[error(
        "this server has joined no cluster: create a new one with `raftyard ctl init`, or check that the seeds of its --join run"
    )]
    NotFounded,
    /// The command is for a hosted coordinator.
    #[error(
        "this address is no server that hosts a coordinator: name a server with --pd; a cluster under a coordinator in a process \
         of its own needs no `init`, and has no leadership to transfer"
    )]
    NotHosted,
    /// The process does not know `move-in`.
    #[error(
        "this process cannot move in: give --pd the address of `raftyard coordinator`, and upgrade that process first"
    )]
    CannotMoveIn,
    /// The cluster exists, and serves no client.
    #[error("cluster {cluster} was created, but is not ready yet; `raftyard ctl init` waits again. {why}")]
    NotReady {
        /// The cluster's id.
        cluster: u64,
        /// Its problems, the most severe first.
        why: String,
    },
    /// The effect of a command has not come in time.
    #[error(
        "the wait for {0} has ended, and the command may still take effect: check the stores, and repeat the command"
    )]
    Unfinished(String),
    /// The single coordinator is sealed.
    #[error("this coordinator has moved into the stores: ask them with --pd {0}")]
    Moved(String),
    /// A request for keys was sent, and an outage keeps it from being served.
    #[error("{cause}{}", if *.is_write { "; the write may still take effect" } else { "" })]
    Outage {
        /// What is down, and the way out.
        cause: String,
        /// Whether the command has sent a write.
        is_write: bool,
    },
    /// A person did not confirm a command.
    #[error("nothing was changed: answer y to go on, or give --yes")]
    Declined,
    /// A person has named no kind.
    #[error("the cluster still has no kind: answer txn or raw, or run `raftyard ctl init --api txn`")]
    NoKindChosen,
    /// The cluster has another kind than the command asks for.
    #[error("the cluster is of the kind {kind} for life: only a new cluster can be of the kind {wanted}")]
    OtherKind {
        /// The cluster's kind.
        kind: ClusterKind,
        /// The wanted kind.
        wanted: ClusterKind,
    },
    /// These stores have not confirmed a change of the policy (J6).
    #[error(
        "the change is made, and holds at all stores except {0}: they do not answer or cannot write to their disks, \
         and may still use the old rights and quotas; see `raftyard ctl health`"
    )]
    LateStores(String),
    /// A change of the policy is refused.
    #[error("nothing has changed: {0}")]
    Unchanged(#[from] rights::ChangeError),
    /// A snapshot of etcd cannot be read, or has something that a cluster does not take.
    #[error("the snapshot {file} is refused: {cause}")]
    Snapshot {
        /// The file's path.
        file: String,
        /// What is wrong, and the way out.
        cause: String,
    },
    /// The restore of such a snapshot cannot begin, or cannot go on.
    #[error("the snapshot is not restored: {0}")]
    NotRestored(String),
    /// A command of `standby` is refused, or has stopped.
    #[error("{0}{advice}", advice = if standby::Error::may_pass(.0) { "; repeat the command" } else { "" })]
    Standby(#[from] standby::Error),
    /// A standby is no copy of its primary.
    #[error("the standby differs from its primary: copy anew by `raftyard ctl standby create --replace`")]
    StandbyDiffers,
    /// Something is wrong with the cluster.
    #[error("the cluster has problems: see above")]
    Problems,
    /// The output is closed, or the process lacks a resource.
    #[error("input or output failed: {0}")]
    Io(#[from] io::Error),
}

impl CtlError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Ask(error) => return error.code(),
            Self::Client(error) => return error.code(),
            Self::Txn(error) => return error.code(),
            Self::Feed(error) => return error.code(),
            Self::Backup(error) => return error.code(),
            Self::Recover(error) => return error.code(),
            Self::Missing(_) => "RY-DATA-001",
            Self::TooLong => "RY-DATA-002",
            Self::Unexpected(_) => "RY-DATA-003",
            Self::Key(_) => "RY-CTL-001",
            Self::Usage(_) | Self::Certificate(_) => "RY-CTL-002",
            Self::Io(_) => "RY-CTL-013",
            Self::Problems => "RY-CTL-015",
            Self::Declined => "RY-CTL-017",
            Self::RuleFile(_) => "RY-CTL-019",
            Self::StillLeads { .. } => "RY-CTL-020",
            Self::EvictionEnded(_) => "RY-CTL-021",
            Self::StillNeeded { .. } => "RY-CTL-022",
            Self::NoTransactions(_) => "RY-CTL-023",
            Self::NotFounded => "RY-CTL-024",
            Self::NotHosted => "RY-CTL-025",
            Self::CannotMoveIn => "RY-CTL-026",
            Self::NotReady { .. } => "RY-CTL-027",
            Self::Unfinished(_) => "RY-CTL-028",
            Self::Moved(_) => "RY-CTL-029",
            Self::Outage { .. } => "RY-CTL-032",
            Self::NoKindChosen => "RY-CTL-060",
            Self::OtherKind { .. } => "RY-CTL-061",
            Self::LateStores(_) => "RY-CTL-080",
            Self::Unchanged(_) => "RY-CTL-081",
            Self::Snapshot { .. } => "RY-CTL-090",
            Self::NotRestored(_) => "RY-CTL-091",
            Self::Standby(error) if error.may_pass() => "RY-CTL-101",
            Self::Standby(_) => "RY-CTL-100",
            Self::StandbyDiffers => "RY-CTL-102",
        })
    }

    /// The steps against this error of a command. Most errors have none: they are the caller's own, or `ctl health` has
    /// the steps.
    fn remedies(&self, command: &CtlCommand) -> Vec<Remedy> {
        match self {
            Self::Recover(RecoverError::NotAccepted(plan)) => match (command, plan.loss()) {
                (CtlCommand::Recover(args), Some(loss)) => vec![args.accepting(loss)],
                _ => Vec::new(),
            },
            Self::Certificate(SecurityError::File { path, .. }) => {
                vec![Remedy::RestoreFiles { path: path.display().to_string() }]
            }
            Self::Standby(standby::Error::Unfit { remedies, .. }) => remedies.clone(),
            Self::Standby(standby::Error::Unreachable(_)) => vec![Remedy::RepairSiteLink],
            Self::StandbyDiffers => StandbyFault::NeedsFullSync.remedies(),
            // This refusal names its stores only in words.
            Self::Client(ClientError::DiskFull { .. }) => {
                vec![Remedy::delete_any_keys(), Remedy::inspect(Kind::DiskFull.page())]
            }
            Self::Txn(txn::Error::Request(RequestError::DiskFull { stores, .. })) => {
                let free = |store: &StoreId| Remedy::FreeSpace { store: Some(*store), bytes: Remedy::SOME_SPACE_BYTES };
                stores.iter().map(free).chain([Remedy::delete_any_keys()]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the end of the program after this error of the command in `args`.
    pub fn into_failure(self, args: &CtlArgs) -> Failure {
        let is_service = args.command.is_service();
        let remedies = if args.json || is_service { self.remedies(&args.command) } else { Vec::new() };
        // At a boot, the certificate may come after the service has started. systemd never restarts a service after the
        // status for wrong arguments.
        let status = if is_service && matches!(self, Self::Certificate(_)) { STATUS_FAILED } else { self.status() };
        Failure::with_status(&self, self.code(), status).with_remedies(remedies)
    }

    /// Whether the cluster is down or starts, so that a later try may succeed.
    pub(super) fn is_outage(&self) -> bool {
        match self {
            Self::Ask(AskError::Tls { .. }) | Self::Client(ClientError::Pd(PdError::NoPd(_))) => false,
            Self::Ask(AskError::Refused { status: 503, .. }) => true,
            _ => self.status() == STATUS_UNREACHABLE,
        }
    }

    /// The status that the program ends with.
    fn status(&self) -> u8 {
        match self {
            Self::Key(_)
            | Self::Usage(_)
            | Self::Certificate(_)
            | Self::RuleFile(_)
            | Self::TooLong
            | Self::Snapshot { .. } => STATUS_USAGE,
            Self::NotReady { .. } | Self::Unfinished(_) | Self::Outage { .. } | Self::LateStores(_) => {
                STATUS_UNREACHABLE
            }
            Self::Declined
            | Self::NotRestored(_)
            | Self::Unexpected(_)
            | Self::NoKindChosen
            | Self::OtherKind { .. }
            | Self::NotFounded
            | Self::NotHosted
            | Self::Moved(_)
            | Self::CannotMoveIn
            | Self::NoTransactions(_)
            | Self::StillLeads { .. }
            | Self::StillNeeded { .. }
            | Self::EvictionEnded(_) => STATUS_REFUSED,
            Self::Missing(_) => STATUS_MISSING,
            Self::Problems | Self::StandbyDiffers => STATUS_PROBLEMS,
            Self::Standby(error) if error.may_pass() => STATUS_UNREACHABLE,
            Self::Standby(_) => STATUS_REFUSED,
            Self::Io(_) => STATUS_FAILED,
            Self::Client(error) => match error {
                ClientError::Pd(PdError::NoEndpoints | PdError::BadEndpoint(_) | PdError::Mixed(_)) => STATUS_USAGE,
                ClientError::TimedOut { .. }
                | ClientError::Undetermined { .. }
                | ClientError::Pd(PdError::Unreachable { .. } | PdError::NoPd(_)) => STATUS_UNREACHABLE,
                ClientError::Refused { .. }
                | ClientError::DiskFull { .. }
                | ClientError::Pd(PdError::Refused { .. } | PdError::Status { .. }) => STATUS_REFUSED,
                _ => STATUS_FAILED,
            },
            Self::Txn(txn::Error::Request(RequestError::DiskFull { .. })) => STATUS_REFUSED,
            Self::Txn(txn::Error::Request(error)) if error.is_retryable() => STATUS_UNREACHABLE,
            Self::Txn(txn::Error::Undetermined { .. } | txn::Error::Unreachable { .. }) => STATUS_UNREACHABLE,
            Self::Feed(FeedError::Interrupted { .. }) => STATUS_UNREACHABLE,
            Self::Txn(_) | Self::Feed(_) | Self::Unchanged(_) => STATUS_REFUSED,
            Self::Backup(error) => match error {
                BackupError::Usage(_)
                | BackupError::Line { .. }
                | BackupError::NoBackup(_)
                | BackupError::Key { .. }
                | BackupError::NotCovered { .. } => STATUS_USAGE,
                BackupError::NotServed(_) => STATUS_UNREACHABLE,
                BackupError::NotEmpty(_)
                | BackupError::WrongKind { .. }
                | BackupError::HasData { .. }
                | BackupError::OtherFollower(_)
                | BackupError::Refused(_) => STATUS_REFUSED,
                _ => STATUS_FAILED,
            },
            Self::Recover(RecoverError::Usage(_)) => STATUS_USAGE,
            Self::Recover(RecoverError::Alive(_) | RecoverError::NotAccepted(_)) => STATUS_REFUSED,
            Self::Recover(_) => STATUS_UNREACHABLE,
            Self::Ask(error) => match error.first() {
                AskError::NoPd | AskError::Address { .. } => STATUS_USAGE,
                AskError::Unreachable { .. }
                | AskError::NoAnswer { .. }
                | AskError::Tls { .. }
                | AskError::NoQuorum { .. } => STATUS_UNREACHABLE,
                AskError::Refused { .. }
                | AskError::NotServed
                | AskError::UnknownRegion(_)
                | AskError::NoRegion(_)
                | AskError::NoLeader(_)
                | AskError::NoStatusAddress(_) => STATUS_REFUSED,
                AskError::Answer { .. } | AskError::Stranger { .. } | AskError::Partly { .. } => STATUS_FAILED,
            },
        }
    }
}

impl From<PdError> for CtlError {
    fn from(error: PdError) -> Self {
        Self::Client(error.into())
    }
}

impl From<CtlError> for Failure {
    fn from(error: CtlError) -> Self {
        Self::with_status(&error, error.code(), error.status())
    }
}
