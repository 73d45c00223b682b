//! Reads what the standby has under the keys of some changes.
//!
//! The answers stay right until the replicator's next write, because nobody else writes at a standby.

use std::collections::BTreeMap;

use bytes::Bytes;
use txn::Client;

use crate::error::{Result, retry};
use crate::owner::Write;

/// The most keys that one request reads at the standby, and the size of the answer that it aims at.
const KEYS_AT_ONCE: usize = 64;
const ANSWER_BYTES: usize = 4 << 20;

/// Returns the length of the value of each of these keys that the standby has.
pub(crate) async fn lengths(standby: &Client, keys: &[Bytes]) -> Result<BTreeMap<Bytes, usize>> {
    let mut lengths = BTreeMap::new();
    read(standby, keys, |place, value| lengths.extend(value.map(|value| (keys[place].clone(), value.len())))).await?;
    Ok(lengths)
}

/// Returns those writes that would change the standby.
pub(crate) async fn differences(standby: &Client, writes: &[Write]) -> Result<Vec<Write>> {
    let keys = Vec::from_iter(writes.iter().map(|(key, _)| key.clone()));
    let mut differences = Vec::new();
    read(standby, &keys, |place, value| differences.extend((writes[place].1 != value).then(|| writes[place].clone())))
        .await?;
    Ok(differences)
}

/// Calls `take` with the place of each key among `keys`, and with its value.
async fn read(standby: &Client, keys: &[Bytes], mut take: impl FnMut(usize, Option<Bytes>)) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let snapshot = standby.snapshot(standby.timestamp().await?);
    // The values may be large, so the requests begin small, and follow the size of the last answer.
    let (mut first, mut count) = (0, 4);
    while first < keys.len() {
        let asked = &keys[first..keys.len().min(first + count)];
        let values = retry(|| snapshot.batch_get(asked.to_vec())).await?;
        let bytes: usize = values.iter().flatten().map(Bytes::len).sum();
        count = (count * ANSWER_BYTES / bytes.max(1)).clamp(1, KEYS_AT_ONCE.min(2 * count));
        (first..).zip(values).for_each(|(place, value)| take(place, value));
        first += asked.len();
    }
    Ok(())
}
