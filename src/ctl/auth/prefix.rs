//! Notes on a quota that may limit nothing. For example, an operator means the keys `/registry/` of the etcd port, and
//! forgets `--etcd`. Or the operator writes the pattern `user/*`. Both commands are valid, and both quotas stay empty.

use bytes::Bytes;
use client::admin::STATUS_TIMEOUT;
use client::{ClientConfig, RawClient, ScanOptions};
use rights::{ETCD_KEYS, NamedPrefix};
use tokio::time::timeout;
use types::{ClusterKind, KeyRange};

use crate::ctl::data::{connect, etcd_keys};
use crate::ctl::{AdminClient, CtlArgs, CtlError};
use crate::hints::tell;

/// Looks at the keys of a stored prefix that has just got a quota. The command does not depend on the answer.
pub async fn tell_of_slip(args: &CtlArgs, cluster: &AdminClient, prefix: &Bytes) {
    let _the_quota_is_set_anyway = timeout(STATUS_TIMEOUT, look(args, cluster, prefix)).await;
}

async fn look(args: &CtlArgs, cluster: &AdminClient, prefix: &Bytes) -> Result<(), CtlError> {
    let keys = NamedPrefix(prefix);
    let tell_if_empty = |is_empty| {
        if is_empty {
            tell(&format!("note: {keys} has no key yet; a quota takes its prefix literally, and not as a pattern"));
        }
    };
    let kind = cluster.kind().await?;
    if kind == ClusterKind::Open {
        // A transactional read would decide the cluster's kind (T21).
        tell_if_empty(true);
        return Ok(());
    }
    let pd = connect(args, args.timeout()).await?;
    if kind != ClusterKind::TXN {
        let first_key = ScanOptions { reverse: false, key_only: true };
        let found = RawClient::new(pd, ClientConfig::default()).scan(KeyRange::prefix(prefix), 1, first_key).await?;
        tell_if_empty(found.is_empty());
        return Ok(());
    }
    let client = client::layer::transactions(pd);
    let present = client.snapshot(client.timestamp().await?);
    let is_empty = present.scan(KeyRange::prefix(prefix), 1).await?.is_empty();
    tell_if_empty(is_empty);
    if prefix.starts_with(ETCD_KEYS) {
        return Ok(());
    }
    let at_etcd_port = etcd::stored_key(prefix);
    if !present.scan(KeyRange::prefix(&at_etcd_port), 1).await?.is_empty() {
        let meant = NamedPrefix(&at_etcd_port);
        tell(&format!("note: {meant} has keys, and this quota does not limit them: add --etcd for those"));
    } else if is_empty {
        etcd_keys::tell(cluster.clone(), client).await;
    }
    Ok(())
}
