//! Checks that a scan begins inside the region that serves it.
//!
//! A scan ends at the region's far border, and the client continues there. But the near border must not cut a scan. For
//! example, a scan from `a` reaches the region `[c, f)`. If the answer began at `c`, the client would believe that
//! there are no keys from `a` to `c`. A client can pick such a region when regions merge between two of its requests to
//! the coordinator (PD). So the scan is refused, and the client looks the region up again.

use bytes::Bytes;
use store::Query;
use types::{RegionDescriptor, RequestError};

/// The outermost key at which a read of ranges begins. An open bound means the region's own border, and does not count.
#[derive(Clone, Debug)]
pub(super) enum EntryKey {
    /// The lowest start of a forward read.
    Start(Bytes),
    /// The highest end of a reverse scan.
    End(Bytes),
}

impl EntryKey {
    /// Returns the key at which a raw read begins. Returns `None` for a read of single keys, an export, or open bounds.
    pub(super) fn of(query: &Query) -> Option<Self> {
        let (ranges, reverse) = match query {
            Query::Scan(scan) | Query::EncodedScan(scan) => (&scan.ranges, scan.reverse),
            Query::Checksum { ranges } => (ranges, false),
            Query::Get { .. } | Query::Ttl { .. } | Query::MultiGet { .. } | Query::Export(_) | Query::Snapshot => {
                return None;
            }
        };
        let ranges = ranges.iter().filter(|range| !range.is_empty());
        let keys = ranges.map(|range| if reverse { &range.end } else { &range.start }).filter(|key| !key.is_empty());
        if reverse { keys.max().cloned().map(Self::End) } else { keys.min().cloned().map(Self::Start) }
    }

    /// Returns the key at which a transactional scan begins, encoded like the borders of regions.
    pub(super) fn of_layer(request: &mvcc::Request) -> Option<Self> {
        let (key, reverse) = match request {
            mvcc::Request::Scan(scan) => (&scan.start_key, scan.reverse),
            mvcc::Request::ScanLock(scan) => (&scan.start_key, false),
            _ => return None,
        };
        let row = (!key.is_empty()).then(|| mvcc::key::encode(key));
        row.map(if reverse { Self::End } else { Self::Start })
    }

    /// Checks the key against the region that has served the read. A reverse scan must not begin after the region's
    /// end.
    ///
    /// # Errors
    /// `KeyNotInRegion` when the read begins before the region.
    pub(super) fn check(self, region: &RegionDescriptor) -> Result<(), RequestError> {
        let range = &region.range;
        let key = match self {
            Self::Start(key) if key < range.start => key,
            Self::End(key) if !range.end.is_empty() && key > range.end => key,
            Self::Start(_) | Self::End(_) => return Ok(()),
        };
        Err(RequestError::KeyNotInRegion { key, region: region.id, range: range.clone() })
    }
}
