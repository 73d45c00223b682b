//! *Adoption*: before an etcd gateway serves, it makes sure that the stored revisions belong to this cluster (E9).
//!
//! An etcd revision is derived from a commit timestamp, and a restore of a backup gives all keys new timestamps. The
//! waiters of an etcd lock would lose their order, and a resumed watch would miss deletes. So the key `etcd/id`
//! (`OWNER`) names the cluster. A gateway that finds another id there revokes all leases, compacts to the present, and
//! writes its own cluster's id. It checks again after each promotion of a standby cluster, whose keys are copies too.
//!
//! This file also keeps the member list, which has the URL of each gateway.

use bytes::Bytes;
use txn::{Client, Transaction};
use types::{ClusterId, KeyRange, StoreId, level, planted, successor};

use crate::context::Context;
use crate::records::{self, COMPACTED, KEYS, MEMBERS, OWNER, RESET, RESTORING};
use crate::revision;

/// The most leases that one transaction revokes.
const LEASES_AT_A_TIME: usize = 16;
/// The most gateways in the member list.
const MAX_MEMBERS: usize = 4096;
/// The keys in one page of the search for leased keys.
const PAGE_KEYS: usize = 256;

const UNFINISHED_RESTORE: &str = "the restore of an etcd snapshot is not finished: wait for it; if it has ended, restart \
    all servers without --etcd-addr, and repeat `raftyard ctl etcd restore FILE` or run `raftyard ctl etcd give-up`";

/// Runs all steps of the adoption. Returns the revision at which the first gateway began.
pub async fn complete(context: &Context) -> Result<i64, txn::Error> {
    loop {
        // The step itself may learn of a new epoch. It has then read too early, and is repeated.
        let epoch = context.client().known_epoch();
        if let Some(origin) = step(context).await?
            && epoch == context.client().known_epoch()
        {
            context.note_adoption(epoch);
            return Ok(origin);
        }
    }
}

/// Runs one transaction of the adoption. Returns `None` if more steps must follow, and otherwise the revision at which
/// the first gateway began.
async fn step(context: &Context) -> Result<Option<i64>, txn::Error> {
    let cluster = context.config.cluster.0 as i64;
    let body = |txn: Transaction| async move {
        // Each step reads `OWNER`, and so conflicts with the last step of another gateway, which writes that key. A
        // slow gateway therefore cannot revoke leases after a quick one has begun to serve.
        let record = txn.get(OWNER).await?;
        let is_promoted = context.origin().is_some();
        if txn.get(RESTORING).await?.is_some() && !(is_promoted && planted!("promotion-serves-half-a-restore")) {
            return Err(txn::Error::Aborted { reason: UNFINISHED_RESTORE.to_owned() });
        }
        let present = txn.start_ts().map_or(0, revision::of);
        if present == 0 {
            return Err(txn::Error::Aborted { reason: "the coordinator's clock is before 2020: set it".to_owned() });
        }
        let owner = record.as_ref().and_then(records::decode_numbers);
        let own_origin = owner.filter(|([owner, _], _)| *owner == cluster).map(|([_, origin], _)| origin);
        if own_origin.is_some() && txn.get(RESET).await?.is_none() {
            return Ok(own_origin);
        }
        // If `OWNER` is absent, revoke nothing. Either the cluster is new, or a recovery after a lost quorum has lost
        // that key, and then other gateways may be serving the leases.
        if record.is_none() {
            txn.put(OWNER, records::encode_numbers([cluster, present]));
            return Ok(None);
        }
        let leases = context.leases.list(None, LEASES_AT_A_TIME).await?;
        if !leases.is_empty() {
            for lease in leases {
                context.leases.revoke_in(&txn, lease).await?;
            }
            return Ok(None);
        }
        txn.delete(RESET);
        // A promoted standby has a member list of its own.
        match own_origin {
            Some(_) => begin_history(&txn, context.config.cluster).await?,
            None => adopt_copy(&txn, context.config.cluster).await?,
        }
        Ok(None)
    };
    // A gateway must also begin to serve on a full disk, because the deletes that free it come through the gateway.
    context.client().adding_no_data().transact_with(Context::options(), body).await
}

/// Adopts copied keys, and deletes the member list of the other cluster. The history begins now, so each watch from an
/// older revision gets "compacted".
pub async fn adopt_copy(txn: &Transaction, cluster: ClusterId) -> Result<(), txn::Error> {
    for (key, _) in txn.scan(KeyRange::prefix(MEMBERS), MAX_MEMBERS).await? {
        txn.delete(key);
    }
    begin_history(txn, cluster).await
}

