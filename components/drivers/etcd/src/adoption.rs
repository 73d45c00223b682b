//! Before a front serves, it makes sure that the stored revisions are those of this cluster (E9). It also keeps the
//! list of fronts.

use bytes::Bytes;
use txn::{Client, Transaction};
use types::{KeyRange, StoreId};

use crate::context::Context;
use crate::records::{self, COMPACTED, MEMBERS, OWNER};
use crate::revision;

/// The most leases that one transaction revokes.
const LEASES_AT_A_TIME: usize = 16;
/// The most fronts in the list.
const MAX_MEMBERS: usize = 4096;

/// One transaction of the adoption. Gives the revision at which the first front began, when no step is left.
pub async fn step(context: &Context) -> Result<Option<i64>, txn::Error> {
    let cluster = context.config.cluster.0 as i64;
    let body = |txn: Transaction| async move {
        // Each step reads this record, so a slow front cannot commit after a quick one has begun to serve.
        let record = txn.get(OWNER).await?;
        let owner = record.as_ref().and_then(records::decode_numbers);
        if let Some(([_, origin], _)) = owner.filter(|([owner, _], _)| *owner == cluster) {
            return Ok(Some(origin));
        }
        let leases = context.leases.list(None, LEASES_AT_A_TIME).await?;
        if !leases.is_empty() {
            for lease in leases {
                context.leases.revoke_in(&txn, lease).await?;
            }
            return Ok(None);
        }
        let present = txn.start_ts().map_or(0, revision::of);
        if record.is_some() {
            txn.put(COMPACTED, records::encode_numbers([present]));
        }
        for (key, _) in txn.scan(KeyRange::prefix(MEMBERS), MAX_MEMBERS).await? {
            txn.delete(key);
        }
        // Only new keys have no history before this moment.
        txn.put(OWNER, records::encode_numbers([cluster, if record.is_none() { present } else { 0 }]));
        Ok(None)
    };
    context.client().transact_with(Context::options(), body).await
}

/// Puts the front's URL into the list of members (E10).
pub async fn announce(context: &Context) -> Result<(), txn::Error> {
    let key = &[MEMBERS, &context.config.store.0.to_be_bytes()].concat();
    let url = &context.config.url;
    let body = |txn: Transaction| async move {
        let stored = txn.get(key).await?;
        if stored.is_none_or(|stored| stored != url) {
            txn.put(key, url);
        }
        Ok(())
    };
    context.client().transact_with(Context::options(), body).await
}

/// Each store that has run a front, with its last URL.
pub async fn members(present: &txn::Snapshot) -> Result<Vec<(StoreId, String)>, txn::Error> {
    let member = |(key, url): (Bytes, Bytes)| {
        Some((StoreId(u64::from_be_bytes(*key.last_chunk()?)), String::from_utf8_lossy(&url).into_owned()))
    };
    Ok(present.scan(KeyRange::prefix(MEMBERS), MAX_MEMBERS).await?.into_iter().filter_map(member).collect())
}

/// Has the next front that starts treat the keys as a copy: it revokes all leases, and compacts to the present. For
/// keys that a restore has written in their own cluster. No front may run. False if no front has ever run here.
///
/// # Errors
/// Those of a transaction. The call may be repeated.
pub async fn reset(client: &Client) -> Result<bool, txn::Error> {
    let body = |txn: Transaction| async move {
        let is_used = txn.get(OWNER).await?.is_some();
        if is_used {
            txn.put(OWNER, []);
        }
        Ok(is_used)
    };
    client.transact(body).await
}
