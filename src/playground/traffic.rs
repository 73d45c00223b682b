//! Requests that go on beside the prompt, so that dashboards have something to show.

use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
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

/// One kind of record of a shop.
struct Records {
    prefix: &'static str,
    /// They are read and written again and again, so that the data does not grow.
    keys: u64,
    value_bytes: usize,
    write_percent: u64,
}

/// The busiest come first. The first letters are hex digits, because the playground cuts its regions at those.
const SHOP: [Records; 5] = [
    Records { prefix: "catalog/", keys: 500, value_bytes: 1024, write_percent: 10 },
    Records { prefix: "baskets/", keys: 2000, value_bytes: 256, write_percent: 60 },
    Records { prefix: "events/", keys: 5000, value_bytes: 128, write_percent: 90 },
    Records { prefix: "accounts/", keys: 1000, value_bytes: 128, write_percent: 25 },
    Records { prefix: "deliveries/", keys: 1500, value_bytes: 512, write_percent: 50 },
];

/// Pairs that a scan asks for.
const SCANNED: usize = 20;

/// The key that transactions wait for.
const COUNTER: &str = "counters/sales";

/// The places in its queue. One key serves fewer turns than the highest rate asks for.
static COUNTING: Semaphore = Semaphore::const_new(4);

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
    // The lower of two draws prefers the first records.
    let kinds = SHOP.len() as u64;
    let Records { prefix, keys, value_bytes, write_percent } = SHOP[rng.below(kinds).min(rng.below(kinds)) as usize];
    let key_number = rng.below(keys);
    let key = Bytes::from([prefix.as_bytes(), &load_key(key_number)[..]].concat());
    let is_write = rng.below(100) < write_percent;
    match (is_write, rng.below(10), &client) {
        (true, 0..=1, _) => client.write(key, None).await,
        (true, 2, KeyClient::Txn(client)) => {
            let Ok(_place) = COUNTING.try_acquire() else { return Ok(()) };
            Ok(client.transact(move |txn| count(txn, key.clone())).await?)
        }
        (true, ..) => client.write(key, Some(load_value(Seed(number), key_number, value_bytes))).await,
        (false, 0..=1, _) => {
            let rest = KeyRange::new(key, KeyRange::prefix(prefix).end);
            client.scanner().await?.page(rest, SCANNED, false).await.map(drop)
        }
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