/// Adopts the keys of a standby cluster that becomes a primary, so that the history begins now (M16). The member list
/// stays, because a standby has its own. Does nothing in a cluster that has never had etcd's keys.
///
/// # Errors
/// Fails with the errors of a read.
pub async fn adopt_standby(txn: &Transaction, cluster: ClusterId) -> Result<(), txn::Error> {
    if is_used(txn).await? { begin_history(txn, cluster).await } else { Ok(()) }
}

async fn begin_history(txn: &Transaction, cluster: ClusterId) -> Result<(), txn::Error> {
    txn.put(COMPACTED, records::encode_numbers([revision::of(txn.start().await?)]));
    txn.put(OWNER, records::encode_numbers([cluster.0 as i64, 0]));
    Ok(())
}

async fn is_used(txn: &Transaction) -> Result<bool, txn::Error> {
    Ok(txn.get(OWNER).await?.is_some() || !txn.scan(records::keys_and_leases(), 1).await?.is_empty())
}

/// Puts this gateway's URL into the member list (E10).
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

/// Returns each store that has run a gateway, with its last URL.
pub async fn members(present: &txn::Snapshot) -> Result<Vec<(StoreId, String)>, txn::Error> {
    let member = |(key, url): (Bytes, Bytes)| {
        Some((StoreId(u64::from_be_bytes(*key.last_chunk()?)), String::from_utf8_lossy(&url).into_owned()))
    };
    Ok(present.scan(KeyRange::prefix(MEMBERS), MAX_MEMBERS).await?.into_iter().filter_map(member).collect())
}

/// Returns whether `record`, the value of [`OWNER`], names this cluster. The gateways then treat the keys as their own.
pub fn is_adopted(record: &Bytes, cluster: ClusterId) -> bool {
    records::decode_numbers(record).is_some_and(|([owner, _], _)| owner == cluster.0 as i64)
}

/// Makes the next gateway that starts treat the keys as a copy: it revokes all leases, and compacts to the present. Use
/// this after a restore or a recovery has changed the keys, while no gateway runs. Returns false if the cluster has no
/// data of a gateway. `cluster_level` is the cluster version, which gates new features.
///
/// # Errors
/// Fails with the errors of a transaction. The call may then be repeated.
pub async fn reset(client: &Client, cluster_level: u32) -> Result<bool, txn::Error> {
    let body = |txn: Transaction| async move {
        let is_used = is_used(&txn).await?;
        if is_used {
            txn.put(OWNER, []);
            put_marker(&txn, cluster_level);
        }
        Ok(is_used)
    };
    client.adding_no_data().transact(body).await
}

/// Tells a standby that a restore has brought the keys of another cluster, which the next gateway must adopt.
///
/// # Errors
/// Fails with the errors of a transaction. The call may then be repeated.
pub async fn mark_copy(client: &Client, cluster_level: u32) -> Result<(), txn::Error> {
    let body = |txn: Transaction| async move {
        put_marker(&txn, cluster_level);
        Ok(())
    };
    client.adding_no_data().transact(body).await
}

/// A standby does not copy `OWNER`, so it learns of a pending adoption by a marker. A gateway of an earlier release
/// would leave the marker behind, and a later gateway would then revoke living leases.
fn put_marker(txn: &Transaction, cluster_level: u32) {
    if cluster_level >= level::FAILOVER {
        txn.put(RESET, []);
    }
}

/// Deletes each key that has a lease. An adoption finds such keys only by the records of their leases, which a restore
/// or a recovery may have removed. No gateway may run during this call, because the keys of its living leases would be
/// deleted too.
///
/// # Errors
/// Fails with the errors of a transaction. The call may then be repeated.
pub async fn delete_leased_keys(client: &Client) -> Result<(), txn::Error> {
    if planted!("reset-leaves-leased-keys") {
        return Ok(());
    }
    let mut rest = KeyRange::prefix(KEYS);
    loop {
        let page = &client.snapshot(client.timestamp().await?).scan(rest.clone(), PAGE_KEYS).await?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        rest.start = successor(last);
        let body = |txn: Transaction| async move {
            page.iter()
                .filter(|(key, value)| records::is_leased(key, value))
                .for_each(|(key, _)| txn.delete(key.clone()));
            Ok::<_, txn::Error>(())
        };
        client.transact(body).await?;
    }
}
