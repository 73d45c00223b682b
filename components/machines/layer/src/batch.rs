//! The changes that an evaluation asks for.

use bytes::Bytes;
use types::{ColumnFamily, Growth, KeyRange};

/// One change of stored keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Sets a key's value.
    Put(ColumnFamily, Bytes, Bytes),
    /// Removes a key.
    Delete(ColumnFamily, Bytes),
    /// Removes all keys of a range within the region. Needs [`Access::Region`](crate::Access::Region).
    DeleteRange(ColumnFamily, KeyRange),
}

impl Mutation {
    /// The most bytes that the change takes in an entry of the log. See
    /// [`Turn::max_batch_bytes`](crate::Turn::max_batch_bytes).
    pub fn bytes(&self) -> usize {
        /// The tags and lengths around the keys and the value.
        const FRAME_BYTES: usize = 24;
        FRAME_BYTES
            + match self {
                Self::Put(_, key, value) => key.len() + value.len(),
                Self::Delete(_, key) => key.len(),
                Self::DeleteRange(_, range) => range.start.len() + range.end.len(),
            }
    }
}

/// Changes that are applied together, in their order, or not at all. A batch must fit into one entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    /// The changes.
    pub mutations: Vec<Mutation>,
    /// Whether the batch passes while disks are full.
    pub growth: Growth,
}

impl WriteBatch {
    /// An empty batch with a mark for full disks (T8).
    pub fn marked(growth: Growth) -> Self {
        Self { mutations: Vec::new(), growth }
    }

    /// Sets a key's value.
    pub fn put(&mut self, family: ColumnFamily, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.mutations.push(Mutation::Put(family, key.into(), value.into()));
    }

    /// Removes a key. Removing an absent key is no error.
    pub fn delete(&mut self, family: ColumnFamily, key: impl Into<Bytes>) {
        self.mutations.push(Mutation::Delete(family, key.into()));
    }

    /// Removes all keys of a range within the region.
    pub fn delete_range(&mut self, family: ColumnFamily, range: KeyRange) {
        self.mutations.push(Mutation::DeleteRange(family, range));
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.mutations.is_empty()
    }
}
