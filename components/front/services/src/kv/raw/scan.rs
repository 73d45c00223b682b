//! Raw requests that read ranges. A page has as many pairs as the client asked for, unless the region ends before.
//! Clients take a shorter page for the end of the region, and continue in the next region.

use bytes::Bytes;
use proto::kvrpcpb::{
    ChecksumAlgorithm, RawBatchScanRequest, RawBatchScanResponse, RawChecksumRequest, RawChecksumResponse,
    RawScanRequest, RawScanResponse,
};
use store::{Query, Scan};
use types::limits::{MAX_BATCH_OPERATIONS, MAX_SCAN_PAIRS};
use types::{KeyRange, RequestError};

use super::plan::{Plan, RawRequest, Target, column_family, invalid};
use super::read::kv_pairs;

impl RawRequest for RawScanRequest {
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawScanResponse>, RequestError> {
        let range = directed(self.start_key, self.end_key, self.reverse);
        let scan = pages(&self.cf, vec![range], self.limit, self.key_only, self.reverse)?;
        Ok(Plan::read(Query::EncodedScan(scan), |response| RawScanResponse {
            encoded_kvs: response.into_found().into_encoded(),
            ..RawScanResponse::default()
        }))
    }
}

impl RawRequest for RawBatchScanRequest {
    /// The answer has the pages of all ranges, one after the other.
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawBatchScanResponse>, RequestError> {
        check_ranges(self.ranges.len())?;
        let starts: Vec<Bytes> = self.ranges.iter().map(|range| range.start_key.clone()).collect();
        let ranges = self.ranges.into_iter().enumerate().map(|(at, range)| {
            // A range without an end goes on to where the next one begins, if that lies ahead.
            let next =
                starts.get(at + 1).filter(|next| if self.reverse { **next < starts[at] } else { **next > starts[at] });
            let end = if range.end_key.is_empty() { next.cloned().unwrap_or_default() } else { range.end_key };
            directed(range.start_key, end, self.reverse)
        });
        let scan = pages(&self.cf, ranges.collect(), self.each_limit, self.key_only, self.reverse)?;
        Ok(Plan::read(Query::Scan(scan), |response| RawBatchScanResponse {
            kvs: kv_pairs(response),
            ..RawBatchScanResponse::default()
        }))
    }
}

impl RawRequest for RawChecksumRequest {
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawChecksumResponse>, RequestError> {
        if ChecksumAlgorithm::try_from(self.algorithm) != Ok(ChecksumAlgorithm::Crc64Xor) {
            return Err(invalid(format!("checksum algorithm {} is unknown: use Crc64_Xor (0)", self.algorithm)));
        }
        check_ranges(self.ranges.len())?;
        let ranges = self.ranges.into_iter().map(|range| KeyRange::new(range.start_key, range.end_key)).collect();
        Ok(Plan::read(Query::Checksum { ranges }, |response| {
            let sum = response.into_found().into_checksum();
            RawChecksumResponse {
                checksum: sum.crc64_xor,
                total_kvs: sum.pairs,
                total_bytes: sum.bytes,
                ..RawChecksumResponse::default()
            }
        }))
    }
}

fn check_ranges(ranges: usize) -> Result<(), RequestError> {
    if ranges > MAX_BATCH_OPERATIONS {
        return Err(invalid(format!("{ranges} ranges are more than the limit of {MAX_BATCH_OPERATIONS}: split them")));
    }
    Ok(())
}

/// Returns the range of a scan. A reverse scan has its upper bound in `start`, and that key is not part of the range.
fn directed(start: Bytes, end: Bytes, reverse: bool) -> KeyRange {
    if reverse { KeyRange { start: end, end: start } } else { KeyRange { start, end } }
}

/// Builds a scan that reads at most `limit` pairs from each range.
fn pages(family: &str, ranges: Vec<KeyRange>, limit: u32, key_only: bool, reverse: bool) -> Result<Scan, RequestError> {
    if limit > MAX_SCAN_PAIRS {
        return Err(invalid(format!("a scan of {limit} pairs is above the limit of {MAX_SCAN_PAIRS}: ask in pages")));
    }
    let family = column_family(family)?;
    // No limit of bytes may shorten a page, because the client would skip the rest of the region. A store that lacks
    // the memory for a page refuses the scan.
    let limit = limit as usize;
    let max_bytes = usize::MAX;
    Ok(Scan { family, ranges, limit, max_bytes, reverse, key_only, skip_cache: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backward_scan_starts_at_its_upper_bound() {
        let low = Bytes::from_static(b"a");
        let high = Bytes::from_static(b"m");
        assert_eq!(directed(low.clone(), high.clone(), false), KeyRange::new("a", "m"));
        assert_eq!(directed(high, low, true), KeyRange::new("a", "m"));
        assert_eq!(directed(Bytes::new(), Bytes::new(), true), KeyRange::all());
    }
}
