//! The regions of a cluster, over the public protocol. All calls but `export` and a write with ends are TiKV's own.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use backup::{Batch, Failure, Pair, Regions, Served};
use bytes::Bytes;
use client::admin::AdminClient;
use client::{ClientConfig, ClientError, PdClient, RawClient};
use futures::future::BoxFuture;
use proto::backup::{Export, Page};
use runtime::clock::{Clock, MonotonicClock};
use tokio::time::{sleep, timeout};
use types::limits::MAX_SCAN_PAIRS;
use types::{ColumnFamily, Instant, KeyRange};

/// A store fills each page of a scan, so the client must bound its bytes: each page gets its length from the sizes in
/// the last one.
const PAGE_BYTES: usize = 2 << 20;
const FIRST_PAGE_PAIRS: u32 = 2;
/// The longest wait for the coordinator to hear of a split and to take the order to scatter, and the pause between two
/// looks.
const SCATTER_TIMEOUT: Duration = Duration::from_secs(1);
const SCATTER_PAUSE: Duration = Duration::from_millis(20);

pub struct ClusterRegions {
    pd: PdClient,
    admin: AdminClient,
    client: RawClient,
    clock: MonotonicClock,
    page_pairs: AtomicU32,
}

impl ClusterRegions {
    /// Each request may take `timeout`, with its repeats.
    pub fn new(pd: PdClient, admin: AdminClient, timeout: Duration) -> Self {
        let config = ClientConfig {
            request_timeout: timeout,
            // A large write to a busy store takes its time, and each unknown outcome costs a split.
            attempt_timeout: timeout / 3,
            repeat_unknown_writes: false,
            ..ClientConfig::default()
        };
        let client = RawClient::new(pd.clone(), config);
        let page_pairs = AtomicU32::new(FIRST_PAGE_PAIRS);
        Self { pd, admin, client, clock: MonotonicClock::new(), page_pairs }
    }

    async fn page(&self, family: ColumnFamily, range: KeyRange) -> Result<(Vec<Pair>, Option<KeyRange>), ClientError> {
        let client = self.client.with_column_family(family);
        let mut limit = self.page_pairs.load(Ordering::Relaxed);
        let (pairs, rest) = loop {
            match client.scan_in_region(range.clone(), limit).await {
                // The answer may be too large.
                Err(ClientError::Refused { .. }) if limit > 1 => limit = limit.div_ceil(16),
                outcome => break outcome?,
            }
        };
        if let Some(largest) = pairs.iter().map(|(key, value)| 1 + key.len() + value.len()).max() {
            let fitting = ((PAGE_BYTES / largest) as u32).clamp(1, MAX_SCAN_PAIRS);
            self.page_pairs.store(fitting.min(16 * limit), Ordering::Relaxed);
        }
        Ok((pairs, rest))
    }
}

fn failure(error: ClientError) -> Failure {
    match &error {
        ClientError::TimedOut { .. } => Failure::NotServed(error.to_string()),
        ClientError::Pd(error) if error.is_retryable() => Failure::NotServed(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    }
}

impl Regions for ClusterRegions {
    fn range_at(&self, key: Bytes) -> Served<'_, KeyRange> {
        Box::pin(async move { self.client.region_range(key).await.map_err(failure) })
    }

    fn users<'a>(&'a self, range: &'a KeyRange) -> Served<'a, Option<String>> {
        let unread = |error| Failure::NotServed(format!("the users and roles cannot be read: {error}"));
        Box::pin(async move { super::users::to_save(&self.admin, range).await.map_err(unread) })
    }

    fn export(&self, key: Bytes, export: Export) -> Served<'_, (KeyRange, Page)> {
        Box::pin(async move { self.client.export(key, export).await.map_err(failure) })
    }

    fn scan(&self, family: ColumnFamily, range: KeyRange) -> Served<'_, (Vec<Pair>, Option<KeyRange>)> {
        Box::pin(async move { self.page(family, range).await.map_err(failure) })
    }

    fn write<'a>(&'a self, batch: Batch<'a>) -> Served<'a, KeyRange> {
        Box::pin(async move {
            let client = self.client.with_column_family(batch.family);
            let (region, outcome) = match batch.is_delete {
                true => client.delete_in_region(batch.pairs).await,
                false if batch.ends_ms.is_empty() => client.put_in_region(batch.pairs).await,
                false => client.import_in_region(batch.pairs, batch.ends_ms).await,
            };
            match outcome {
                Ok(()) => Ok(region),
                Err(ClientError::Undetermined { cause }) => Err(Failure::Unknown { region, cause }),
                // The store may have taken a write whose answer makes no sense.
                Err(error @ ClientError::Answer { .. }) => Err(Failure::Unknown { region, cause: error.to_string() }),
                // The client does not tell the causes of a refusal apart.
                Err(error @ ClientError::Refused { .. }) => Err(Failure::TooLarge(error.to_string())),
                Err(error) => Err(failure(error)),
            }
        })
    }

    fn check_ttl(&self, key: Bytes) -> Served<'_, ()> {
        Box::pin(async move { self.client.ttl(key).await.map(drop).map_err(failure) })
    }

    fn split(&self, border: Bytes) -> Served<'_, ()> {
        Box::pin(async move { self.client.split(border).await.map_err(failure) })
    }

    fn scatter(&self, border: Bytes) -> BoxFuture<'_, ()> {
        let scatter = async move {
            loop {
                match self.pd.get_prev_region(&border).await? {
                    Some(route) if route.descriptor.range.end == border => {
                        return self.pd.scatter(route.descriptor.id).await;
                    }
                    _ => sleep(SCATTER_PAUSE).await,
                }
            }
        };
        // The schedulers even the stores out later in any case.
        Box::pin(async move { drop(timeout(SCATTER_TIMEOUT, scatter).await) })
    }

    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        Box::pin(sleep(time))
    }
}
