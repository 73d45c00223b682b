//! Calls that one region serves, and that tell which keys the region has. Backups and restores steer by that range.

use bytes::Bytes;
use parking_lot::Mutex;
use proto::backup::{self, Export, ExportRequest, ImportRequest, Page};
use proto::kvrpcpb;
use routes::{RangeWalk, Route, Seek};
use types::{KeyRange, successor};

use crate::raw::call::Call;
use crate::raw::client::RawClient;
use crate::raw::error::ClientError;
use crate::raw::pieces::ScanOptions;

/// The range of the region that was asked last, and the outcome of the write.
pub type RegionWrite = (KeyRange, Result<(), ClientError>);

impl RawClient {
    /// The range of the region that holds a key, as the region's leader confirms it.
    pub async fn region_range(&self, key: Bytes) -> Result<KeyRange, ClientError> {
        let start_key = key.clone();
        let end_key = successor(&key);
        let scan = kvrpcpb::RawScanRequest { start_key, end_key, limit: 1, key_only: true, ..Default::default() };
        Ok(self.on_region(Seek::At(&key), |_| scan.clone()).await?.0.region.range.clone())
    }

    /// The first `limit` pairs that the first region of a range has, and the rest of the range.
    pub async fn scan_in_region(
        &self,
        range: KeyRange,
        limit: u32,
    ) -> Result<(Vec<(Bytes, Bytes)>, Option<KeyRange>), ClientError> {
        let start = range.start.clone();
        let mut walk = RangeWalk::new(range, false);
        let request = |route: &Route| self.page(walk.piece(&route.region.range), limit, ScanOptions::default());
        let (route, answer) = self.on_region(Seek::At(&start), request).await?;
        let stopped_at = answer.kvs.last().filter(|_| answer.kvs.len() >= limit as usize);
        walk.advance(&route.region.range, stopped_at.map(|pair| &pair.key));
        Ok((answer.kvs.into_iter().map(|pair| (pair.key, pair.value)).collect(), walk.rest().cloned()))
    }

    /// A page of an export, from the region that holds `key` (K1).
    pub async fn export(&self, key: Bytes, export: Export) -> Result<(KeyRange, Page), ClientError> {
        let request = ExportRequest { context: None, export: Some(export) };
        let (route, answer) = self.on_region(Seek::At(&key), |_| request.clone()).await?;
        Ok((route.region.range.clone(), answer.page.unwrap_or_default()))
    }

    /// Sets the first of the sorted pairs, and those that share its region.
    pub async fn put_in_region(&self, pairs: &[(Bytes, Bytes)]) -> RegionWrite {
        let pair = |(key, value): &(Bytes, Bytes)| kvrpcpb::KvPair {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        };
        self.write_in_region(pairs, |pairs| kvrpcpb::RawBatchPutRequest {
            pairs: pairs.iter().map(pair).collect(),
            cf: self.cf(),
            ..Default::default()
        })
        .await
    }

    /// The same in `default`, with the end of each pair (X8).
    pub async fn import_in_region(&self, pairs: &[(Bytes, Bytes)], ends_ms: &[u64]) -> RegionWrite {
        let pair = |(key, value): &(Bytes, Bytes)| backup::Pair { key: key.clone(), value: value.clone() };
        self.write_in_region(pairs, |pairs| ImportRequest {
            context: None,
            pairs: pairs.iter().map(pair).collect(),
            ends_ms: ends_ms[..pairs.len()].to_vec(),
        })
        .await
    }

    /// Removes the keys of the same pairs.
    pub async fn delete_in_region(&self, pairs: &[(Bytes, Bytes)]) -> RegionWrite {
        self.write_in_region(pairs, |pairs| kvrpcpb::RawBatchDeleteRequest {
            keys: pairs.iter().map(|(key, _)| key.clone()).collect(),
            cf: self.cf(),
            ..Default::default()
        })
        .await
    }

    async fn write_in_region<C: Call>(
        &self,
        pairs: &[(Bytes, Bytes)],
        request: impl Fn(&[(Bytes, Bytes)]) -> C,
    ) -> RegionWrite {
        let Some((first, _)) = pairs.first() else { return (KeyRange::all(), Ok(())) };
        let asked = Mutex::new(KeyRange::all());
        let request = |route: &Route| {
            asked.lock().clone_from(&route.region.range);
            request(&pairs[..pairs.partition_point(|(key, _)| route.region.range.is_below_end(key))])
        };
        let outcome = self.on_region(Seek::At(first), request).await.map(drop);
        (asked.into_inner(), outcome)
    }

    /// Has a region begin at a stored key. May be repeated.
    pub async fn split(&self, border: Bytes) -> Result<(), ClientError> {
        let request =
            kvrpcpb::SplitRegionRequest { split_keys: vec![border.clone()], is_raw_kv: true, ..Default::default() };
        match self.on_region(Seek::At(&border), |_| request.clone()).await {
            // TiKV refuses a key that is a border already.
            Err(ClientError::Refused { .. })
                if self.region_range(border.clone()).await.is_ok_and(|range| range.start == border) =>
            {
                Ok(())
            }
            outcome => outcome.map(drop),
        }
    }
}
