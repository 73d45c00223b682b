//! Calls over ranges: served region by region.

use bytes::Bytes;
use proto::kvrpcpb;
use routes::{RangeWalk, Route};
use types::KeyRange;

use crate::raw::client::RawClient;
use crate::raw::error::ClientError;

/// How a range is scanned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanOptions {
    /// From the end of the range to its start.
    pub reverse: bool,
    /// Leave the values out.
    pub key_only: bool,
}

/// What a range holds, in short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    /// The exclusive or of the CRC-64 (XZ) of every pair, key and value one behind the other.
    pub crc64_xor: u64,
    /// How many pairs there are.
    pub pairs: u64,
    /// How many bytes their keys and values have.
    pub bytes: u64,
}

impl RawClient {
    /// The first `limit` pairs of a range, in order; the last ones in falling order if reversed. Each page is
    /// linearizable by itself, the whole is not.
    pub async fn scan(
        &self,
        range: KeyRange,
        limit: usize,
        options: ScanOptions,
    ) -> Result<Vec<(Bytes, Bytes)>, ClientError> {
        let mut walk = RangeWalk::new(range, options.reverse);
        let mut pairs = Vec::new();
        while let Some(seek) = walk.seek().filter(|_| pairs.len() < limit) {
            let missing = u32::try_from(limit - pairs.len()).unwrap_or(u32::MAX);
            let page = missing.min(self.config.scan_page.max(1));
            let request = |route: &Route| self.page(walk.piece(&route.region.range), page, options);
            let (route, answer) = self.on_region(seek, request).await?;
            // Only a short page shows that the region has no more pairs.
            let stopped_at = answer.kvs.last().filter(|_| answer.kvs.len() >= page as usize);
            walk.advance(&route.region.range, stopped_at.map(|pair| &pair.key));
            pairs.extend(answer.kvs.into_iter().map(|pair| (pair.key, pair.value)));
        }
        Ok(pairs)
    }

    /// One page's request. In reverse the protocol's start key is the upper bound.
    pub(super) fn page(&self, piece: KeyRange, limit: u32, options: ScanOptions) -> kvrpcpb::RawScanRequest {
        let (start_key, end_key) = if options.reverse { (piece.end, piece.start) } else { (piece.start, piece.end) };
        let ScanOptions { reverse, key_only } = options;
        kvrpcpb::RawScanRequest { context: None, start_key, limit, key_only, cf: self.cf(), reverse, end_key }
    }

    /// Removes all keys of a range, region by region; not atomic beyond one region.
    pub async fn delete_range(&self, range: KeyRange) -> Result<(), ClientError> {
        let mut walk = RangeWalk::new(range, false);
        while let Some(seek) = walk.seek() {
            let request = |route: &Route| {
                let KeyRange { start, end } = walk.piece(&route.region.range);
                kvrpcpb::RawDeleteRangeRequest { context: None, start_key: start, end_key: end, cf: self.cf() }
            };
            let (route, _) = self.on_region(seek, request).await?;
            walk.advance(&route.region.range, None);
        }
        Ok(())
    }

    /// A range's checksum, of the default column family, even for a client of another family. Each region's part is
    /// linearizable by itself.
    pub async fn checksum(&self, range: KeyRange) -> Result<Checksum, ClientError> {
        let mut walk = RangeWalk::new(range, false);
        let mut total = Checksum::default();
        while let Some(seek) = walk.seek() {
            let request = |route: &Route| {
                let KeyRange { start, end } = walk.piece(&route.region.range);
                let ranges = vec![kvrpcpb::KeyRange { start_key: start, end_key: end }];
                kvrpcpb::RawChecksumRequest { ranges, ..Default::default() }
            };
            let (route, answer) = self.on_region(seek, request).await?;
            total.crc64_xor ^= answer.checksum;
            total.pairs += answer.total_kvs;
            total.bytes += answer.total_bytes;
            walk.advance(&route.region.range, None);
        }
        Ok(total)
    }
}
