//! A linearizable snapshot of one region.

use bytes::Bytes;
use engine::{IterRange, RegionSnapshot};
use routes::RangeWalk;
use types::{ColumnFamily, KeyRange, RegionDescriptor};

use super::page::ScanPage;
use super::reader::ScanOptions;
use super::routing::invalid;
use crate::error::Error;
use crate::serve::request::{self, Pair};

/// What one region held at one moment between the call that took the snapshot and its return. Holds on to the data
/// for as long as it lives.
#[derive(Clone, Debug)]
pub struct Snapshot(pub(crate) RegionSnapshot);

impl Snapshot {
    /// The region.
    pub fn region(&self) -> &RegionDescriptor {
        &self.0.descriptor
    }

    /// The value of a key.
    ///
    /// # Errors
    /// `KeyNotInRegion` when the region does not hold the key.
    pub fn get(&self, family: ColumnFamily, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        request::get(&self.0, family, &key.into()).map_err(Error::Refused)
    }

    /// The pairs of a range, as far as the region holds it. [`page`](Self::page) also says whether more follows.
    ///
    /// # Errors
    /// When reading fails.
    pub fn scan(&self, range: KeyRange, options: ScanOptions) -> Result<Vec<Pair>, Error> {
        let ScanOptions { family, limit, reverse, key_only } = options;
        let range = IterRange { key_only, ..IterRange::new(range) };
        let (pairs, _) = request::scan(&self.0, family, range, limit, usize::MAX, reverse).map_err(Error::Refused)?;
        Ok(pairs)
    }

    /// The same, with the rest of the range behind the limit or beyond the region.
    ///
    /// # Errors
    /// When the scan begins in another region, the limit is 0, or reading fails.
    pub fn page(&self, range: impl Into<KeyRange>, options: ScanOptions) -> Result<ScanPage, Error> {
        let range = range.into();
        let own = &self.region().range;
        let walk = RangeWalk::new(range.clone(), options.reverse);
        if walk.seek().is_some_and(|seek| !seek.fits(own)) {
            return Err(invalid(format!(
                "the scan of {range:?} begins outside of the snapshot {own:?}: take a snapshot there"
            )));
        }
        let pairs = self.scan(range, ScanOptions { limit: ScanPage::to_read(options.limit)?, ..options })?;
        Ok(ScanPage::new(walk, own, pairs, options.limit))
    }
}
