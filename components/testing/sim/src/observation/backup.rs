//! What the checker of log backups sees.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{KeyRange, Timestamp};

/// A look at a follower's folder.
#[derive(Clone, Debug)]
pub enum BackupEvent {
    /// A restore at a timestamp gives these pairs.
    Restores {
        /// The keys of the backup.
        range: KeyRange,
        /// The timestamp.
        at: Timestamp,
        /// The pairs.
        pairs: BTreeMap<Bytes, Bytes>,
    },
    /// The follower has had a hold.
    Holds {
        /// The txn safe point, before the look.
        safe_point: Timestamp,
        /// The last timestamp in the folder.
        end: Timestamp,
    },
    /// The folder cannot be read, or the follower has given up.
    Fails(String),
}
