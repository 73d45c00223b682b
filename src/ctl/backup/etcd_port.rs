//! Restores and imports in a cluster with an etcd port. The etcd gateways read the owner of the keys only at their
//! start (E9).

use std::sync::Arc;

use backup::{BackupError, IsLeased};
use client::admin::{AdminClient, Gathered, STATUS_TIMEOUT};
use client::http::Method;
use types::{ClusterId, KeyRange, level};

use crate::ctl::error::CtlError;
use crate::ctl::upgrade;
use crate::hints;

pub fn has_keys_in(range: &KeyRange) -> bool {
    range.overlaps(&KeyRange::prefix(etcd::PREFIX))
}

/// The error for a write below `etcd/`, if a server runs the port, or may run it.
pub async fn refusal(
    admin: &AdminClient,
    client: &txn::Client,
    cluster: ClusterId,
) -> Result<Option<BackupError>, CtlError> {
    let is_adopted = owner(client).await?.is_some_and(|record| etcd::is_adopted(&record, cluster));
    let settings = settings(admin).await?;
    let silent = settings.failed.first().filter(|_| is_adopted);
    Ok(running_port(&settings).or(silent.map(|(store, _)| {
        BackupError::Usage(format!(
            "the status port of store {store} does not answer, so its etcd port may use the keys below 'etcd/': start \
             that store, and repeat this command; if it is lost, and no server runs with --etcd-addr, first run \
             `raftyard ctl etcd reset`, which ends all leases of the port and deletes their keys"
        ))
    })))
}

/// The error for a write of the keys of an etcd snapshot, unless each store knows them (M1).
pub async fn level_refusal(admin: &AdminClient) -> Result<Option<BackupError>, CtlError> {
    let advice = "an earlier release would misread the keys of an etcd snapshot: upgrade all servers, and run \
                  `raftyard ctl upgrade finish`; a cluster under pd-server cannot take them";
    Ok((upgrade::level(admin).await? < level::ETCD_FILES).then(|| BackupError::Usage(advice.to_owned())))
}

/// Whether a server says that it runs the port.
pub async fn is_on(admin: &AdminClient) -> Result<bool, CtlError> {
    Ok(running_port(&settings(admin).await?).is_some())
}

async fn settings(admin: &AdminClient) -> Result<Gathered, CtlError> {
    Ok(Gathered::ask(&admin.with_timeout(STATUS_TIMEOUT), admin.stores().await?, Method::Get, "/config").await)
}

fn running_port(settings: &Gathered) -> Option<BackupError> {
    let mut ports = settings.answers.iter().filter_map(|(_, config)| config["etcd"]["addr"].as_str());
    let address = ports.find(|address| !address.is_empty())?;
    Some(BackupError::Usage(format!(
        "the etcd port at {address} uses the keys below 'etcd/': restart all servers without --etcd-addr, repeat this \
         command, and add the flag again"
    )))
}

/// Tells the port's leased keys, if the range has some of its keys without the records of its leases (K19).
pub fn leased_keys(range: &KeyRange) -> Option<IsLeased> {
    (has_keys_in(range) && !range.encloses(&KeyRange::prefix(etcd::LEASES)))
        .then(|| Arc::new(etcd::is_leased) as IsLeased)
}

/// Call it after a write below `etcd/`. The next front then treats the keys as a copy.
pub async fn reset(admin: &AdminClient, client: &txn::Client, cluster: ClusterId) -> Result<(), CtlError> {
    // A server may have got its flag too early.
    running_port(&settings(admin).await?).map_or(Ok(()), Err)?;
    // The owner of another cluster has come with the keys and their leases.
    let is_foreign =
        owner(client).await?.is_some_and(|record| !record.is_empty() && !etcd::is_adopted(&record, cluster));
    let level = crate::ctl::upgrade::level(admin).await?;
    if is_foreign {
        etcd::mark_copy(client, level).await?;
    } else {
        let is_used = etcd::reset(client, level).await?;
        if !is_used {
            return Ok(());
        }
        etcd::delete_leased_keys(client).await?;
    }
    hints::tell("the next server that starts with --etcd-addr ends all leases of the etcd port");
    Ok(())
}

async fn owner(client: &txn::Client) -> Result<Option<bytes::Bytes>, txn::Error> {
    client.snapshot(client.timestamp().await?).get(etcd::OWNER).await
}
