//! Writes sorted pairs into a cluster, for restores and imports (K6, K8).

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use txn::BatchSize;
use types::limits::MAX_KEY_BYTES;
use types::range::ReadableKey;
use types::{ClusterKind, ColumnFamily, KeyRange};

use crate::cluster::{Batch, ClusterAccess, EndingPair, Failure, Pair};
use crate::error::{BackupError, Result};
use crate::meter::{Meter, Pace};

/// How often one batch may end with an unknown outcome.
const MAX_UNKNOWN: usize = 8;

/// The limit of a batch, and the most batches of one caller that are under way.
const RAW: (BatchSize, usize) = (BatchSize { pairs: 8192, bytes: 1 << 20 }, 4);
const TRANSACTIONAL: (BatchSize, usize) = (BatchSize::ONE_REQUEST, 8);

/// The writer of one restore or import.
pub(crate) struct Loader<'a> {
    pub(crate) cluster: &'a ClusterAccess,
    pub(crate) pace: Pace<'a>,
    pub(crate) meter: Meter,
}

impl Loader<'_> {
    /// Writes pairs with distinct, ascending keys, or deletes their keys.
    pub(crate) async fn write(
        &self,
        family: ColumnFamily,
        pairs: &mut (dyn Iterator<Item = Pair> + Send),
        is_delete: bool,
    ) -> Result<()> {
        self.write_ending(family, &mut pairs.map(|pair| (pair, 0)), is_delete).await
    }

    /// The same for pairs with their ends.
    pub(crate) async fn write_ending(
        &self,
        family: ColumnFamily,
        pairs: &mut (dyn Iterator<Item = EndingPair> + Send),
        is_delete: bool,
    ) -> Result<()> {
        let (limit, parallel) = if self.cluster.kind() == ClusterKind::Raw { RAW } else { TRANSACTIONAL };
        let write = |batch: Vec<EndingPair>| async move {
            let (pairs, ends_ms): (Vec<Pair>, Vec<u64>) = batch.into_iter().unzip();
            let bytes = pairs.iter().map(size).sum::<usize>() as u64;
            self.pace.pass(bytes).await;
            let ends_ms = if ends_ms.iter().any(|end| *end > 0) { &ends_ms[..] } else { &[] };
            self.write_batch(Batch { family, pairs: &pairs, ends_ms, is_delete }).await?;
            self.meter.add(bytes, 0);
            Ok(())
        };
        let mut batches = limit.cut(pairs, |(pair, _)| BatchSize::of_pair(size(pair)));
        in_parallel(parallel, std::iter::from_fn(|| batches.next().map(write))).try_collect().await
    }

    async fn write_batch(&self, mut rest: Batch<'_>) -> Result<()> {
        let mut unknown = 0;
        let mut most = usize::MAX;
        while !rest.pairs.is_empty() {
            let batch = rest.part(0..most.min(rest.pairs.len()));
            match self.cluster.write(batch).await {
                Ok(written) => rest = rest.part(written..rest.pairs.len()),
                Err(Failure::Unknown { region, cause }) if unknown < MAX_UNKNOWN => {
                    unknown += 1;
                    // Before the repetition: the first copy could otherwise take effect after the end of all work.
                    let is_fenced = self.fence(&region, batch.within(&region)).await?;
                    if !is_fenced {
                        return Err(BackupError::NotServed(cause));
                    }
                }
                Err(Failure::TooLarge(_)) if batch.pairs.len() > 1 => most = batch.pairs.len() / 2,
                Err(Failure::TooLarge(cause)) => {
                    let pair = &batch.pairs[0];
                    let key = ReadableKey(&pair.0);
                    let bytes = size(pair);
                    return Err(BackupError::Refused(format!("the pair of key {key}, with {bytes} bytes: {cause}")));
                }
                Err(failure) => return Err(failure.into()),
            }
        }
        Ok(())
    }

    /// Ends the version under which a region had this range, by a split. Apply then refuses every write that carries
    /// the version (K8). False if the range has room for only one key, or one group of keys.
    pub(crate) async fn fence(&self, region: &KeyRange, pairs: &[Pair]) -> Result<bool> {
        let middle = pairs.get(pairs.len() / 2).map(|(key, _)| key.clone());
        let start = &region.start;
        // A border next to the start parts no keys that a program writes in one batch. Each zero leaves room for one
        // more split.
        let longer = (1..=MAX_UNKNOWN).rev().map(|zeros| Bytes::from([start, &[0; MAX_UNKNOWN][..zeros]].concat()));
        // No longer key is allowed behind a start of the greatest length.
        let raised = [KeyRange::prefix(start).end];
        let is_inside = |key: &Bytes| *key > region.start && region.is_below_end(key) && key.len() <= MAX_KEY_BYTES;
        let mut keys = middle.into_iter().chain(longer).chain(raised).filter(is_inside);
        let groups = self.cluster.regions.groups();
        let Some(key) = keys.find_map(|key| groups.border_near(key, region)) else { return Ok(false) };
        self.cluster.split(&key).await.map(|_| true)
    }
}

pub(crate) fn size((key, value): &Pair) -> usize {
    key.len() + value.len()
}
