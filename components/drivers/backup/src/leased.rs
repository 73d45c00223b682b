//! The pairs of a backup that belong to leases. No such key may stay for ever, and no lease may delete a key that was
//! freed (X15, K19, K20).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use txn::{Client, LeaseRecords, Transaction};
use types::range::copied;
use types::{ColumnFamily, KeyRange, Timestamp};

use crate::cluster::retry;
use crate::error::Result;
use crate::loader::Loader;
use crate::reader::Backup;
use crate::replay::{Replay, SET_BYTES, pairs_in};
use crate::segment::Change;

/// The most leased pairs in one transaction.
const PAIRS_AT_ONCE: usize = 16;

/// Whether a key with this value belongs to a lease.
pub type IsLeased = Arc<dyn Fn(&[u8], &Bytes) -> bool + Send + Sync>;

/// Reads the records below a prefix, which do not change after `records_at`. `None` if a restore of the range needs to
/// leave nothing out.
pub(crate) async fn by_records(
    backup: &Backup<'_>,
    prefix: &Bytes,
    range: &KeyRange,
    records_at: Option<Timestamp>,
    at: Option<Timestamp>,
) -> Result<Option<IsLeased>> {
    if range.encloses(&KeyRange::prefix(prefix)) {
        return Ok(None);
    }
    let records = LeaseRecords::new(prefix.clone());
    let mut ownerships = pairs_in(backup, &records.ownerships(range), records_at, SET_BYTES).await?;
    if !ownerships.is_empty() {
        freed(backup, &records, range, at).await?.iter().for_each(|name| drop(ownerships.remove(name)));
    }
    let has_any = !ownerships.is_empty();
    let is_leased = move |key: &[u8], value: &Bytes| {
        ownerships.get(&records.ownership(key)).is_some_and(|ownership| LeaseRecords::owner(ownership, value).is_some())
    };
    Ok(has_any.then(|| Arc::new(is_leased) as IsLeased))
}

/// The sorted records `o/key` for those keys of a range that a write in the segments has freed (K20).
pub(crate) async fn freed(
    backup: &Backup<'_>,
    records: &LeaseRecords,
    range: &KeyRange,
    at: Option<Timestamp>,
) -> Result<Vec<Bytes>> {
    let ownerships = records.ownerships(range);
    let of_records = Replay::new(backup, ownerships.clone(), at, SET_BYTES);
    if !of_records.has_more() {
        return Ok(Vec::new());
    }
    let base = pairs_in(backup, &ownerships, backup.header().timestamp, SET_BYTES).await?;
    // For each record, the commit of its key's leased put; `None` when that put has passed.
    let mut puts: BTreeMap<Bytes, Option<Timestamp>> = base.into_keys().map(|name| (name, None)).collect();
    let mut see_record = |change: Change| match change.value {
        Some(_) => _ = puts.insert(copied(&change.key), Some(change.commit)),
        None => _ = puts.remove(&change.key),
    };
    of_records.for_each(&mut see_record).await?;
    let mut freed = Vec::new();
    let mut see_key = |change: Change| {
        let name = records.ownership(&change.key);
        match puts.get(&name).copied() {
            Some(None) => freed.extend(puts.remove(&name).map(|_| name)),
            Some(Some(commit)) if commit == change.commit => _ = puts.insert(name, None),
            _ => {}
        }
    };
    Replay::new(backup, range.clone(), at, SET_BYTES).for_each(&mut see_key).await?;
    freed.sort();
    Ok(freed)
}

/// Tells the reapers whether countdowns are held back (X15).
pub(crate) async fn set_unfinished(loader: &Loader<'_>, records: &LeaseRecords, is_unfinished: bool) -> Result<()> {
    let mut pair = std::iter::once((records.unfinished(), Bytes::new()));
    loader.write(ColumnFamily::Default, &mut pair, !is_unfinished).await
}

/// Writes the countdowns that were held back. They are not compared, because a reaper may change them at once.
pub(crate) async fn resume(
    loader: &Loader<'_>,
    records: &LeaseRecords,
    countdowns: BTreeMap<Bytes, Bytes>,
) -> Result<()> {
    // A copy of an unfinished restore lacks countdowns too.
    let is_unfinished = countdowns.contains_key(&records.unfinished());
    let now = loader.cluster.timestamp().await?.unwrap_or_default();
    let mut pairs = countdowns.into_iter().map(|(name, record)| (name, LeaseRecords::resumed(record, now)));
    loader.write(ColumnFamily::Default, &mut pairs, false).await?;
    set_unfinished(loader, records, is_unfinished).await
}

/// Writes the pairs whose leases live on in the cluster.
pub(crate) async fn put_living(client: &Client, prefix: &Bytes, pairs: &[(Bytes, Bytes)]) -> Result<()> {
    let records = &LeaseRecords::new(prefix.clone());
    for pairs in pairs.chunks(PAIRS_AT_ONCE) {
        let put = |txn: Transaction| async move {
            for (key, value) in pairs.iter().filter(|(key, _)| key.len() <= records.longest_key()) {
                let record = records.ownership(key);
                if let Some(ownership) = txn.get(&record).await?
                    && let Some(lease) = LeaseRecords::owner(&ownership, value)
                {
                    // This write conflicts with a revoke, which then runs again and sees the pair.
                    txn.put(record, ownership);
                    // The old entry names another write of the key (X14).
                    txn.put(records.listed(lease, key), []);
                    txn.put(key.clone(), value.clone());
                }
            }
            Ok::<_, txn::Error>(())
        };
        retry(|| client.transact(put)).await?;
    }
    Ok(())
}
