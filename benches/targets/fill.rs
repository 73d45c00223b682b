//! Fills a cluster with scattered keys and values that do not compress, and scans them.

use bytes::Bytes;
use client::{RawClient, ScanOptions};
use futures::future::try_join_all;
use tokio::runtime::Runtime;
use types::KeyRange;
use types::seed::Rng;

use super::requests::SCAN_KEYS;
use crate::harness::clients::Client;
use crate::sides::key;

/// Values are pieces of so many random bytes. Two of a block hardly ever overlap.
const NOISE_BYTES: usize = 16 << 20;
/// A batch that fails so often ends the turn.
const BATCH_TRIES: usize = 10;

/// The data of a fill, and its pace.
#[derive(Clone, Copy, Debug)]
pub struct Fill {
    /// All keys.
    pub keys: u64,
    /// The size of a value.
    pub value_bytes: usize,
    /// Each key goes to any of so many regions.
    pub regions: usize,
    /// The keys of one batch.
    pub batch_keys: u64,
    /// The batches that are under way.
    pub writers: u64,
}

impl Fill {
    /// A fill as quick as it can be.
    pub const fn in_batches(keys: u64, value_bytes: usize, regions: usize) -> Self {
        Self { keys, value_bytes, regions, batch_keys: 256, writers: 16 }
    }

    /// The bytes of all keys and values in so many replicas.
    pub fn user_bytes(&self, replicas: usize) -> f64 {
        self.keys as f64 * ((key(0, 0).len() + self.value_bytes) * replicas) as f64
    }

    /// Has `write` write each batch. Each run has the same batches.
    ///
    /// # Errors
    /// The first of `write`.
    pub fn run(
        &self,
        runtime: &Runtime,
        write: impl AsyncFn(Vec<(Bytes, Bytes)>) -> Result<(), String>,
    ) -> Result<(), String> {
        let noise = Bytes::from(engine::conformance::sample::noise(0, NOISE_BYTES + self.value_bytes));
        let writer = async |number: u64| {
            // Other seeds than those of a `Load`.
            let mut rng = Rng::new(!number);
            for first in (number * self.batch_keys..self.keys).step_by((self.writers * self.batch_keys) as usize) {
                let pair = |_| {
                    let region = rng.below(self.regions as u64) as usize;
                    let at = rng.below(NOISE_BYTES as u64) as usize;
                    (key(region, rng.next_u64()), noise.slice(at..at + self.value_bytes))
                };
                write((first..self.keys.min(first + self.batch_keys)).map(pair).collect()).await?;
            }
            Ok(())
        };
        runtime.block_on(try_join_all((0..self.writers).map(&writer))).map(drop)
    }
}

/// Puts a batch, and repeats it after a failure.
///
/// # Errors
/// When it keeps failing.
pub async fn put_raw(client: &RawClient, pairs: Vec<(Bytes, Bytes)>) -> Result<(), String> {
    for _ in 0..BATCH_TRIES {
        let Err(error) = client.batch_put(pairs.clone()).await else { return Ok(()) };
        println!("    a batch FAILED: {error}");
    }
    Err(format!("a batch failed {BATCH_TRIES} times"))
}

/// Scans from the drawn key on.
#[derive(Clone)]
pub struct Scanner(pub RawClient);

impl Client for Scanner {
    async fn request(&self, key: Bytes, _: Bytes) -> bool {
        self.0.scan(KeyRange::new(key, ""), SCAN_KEYS as usize, ScanOptions::default()).await.is_ok()
    }
}
