//! Engine errors. They are fatal to the store that meets them, except [`EngineError::Busy`],
//! [`EngineError::Unfinished`], and a failed read that another replica can answer (H1).

use std::path::PathBuf;

use types::ErrorCode;
use types::codec::DecodeError;

/// What an engine returns.
pub type Result<T> = std::result::Result<T, EngineError>;

/// The texts of EIO in glibc and in musl. RocksDB passes on no error number.
const EIO: [&str; 2] = ["Input/output error", "I/O error"];

/// How RocksDB names the calls with which it reads a file.
const READS: [&str; 4] = ["While pread", "While reading file", "for random read", "for sequentially reading"];

/// Why an engine could not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Reading or writing failed.
    #[error("{engine} engine: {operation} failed: {cause}; check the disk, then restart the store")]
    Io {
        /// `log` or `state`.
        engine: &'static str,
        /// What was being done.
        operation: &'static str,
        /// The operating system's or RocksDB's own words.
        cause: String,
    },
    /// No space is left.
    #[error("{engine} engine: {operation} failed, the disk is full: {cause}; free space, then restart the store")]
    DiskFull {
        /// `log` or `state`.
        engine: &'static str,
        /// What was being done.
        operation: &'static str,
        /// The operating system's or RocksDB's own words.
        cause: String,
    },
    /// An earlier sync failed: what is on disk is unknown, and the engine takes no more writes (D15).
    #[error("{engine} engine: an earlier sync failed ({cause}); what it wrote may be lost: restart the store")]
    Poisoned {
        /// `log` or `state`.
        engine: &'static str,
        /// The first failure.
        cause: String,
    },
    /// Bytes on disk are not what was written.
    #[error(
        "{engine} engine: damaged data: {cause}; keep the data directory, it may hold the last copy. When the other \
         replicas are known to be healthy, retire this store: an empty directory joins under a new store id"
    )]
    Corruption {
        /// `log` or `state`.
        engine: &'static str,
        /// What was found, and where.
        cause: String,
    },
    /// A record does not read.
    #[error("{engine} engine: {source}")]
    Record {
        /// `log` or `state`.
        engine: &'static str,
        /// What is wrong with it.
        #[source]
        source: DecodeError,
    },
    /// Another process has the directory open.
    #[error("{} is in use by another process: stop it, or choose another data directory", .path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The region's log belongs to another peer: a read or write of an older incarnation (D7).
    #[error("log of region {region} belongs to peer {actual}, not to peer {requested}")]
    PeerMismatch {
        /// The region.
        region: u64,
        /// The peer that asked.
        requested: u64,
        /// The peer that the log belongs to.
        actual: u64,
    },
    /// The engine cannot take the operation just now, and was not changed.
    #[error("{engine} engine is busy: {reason}; try again")]
    Busy {
        /// `log` or `state`.
        engine: &'static str,
        /// Which bound was met.
        reason: &'static str,
    },
    /// An iterator met more dead entries than it was to pass over, and no key.
    #[error("no key among as many deleted ones as were to be passed over: allow for more (`IterRange::max_dead`)")]
    Unfinished,
}

impl EngineError {
    /// Whether a file has failed its checksum. RocksDB begins that verdict with this word. A record of ours that makes
    /// no sense is no such proof, because a bug would spoil it at each replica.
    pub fn is_damaged_file(&self) -> bool {
        matches!(self, Self::Corruption { cause, .. } | Self::Poisoned { cause, .. } if cause.starts_with("Corruption:"))
    }

    /// Whether the disk has failed the read of a file with EIO, as it does at a bad sector (H2). A failed write or sync
    /// does not count, and neither does a lack of file descriptors.
    pub fn is_failed_read(&self) -> bool {
        let (Self::Io { cause, .. } | Self::Poisoned { cause, .. }) = self else { return false };
        let has_any = |words: &[&str]| words.iter().any(|words| cause.contains(words));
        // The failed read of a compaction comes back as the error of a later write. Only RocksDB's words tell that.
        has_any(&EIO) && (matches!(self, Self::Io { operation: "read", .. }) || has_any(&READS))
    }

    /// The words of the operating system or of RocksDB, without our advice.
    pub fn cause(&self) -> String {
        match self {
            Self::Io { cause, .. }
            | Self::DiskFull { cause, .. }
            | Self::Poisoned { cause, .. }
            | Self::Corruption { cause, .. } => cause.clone(),
            other => other.to_string(),
        }
    }

    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Io { .. } => "RY-ENGINE-001",
            Self::DiskFull { .. } => "RY-ENGINE-002",
            Self::Poisoned { .. } => "RY-ENGINE-003",
            Self::Corruption { .. } => "RY-ENGINE-004",
            Self::Record { .. } => "RY-ENGINE-005",
            Self::Locked { .. } => "RY-ENGINE-006",
            Self::PeerMismatch { .. } => "RY-ENGINE-007",
            Self::Busy { .. } => "RY-ENGINE-008",
            Self::Unfinished => "RY-ENGINE-009",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_eio_of_a_read_is_a_failed_read() {
        for (operation, cause, is_failed_read) in [
            ("read", "state/000012.blob: Input/output error (os error 5)", true),
            ("write", "IO error: While pread offset 9 len 4096: state/000012.sst: Input/output error", true),
            ("read", "IO error: While open a file for random read: state/000012.sst: Too many open files", false),
            ("write", "IO error: While fdatasync: log/000004.log: Input/output error", false),
            ("flush", "IO error: While appending to file: state/000013.sst: Input/output error", false),
        ] {
            let error = EngineError::Io { engine: "state", operation, cause: cause.to_owned() };
            assert_eq!(error.is_failed_read(), is_failed_read, "{error}");
        }
    }
}
