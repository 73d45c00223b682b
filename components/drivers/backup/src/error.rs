//! Why a backup, a restore, an import or an export has failed.

use std::ops::RangeInclusive;

use bytes::Bytes;
use types::range::ReadableKey;
use types::{ClusterKind, ColumnFamily, ErrorCode, ErrorKind, Timestamp};

/// Why a backup, a restore, an import or an export has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The arguments make no sense.
    #[error("{0}")]
    Usage(String),
    /// A file cannot be read or written.
    #[error("{file}: {cause}")]
    Io {
        /// The file, with its folder.
        file: String,
        /// The words of the disk or of the service.
        cause: String,
    },
    /// The folder of a new backup has files.
    #[error("{0} is not empty: name a new folder, or delete the remains of an interrupted backup")]
    NotEmpty(String),
    /// The folder has no manifest.
    #[error(
        "there is no backup, because {0} is missing: check the folder's name; an interrupted backup has no manifest"
    )]
    NoBackup(String),
    /// A file of a backup is missing, damaged, or not of this backup.
    #[error("{file} cannot be used: {cause}; copy the file again, or take another backup")]
    Damaged {
        /// The file, with its folder.
        file: String,
        /// The check that has failed.
        cause: String,
    },
    /// The backup has a later format.
    #[error("{file} has format {version}, which a later release has written: use that release")]
    Newer {
        /// The manifest.
        file: String,
        /// Its format.
        version: u64,
    },
    /// The backup and the cluster are of different kinds.
    #[error("the backup is of the kind {backup}, and the cluster of the kind {cluster}: restore into a new cluster")]
    WrongKind {
        /// The backup's kind.
        backup: ClusterKind,
        /// The cluster's kind.
        cluster: ClusterKind,
    },
    /// The range of a restore has data.
    #[error(
        "the cluster has data in the backup's range, such as key {} of column family {family}: nothing was changed; \
         --replace (`RestoreOptions::replace`) deletes these data, and also continues an interrupted restore",
        ReadableKey(.key)
    )]
    HasData {
        /// The key's column family.
        family: ColumnFamily,
        /// The first key.
        key: Bytes,
    },
    /// After a restore, the cluster has other data than the backup.
    #[error(
        "after the restore, key {} of column family {family} differs from the backup: stop all clients, and restore again with --replace (`RestoreOptions::replace`)",
        ReadableKey(.key)
    )]
    Differs {
        /// The key's column family.
        family: ColumnFamily,
        /// The key.
        key: Bytes,
    },
    /// The cluster has not served a request in time.
    #[error("the cluster does not serve: {0}")]
    NotServed(String),
    /// The cluster has refused a request for good.
    #[error("the cluster has refused: {0}")]
    Refused(String),
    /// A line of an import cannot be read.
    #[error("line {number}: {cause}")]
    Line {
        /// From 1. For a record of several lines, the first one.
        number: u64,
        /// The fault, and the way out.
        cause: String,
    },
    /// The key is missing or wrong, or a file is not encrypted although a key was given.
    #[error("{file} cannot be read: {cause}")]
    Key {
        /// The file, with its folder.
        file: String,
        /// The fault, and the way out.
        cause: String,
    },
    /// The backup does not have the wanted time.
    #[error("the backup does not have the timestamp {at}: choose one of the timestamps {}", spans_text(.spans))]
    NotCovered {
        /// The wanted timestamp.
        at: Timestamp,
        /// The timestamps that can be restored.
        spans: Vec<RangeInclusive<Timestamp>>,
    },
    /// Another follower has written the next file.
    #[error("another follower has written {0}: stop one of the two, or give each a folder of its own")]
    OtherFollower(String),
    /// The newest state of a log backup is that of a cluster which may have lost writes, so a restore needs a time.
    #[error(
        "the cluster was recovered, and the backup's newest state may lack what it has lost then: give --at {before} \
         (`RestoreOptions::at`) to go back before that recovery, which drops the writes of {} s; or --at {newest} for \
         the newest state, as after any later failure",
        newest.since(*before).as_secs()
    )]
    AfterRecovery {
        /// The last timestamp before the recovery.
        before: Timestamp,
        /// The backup's newest timestamp.
        newest: Timestamp,
    },
    /// A restore would not give the data that the cluster had at that time.
    #[error(
        "at timestamp {at}, key {} differs between the backup and the cluster: check that this is the backup's \
         cluster; if so, do not rely on this backup, and make a new one in a new folder",
        ReadableKey(.key)
    )]
    Mismatch {
        /// One of the keys that differ.
        key: Bytes,
        /// The compared timestamp.
        at: Timestamp,
    },
}

fn spans_text(spans: &[RangeInclusive<Timestamp>]) -> String {
    spans.iter().map(|span| format!("from {} to {}", span.start(), span.end())).collect::<Vec<_>>().join(", or ")
}

impl BackupError {
    /// What the program should do. A restore or an import may have written a part of its keys before any error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotServed(_) | Self::Io { .. } => ErrorKind::Unavailable,
            Self::Differs { .. } | Self::OtherFollower(_) => ErrorKind::Conflict,
            Self::Refused(cause) if cause.contains(types::error::DENIED) => ErrorKind::Denied,
            _ => ErrorKind::Invalid,
        }
    }

    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Usage(_) => "RY-BACKUP-001",
            Self::Io { .. } => "RY-BACKUP-002",
            Self::NotEmpty(_) => "RY-BACKUP-003",
            Self::NoBackup(_) => "RY-BACKUP-004",
            Self::Damaged { .. } => "RY-BACKUP-005",
            Self::Newer { .. } => "RY-BACKUP-006",
            Self::WrongKind { .. } => "RY-BACKUP-007",
            Self::HasData { .. } => "RY-BACKUP-008",
            Self::Differs { .. } => "RY-BACKUP-009",
            Self::NotServed(_) => "RY-BACKUP-010",
            Self::Refused(_) => "RY-BACKUP-011",
            Self::Line { .. } => "RY-BACKUP-012",
            Self::Key { .. } => "RY-BACKUP-013",
            Self::NotCovered { .. } => "RY-BACKUP-014",
            Self::OtherFollower(_) => "RY-BACKUP-015",
            Self::AfterRecovery { .. } => "RY-BACKUP-016",
            Self::Mismatch { .. } => "RY-BACKUP-017",
        })
    }
}

pub(crate) type Result<T> = std::result::Result<T, BackupError>;
