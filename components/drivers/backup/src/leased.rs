//! The pairs of a backup that belong to leases. A restore without the records of these leases writes them only while
//! the cluster has the lease, because nothing else would ever delete them (K19).

use std::sync::Arc;

use bytes::Bytes;
use txn::{Client, LeaseRecords, Transaction};
use types::{KeyRange, Timestamp};

use crate::cluster::retry;
use crate::error::Result;
use crate::reader::Backup;
use crate::replay::{SET_BYTES, pairs_in};

/// The most leased pairs in one transaction.
const PAIRS_AT_ONCE: usize = 16;

/// Whether a key with this value belongs to a lease.
pub type IsLeased = Arc<dyn Fn(&[u8], &Bytes) -> bool + Send + Sync>;

/// Reads the records below a prefix. `None` if a restore of the range needs to leave nothing out.
pub(crate) async fn by_records(
    backup: &Backup<'_>,
    prefix: &Bytes,
    range: &KeyRange,
    at: Option<Timestamp>,
) -> Result<Option<IsLeased>> {
    if range.encloses(&KeyRange::prefix(prefix)) {
        return Ok(None);
    }
    let records = LeaseRecords::new(prefix.clone());
    let ownerships = pairs_in(backup, &records.ownerships(range), at, SET_BYTES).await?;
    let has_any = !ownerships.is_empty();
    let is_leased = move |key: &[u8], value: &Bytes| {
        ownerships.get(&records.ownership(key)).is_some_and(|ownership| LeaseRecords::owner(ownership, value).is_some())
    };
    Ok(has_any.then(|| Arc::new(is_leased) as IsLeased))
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
