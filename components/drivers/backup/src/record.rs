//! One pair of an import or an export.

use bytes::Bytes;
use types::reserved::is_reserved;
use types::{ClusterKind, ColumnFamily};

use crate::chunk::Limits;
use crate::manifest::families;

/// The Unix times of the years 2001 to 2286.
const SECONDS_OF_OUR_TIME: std::ops::Range<u64> = 1_000_000_000..10_000_000_000;

/// A pair, and its column family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Only `default` in a transactional cluster.
    pub family: ColumnFamily,
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
}

impl Record {
    /// A pair of the column family `default`.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { family: ColumnFamily::Default, key: key.into(), value: value.into() }
    }

    /// The reason, if a cluster of this kind would refuse the record.
    fn check(&self, kind: ClusterKind) -> std::result::Result<(), String> {
        let Limits { key, value } = Limits::of(kind);
        if self.key.len() > key {
            Err(format!("the key has {} bytes, and the limit is {key}: shorten it", self.key.len()))
        } else if self.value.len() > value {
            Err(format!("the value has {} bytes, and the limit is {value}: store it in parts", self.value.len()))
        } else if !families(kind).contains(&self.family) {
            Err(format!("a transactional cluster has no column family {}: leave `cf` out", self.family))
        } else if is_reserved(self.family, &self.key) {
            Err("the empty key of column family write belongs to the store: leave it out".to_owned())
        } else {
            Ok(())
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

/// A record of an import, with its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// The pair.
    pub record: Record,
    /// When the key expires, in Unix milliseconds; 0 for never (X8).
    pub end_ms: u64,
}

impl From<Record> for Row {
    fn from(record: Record) -> Self {
        Self { record, end_ms: 0 }
    }
}

impl Row {
    /// The reason, if a cluster of this kind would refuse the row.
    pub(crate) fn check(&self, kind: ClusterKind) -> std::result::Result<(), String> {
        if self.end_ms > 0 && (kind != ClusterKind::Raw || self.record.family != ColumnFamily::Default) {
            return Err("only raw keys of column family default expire: give --ignore-column expires_ms".to_owned());
        }
        if SECONDS_OF_OUR_TIME.contains(&self.end_ms) {
            return Err(format!(
                "expires_ms is {}, which lies in the year 1970: give milliseconds, not seconds",
                self.end_ms
            ));
        }
        self.record.check(kind)
    }
}
