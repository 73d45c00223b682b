//! The etcd port keeps its keys below a prefix, in a form of its own. `ctl` tells its users so, and `kv` writes there
//! only with `--etcd`.

use client::admin::{AdminClient, STATUS_TIMEOUT};
use tokio::time::timeout;
use types::{ClusterKind, KeyRange};

use super::KvCommand;
use crate::ctl::args::CtlCommand;
use crate::ctl::error::CtlError;

/// Whether a server of the cluster has ever had an etcd port.
async fn has_port(client: &txn::Client) -> Result<bool, CtlError> {
    Ok(client.snapshot(client.timestamp().await?).get(etcd::OWNER).await?.is_some())
}

/// Says where etcd's keys are, if the cluster has any. The command does not depend on the answer.
pub async fn tell(cluster: AdminClient, client: txn::Client) {
    // A refused read would leave a line in the audit.
    if cluster.is_caller_limited() {
        return;
    }
    let found = timeout(STATUS_TIMEOUT, has_port(&client)).await;
    if matches!(found, Ok(Ok(true))) {
        eprintln!(
            "note: the etcd port has keys of its own, which are stored below 'etcd/': use etcdctl for those, or the flag \
             --etcd of other commands than `watch`; without it, the prefix '/app/' is 'etcd/k//app/'"
        );
    }
}

/// The same for a watch of this range. A range with keys of its own is the one that the user means, and needs no note.
pub async fn tell_watcher(cluster: AdminClient, client: txn::Client, range: KeyRange) {
    if cluster.is_caller_limited() {
        return;
    }
    let shows_port = range.overlaps(&KeyRange::prefix(etcd::PREFIX));
    if shows_port || matches!(is_empty(&client, range).await, Ok(true)) {
        tell(cluster, client).await;
    }
}

async fn is_empty(client: &txn::Client, range: KeyRange) -> Result<bool, CtlError> {
    Ok(client.snapshot(client.timestamp().await?).scan(range, 1).await?.is_empty())
}

/// Refuses a write that would damage the records of the etcd port.
pub async fn protect(client: &txn::Client, written: &KeyRange) -> Result<(), CtlError> {
    if written.intersect(&KeyRange::prefix(etcd::PREFIX)).is_empty() || !has_port(client).await? {
        return Ok(());
    }
    let advice = "the keys below 'etcd/' belong to the etcd port: change them with etcdctl or --etcd, or leave them out of the range";
    Err(CtlError::Usage(advice.to_owned()))
}

/// Refuses `--etcd` where it would have no effect.
pub async fn check_flag(command: &CtlCommand, cluster: &AdminClient) -> Result<(), CtlError> {
    use CtlCommand::{Bulk, Compact, Du, Escaped, Kv, Region, Rights, Split, Top};
    let is_grant = matches!(command, Rights(command) if command.takes_etcd());
    if !is_grant
        && !matches!(command, Kv(KvCommand::Keys(_)) | Escaped(_) | Region(_) | Split { .. } | Du { .. } | Bulk(_))
        && !matches!(command, Top { by: Some(_), .. } | Compact { .. })
    {
        let advice = "this command does not take --etcd: leave the flag out, and write 'etcd/k/' before each key; or use etcdctl";
        return Err(CtlError::Usage(advice.to_owned()));
    }
    match cluster.kind().await? {
        ClusterKind::TXN => Ok(()),
        // A restore or an import decides the kind.
        ClusterKind::Open if matches!(command, Bulk(_)) => Ok(()),
        other => Err(CtlError::NoTransactions(other)),
    }
}
