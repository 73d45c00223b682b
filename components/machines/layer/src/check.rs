//! What a store checks of a layer, so that a bug of the layer stays inside the latched rows (T2).

use bytes::Bytes;
use types::range::HexKey;
use types::{RegionDescriptor, RequestError};

use crate::batch::{Mutation, WriteBatch};
use crate::latches::Claim;

/// A layer's [`row`](crate::Layer::row).
pub type RowOf = fn(&[u8]) -> Option<&[u8]>;

impl Claim {
    /// The rows that are named one by one, sorted.
    pub fn rows(&self) -> &[Bytes] {
        match self {
            Self::Read(rows, _) | Self::Write(rows, _) => rows,
            Self::Scan(..) | Self::Region => &[],
        }
    }

    /// Checks that the rows lie in the region.
    ///
    /// # Errors
    /// `KeyNotInRegion`.
    pub fn check_rows(&self, region: &RegionDescriptor) -> Result<(), RequestError> {
        let ends = [self.rows().first(), self.rows().last()];
        match ends.into_iter().flatten().find(|row| !region.range.contains(row)) {
            Some(row) => {
                Err(RequestError::KeyNotInRegion { key: row.clone(), region: region.id, range: region.range.clone() })
            }
            None => Ok(()),
        }
    }

    /// Checks that a batch changes only what this claim has latched, and cuts the batch's ranges to the region.
    ///
    /// # Errors
    /// `Invalid`, with the first other key.
    pub fn check_batch(
        &self,
        batch: &mut WriteBatch,
        region: &RegionDescriptor,
        row_of: RowOf,
    ) -> Result<(), RequestError> {
        let is_latched = |key: &[u8]| match (self, row_of(key)) {
            (Self::Write(rows, _), Some(row)) => rows.binary_search_by(|latched| latched[..].cmp(row)).is_ok(),
            (Self::Region, Some(row)) => region.range.contains(row),
            _ => false,
        };
        for mutation in &mut batch.mutations {
            let key = match mutation {
                Mutation::Put(_, key, _) | Mutation::Delete(_, key) if is_latched(key) => continue,
                Mutation::DeleteRange(family, range) if matches!(self, Self::Region) => {
                    *range = range.intersect(&region.range).for_users(*family);
                    continue;
                }
                Mutation::Put(_, key, _) | Mutation::Delete(_, key) => key,
                Mutation::DeleteRange(_, range) => &range.start,
            };
            let reason = format!("the layer writes key {} without the latch of its row: declare the row", HexKey(key));
            return Err(RequestError::Invalid { reason });
        }
        batch.mutations.retain(|mutation| !matches!(mutation, Mutation::DeleteRange(_, range) if range.is_empty()));
        Ok(())
    }
}
