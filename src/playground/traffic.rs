//! Requests that go on beside the prompt, so that dashboards have something to show.

use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::interval;
use txn::Transaction;
use types::KeyRange;
use types::seed::{Rng, Seed};

use super::keys::{load_key, load_value};
use crate::ctl::CtlError;
use crate::ctl::key_client::KeyClient;

/// Most requests in a second.
pub const MAX_RATE: u32 = 1000;

/// Keys that are read and written again and again, so that the data does not grow.
const KEYS: u64 = 10_000;

/// The size of each value in bytes.
const VALUE_BYTES: usize = 128;

/// Pairs that a scan asks for.
const SCANNED: usize = 20;

/// The key that transactions wait for.
const COUNTER: &str = "counter";

/// Most requests under way: those that find no leader wait for long.
const IN_FLIGHT: usize = 256;

/// Reads and writes of all kinds, until this is dropped.
pub struct Traffic(AbortHandle);

impl Traffic {
    /// Begins with `rate` requests in a second.
    ///
    /// # Panics
    /// When the rate is zero.
    pub fn begin(runtime: &Handle, client: KeyClient, rate: u32) -> Self {
        Self(runtime.spawn(go_on(client, Duration::from_secs(1) / rate)).abort_handle())
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn go_on(client: KeyClient, pause: Duration) {
    let mut rng = Rng::new(runtime::entropy_seed());
    let mut due = interval(pause);
    let mut under_way = JoinSet::new();
    loop {
        due.tick().await;
        // Requests that fail are what the dashboards are there to show.
        while under_way.try_join_next().is_some() {}
        if under_way.len() == IN_FLIGHT {
            under_way.join_next().await;
        }
        under_way.spawn(request(client.clone(), rng.next_u64()));
    }
}

/// One request; the number chooses its kind, its key and its value.
async fn request(client: KeyClient, number: u64) -> Result<(), CtlError> {
    let mut rng = Rng::new(number);
    let key_number = rng.below(KEYS);
    let key = load_key(key_number);
    match (rng.below(20), &client) {
        (0..=1, _) => client.write(key, None).await,
        (2..=3, _) => client.scanner().await?.page(KeyRange::new(key, ""), SCANNED, false).await.map(drop),
        (4..=9, _) => client.write(key, Some(load_value(Seed(number), key_number, VALUE_BYTES))).await,
        (10, KeyClient::Txn(client)) => Ok(client.transact(move |txn| count(txn, key.clone())).await?),
        _ => client.get(key).await.map(drop),
    }
}

/// Raises the counter under a lock, and writes the new number to a key as well.
async fn count(txn: Transaction, key: Bytes) -> Result<(), txn::Error> {
    let before = txn.get_for_update(COUNTER).await?;
    let before: u64 = before.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok()).unwrap_or(0);
    let after = before.wrapping_add(1).to_string();
    txn.put(COUNTER, after.clone());
    txn.put(key, after);
    Ok(())
}
