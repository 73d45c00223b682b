//! One pair of an import or an export.

use bytes::Bytes;
use types::reserved::is_reserved;
use types::{ClusterKind, ColumnFamily};

use crate::chunk::Limits;
use crate::manifest::families;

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
    pub(crate) fn check(&self, kind: ClusterKind) -> std::result::Result<(), String> {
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
