//! The loads of `raftyard bench`. No function that begins a [`Phase`] is generic or async, so the requests are compiled
//! here, with optimisation, and not in the program's crate.
//!
//! Invariant: a run deletes its keys by their names, and never a range. So other keys stay, also below its prefix, and
//! watches and log backups see ordinary deletes.

mod etcd;
mod phase;
mod target;

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use types::KeyRange;
use types::seed::Seed;

pub use self::etcd::{EtcdClient, put_operation};
use self::phase::Until;
pub use self::phase::{Phase, Progress, Tally};
pub use self::target::Target;

/// How many keys a run may have: enough for a scan, and with numbers of eight digits.
pub const KEYS: RangeInclusive<u64> = 100..=10_000_000;

/// Most keys in a transaction, and most bytes of their values. Both fit etcd's default limits.
const TRANSACTION_KEYS: u64 = 128;
const TRANSACTION_BYTES: u64 = 1 << 20;

/// The clients that write the keys at the start, and delete them at the end.
const BULK_CLIENTS: u64 = 8;

/// Values are slices of one buffer, which begin at so many places.
const VALUE_OFFSETS: usize = 1 << 20;

/// A kind of request, at keys that are drawn uniformly.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its line in the help.
    pub about: &'static str,
    /// The neighbouring keys of one request.
    keys: u64,
    write_percent: u64,
}

impl Load {
    /// The reads come first, so they do not depend on the number of versions that the writes leave.
    pub const ALL: [Self; 5] = [
        Self { name: "get", about: "Read one key", keys: 1, write_percent: 0 },
        Self { name: "scan", about: "Read a range of 100 keys", keys: 100, write_percent: 0 },
        Self { name: "mixed", about: "90 % gets and 10 % puts", keys: 1, write_percent: 10 },
        Self { name: "put", about: "Overwrite one key", keys: 1, write_percent: 100 },
        Self { name: "batch", about: "Overwrite five keys in a transaction or raw batch", keys: 5, write_percent: 100 },
    ];
}

/// One run; cheap to clone. Begin its phases in a tokio runtime.
#[derive(Clone)]
pub struct Bench {
    /// The cluster.
    pub target: Arc<Target>,
    /// The start of all keys.
    pub prefix: Arc<str>,
    keys: u64,
    value_bytes: usize,
    values: Bytes,
    written: Arc<AtomicU64>,
}

impl Bench {
    /// No other run or program may have the prefix.
    ///
    /// # Panics
    /// When `keys` is outside of [`KEYS`].
    pub fn new(target: Target, prefix: String, keys: u64, value_bytes: usize) -> Self {
        assert!(KEYS.contains(&keys), "a run cannot have {keys} keys");
        // Random bytes, so that compression gives no engine an advantage.
        let words = 0..(VALUE_OFFSETS + value_bytes).div_ceil(8) as u64;
        let values: Bytes = words.flat_map(|word| Seed::default().hash(&[word]).to_le_bytes()).collect();
        Self { target: Arc::new(target), prefix: prefix.into(), keys, value_bytes, values, written: Arc::default() }
    }

    /// Whether any key has the prefix.
    ///
    /// # Errors
    /// When the read fails.
    pub async fn has_keys(&self) -> Result<bool, String> {
        Ok(self.target.scan(KeyRange::prefix(self.prefix.as_bytes()), 1).await? > 0)
    }

    /// Whether keys lie where a run with more keys has its further ones.
    ///
    /// # Errors
    /// When the read fails.
    pub async fn has_further_keys(&self) -> Result<bool, String> {
        Ok(self.target.scan(KeyRange::new(self.key(self.keys), self.key(*KEYS.end() + 1)), 1).await? > 0)
    }

    /// Writes all keys.
    pub fn fill(&self) -> Phase {
        let group = keys_in_transaction(self.value_bytes);
        self.begin(BULK_CLIENTS, Until::Requests(self.keys.div_ceil(group)), move |bench, at| async move {
            let numbers = at * group..bench.keys.min((at + 1) * group);
            // Before the write, because a failed write may have taken effect.
            bench.written.fetch_max(numbers.end, Ordering::Relaxed);
            bench.target.put_all(bench.pairs(numbers, Seed(at))).await
        })
    }

    /// The number of the keys that [`fill`](Self::fill) has sent.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Runs a load. It needs a complete [`fill`](Self::fill).
    pub fn load(&self, load: Load, clients: u64, duration: Duration) -> Phase {
        let seed = Seed(runtime::entropy_seed());
        self.begin(clients, Until::Elapsed(duration), move |bench, at| bench.request(load, Seed(seed.hash(&[at]))))
    }

    /// Deletes the first `keys` keys.
    pub fn clean(&self, keys: u64) -> Phase {
        self.begin(BULK_CLIENTS, Until::Requests(keys.div_ceil(TRANSACTION_KEYS)), move |bench, at| async move {
            let numbers = at * TRANSACTION_KEYS..keys.min((at + 1) * TRANSACTION_KEYS);
            let names = numbers.map(|number| bench.key(number)).collect();
            bench.target.delete_all(names).await
        })
    }

    fn begin<F>(
        &self,
        clients: u64,
        until: Until,
        request: impl Fn(Arc<Self>, u64) -> F + Send + Sync + 'static,
    ) -> Phase
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let bench = Arc::new(self.clone());
        Phase::begin(clients, until, Box::new(move |at| request(Arc::clone(&bench), at).boxed()))
    }

    async fn request(self: Arc<Self>, load: Load, seed: Seed) -> Result<(), String> {
        let first = seed.below(self.keys - load.keys + 1, &[0]);
        let end = first + load.keys;
        let is_write = seed.below(100, &[1]) < load.write_percent;
        let found = match (is_write, load.keys) {
            (true, 1) => return self.target.put(self.key(first), self.value(first, seed)).await,
            (true, _) => return self.target.put_all(self.pairs(first..end, seed)).await,
            (false, 1) => self.target.get(self.key(first)).await?,
            (false, keys) => self.target.scan(KeyRange::new(self.key(first), self.key(end)), keys as usize).await?,
        };
        if found as u64 == load.keys { Ok(()) } else { Err(format!("a read found {found} of {} keys", load.keys)) }
    }

    /// The key with this number. Their order is that of the numbers.
    pub fn key(&self, number: u64) -> Bytes {
        format!("{}{number:08}", self.prefix).into()
    }

    fn value(&self, number: u64, seed: Seed) -> Bytes {
        let offset = seed.below(VALUE_OFFSETS as u64, &[2, number]) as usize;
        self.values.slice(offset..offset + self.value_bytes)
    }

    fn pairs(&self, numbers: Range<u64>, seed: Seed) -> Vec<(Bytes, Bytes)> {
        numbers.map(|number| (self.key(number), self.value(number, seed))).collect()
    }
}

/// How many keys with such values a bulk write takes together.
pub fn keys_in_transaction(value_bytes: usize) -> u64 {
    (TRANSACTION_BYTES / (value_bytes as u64).max(1)).clamp(1, TRANSACTION_KEYS)
}
