//! Queries on a region, and their results.

use std::sync::Arc;

use bytes::Bytes;
use engine::RegionSnapshot;
use proto::backup::{Export, Page};
use proto::scan::EncodedPairs;
use types::{ColumnFamily, Instant, KeyRange, RegionDescriptor, RequestError, RequestHeader, Responder, Ttl};

use super::checksum::Checksum;
use crate::regions::RequestKind;

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// A linearizable read of one region.
#[derive(Clone, Debug)]
pub struct ReadRequest {
    /// What the client knows of the region.
    pub header: RequestHeader,
    /// What to read.
    pub query: Query,
    /// When the client stops waiting for the answer, by [the store's clock](crate::StoreHandle::now).
    pub deadline: Option<Instant>,
    /// The memory for a large answer; `None` when the caller bounds its own memory.
    pub budget: Option<Arc<dyn MemoryBudget>>,
    /// Whether a follower or a learner may serve the read. The read is linearizable all the same.
    pub replica_read: bool,
}

/// Memory that many answers share.
pub trait MemoryBudget: std::fmt::Debug + Send + Sync {
    /// Takes so many bytes more. Small answers take none.
    ///
    /// # Errors
    /// What the client is told when the budget is spent.
    fn take(&self, bytes: usize) -> Result<(), RequestError>;
}

impl ReadRequest {
    /// A read for a client that waits as long as it takes.
    pub fn new(header: RequestHeader, query: Query) -> Self {
        Self { header, query, deadline: None, budget: None, replica_read: false }
    }
}

/// What is read of a region.
#[derive(Clone, Debug)]
pub enum Query {
    /// The value of a key.
    Get {
        /// Where to look.
        family: ColumnFamily,
        /// The key.
        key: Bytes,
    },
    /// The time to live of a key of `default`.
    Ttl {
        /// The key.
        key: Bytes,
    },
    /// The pairs of those of the keys that have a value, in the order of the keys.
    MultiGet {
        /// Where to look.
        family: ColumnFamily,
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// The pairs of ranges.
    Scan(Scan),
    /// The same, in the encoding of the answer to a raw scan.
    EncodedScan(Scan),
    /// The checksum of all pairs of ranges, in column family `default`.
    Checksum {
        /// Which keys; what lies outside of the region is left out.
        ranges: Vec<KeyRange>,
    },
    /// A page of a backup (K1).
    Export(Export),
    /// Everything, to be read by the caller.
    Snapshot,
}

impl Query {
    /// The kind under which the query is counted. `None` for a snapshot, because the caller reads it, and for a backup.
    pub(super) fn kind(&self) -> Option<RequestKind> {
        match self {
            Self::Get { .. } | Self::Ttl { .. } | Self::MultiGet { .. } => Some(RequestKind::Get),
            Self::Scan(_) | Self::EncodedScan(_) | Self::Checksum { .. } => Some(RequestKind::Scan),
            Self::Export(_) | Self::Snapshot => None,
        }
    }
}

/// Which pairs a scan wants.
#[derive(Clone, Debug)]
pub struct Scan {
    /// Where to look.
    pub family: ColumnFamily,
    /// Which keys, one range after the other; what lies outside of the region is left out.
    pub ranges: Vec<KeyRange>,
    /// The most pairs of each range.
    pub limit: usize,
    /// Bytes of keys and values with which the scan ends; one pair comes at least.
    pub max_bytes: usize,
    /// Each range from its last key to its first.
    pub reverse: bool,
    /// Leave the values out.
    pub key_only: bool,
    /// Leave the blocks that are read out of the cache.
    pub skip_cache: bool,
}

/// What a read found.
#[derive(Clone, Debug)]
pub struct ReadAnswer {
    /// The region, as it was then.
    pub region: Arc<RegionDescriptor>,
    /// What was asked for.
    pub found: Found,
}

/// What was found, by what was asked for.
#[derive(Clone, Debug)]
pub enum Found {
    /// By [`Query::Get`].
    Value(Option<Bytes>),
    /// By [`Query::Ttl`].
    Ttl(Ttl),
    /// By [`Query::MultiGet`] and [`Query::Scan`].
    Pairs {
        /// In the order asked for.
        pairs: Vec<Pair>,
        /// Whether it was seen that the region holds no other pair of the ranges.
        exhausted: bool,
    },
    /// By [`Query::EncodedScan`].
    Encoded(EncodedPairs),
    /// By [`Query::Checksum`].
    Checksum(Checksum),
    /// By [`Query::Export`].
    Page(Page),
    /// By [`Query::Snapshot`].
    Snapshot(RegionSnapshot),
}

/// Gets the result of a query, or the error. Called on a read worker, or within the call that made the query.
pub type AnswerResponder = Responder<Result<ReadAnswer, RequestError>>;

/// Gets a snapshot, or the error. Called on a read worker.
pub type ReadResponder = Responder<Result<RegionSnapshot, RequestError>>;

impl Found {
    /// The value of a key.
    ///
    /// # Panics
    /// When something else was asked for, as do the others.
    pub fn into_value(self) -> Option<Bytes> {
        match self {
            Self::Value(value) => value,
            other => other.confused("a value"),
        }
    }

    /// A time to live.
    ///
    /// # Panics
    /// See [`into_value`](Self::into_value).
    pub fn into_ttl(self) -> Ttl {
        match self {
            Self::Ttl(ttl) => ttl,
            other => other.confused("a time to live"),
        }
    }

    /// Pairs, and whether the region holds no other.
    ///
    /// # Panics
    /// See [`into_value`](Self::into_value).
    pub fn into_pairs(self) -> (Vec<Pair>, bool) {
        match self {
            Self::Pairs { pairs, exhausted } => (pairs, exhausted),
            other => other.confused("pairs"),
        }
    }

    /// Encoded pairs.
    ///
    /// # Panics
    /// See [`into_value`](Self::into_value).
    pub fn into_encoded(self) -> EncodedPairs {
        match self {
            Self::Encoded(pairs) => pairs,
            other => other.confused("encoded pairs"),
        }
    }

    /// A checksum.
    ///
    /// # Panics
    /// See [`into_value`](Self::into_value).
    pub fn into_checksum(self) -> Checksum {
        match self {
            Self::Checksum(checksum) => checksum,
            other => other.confused("a checksum"),
        }
    }

    /// A page of a backup.
    ///
    /// # Panics
    /// See [`into_value`](Self::into_value).
    pub fn into_page(self) -> Page {
        match self {
            Self::Page(page) => page,
            other => other.confused("a page"),
        }
    }

    /// A snapshot.
    ///
    /// # Panics
    /// See [`into_value`](Self::into_value).
    pub fn into_snapshot(self) -> RegionSnapshot {
        match self {
            Self::Snapshot(snapshot) => snapshot,
            other => other.confused("a snapshot"),
        }
    }

    /// After this no answer can be trusted.
    fn confused(&self, wanted: &str) -> ! {
        panic!("{wanted} was asked for, and the answer is {self:?}");
    }
}
