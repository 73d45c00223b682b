//! `raftyard ctl etcd`: the keys and leases of the etcd port.

mod restore;

use client::admin::AdminClient;
use serde_json::json;
use types::ClusterKind;

use super::args::{CtlArgs, EtcdCommand};
use super::backup::etcd_port;
use super::confirm::confirm;
use super::data::connect;
use super::error::CtlError;
use super::key_client::finish;
use super::output::Output;

/// Runs the command in a cluster of this kind.
pub async fn run(
    args: &CtlArgs,
    admin: &AdminClient,
    kind: ClusterKind,
    output: Output,
    command: &EtcdCommand,
) -> Result<(), CtlError> {
    match command {
        EtcdCommand::Restore(wanted) => restore::run(args, admin, kind, output, wanted).await,
        EtcdCommand::GiveUp => restore::give_up(args, admin, kind, output).await,
        EtcdCommand::Reset => reset(args, admin, kind, output).await,
        EtcdCommand::Revoke { user } => revoke(args, kind, output, user).await,
    }
}

async fn revoke(args: &CtlArgs, kind: ClusterKind, output: Output, user: &str) -> Result<(), CtlError> {
    let count = match kind {
        ClusterKind::TXN => {
            confirm(args.yes, &format!("This ends all etcd leases of the user {user:?}, and deletes their keys."))?;
            let pd = connect(args, args.timeout()).await?;
            let cluster = pd.cluster_id();
            let client = client::layer::transactions(pd).with_timeout(args.timeout());
            finish(Some(&client), etcd::revoke_all(&client, cluster, user).await.map_err(CtlError::from)).await?
        }
        // A question to the stores would decide the kind (T21).
        ClusterKind::Open => 0,
        other => return Err(CtlError::NoTransactions(other)),
    };
    output.show(&json!({ "revoked": count }), || format!("leases revoked: {count}"))
}

async fn reset(args: &CtlArgs, admin: &AdminClient, kind: ClusterKind, output: Output) -> Result<(), CtlError> {
    let is_on = kind == ClusterKind::TXN && etcd_port::is_on(admin).await?;
    let is_reset = match kind {
        ClusterKind::TXN => {
            confirm(
                args.yes,
                "The next start with --etcd-addr ends all leases of the etcd port, and deletes their keys.",
            )?;
            let client = client::layer::transactions(connect(args, args.timeout()).await?);
            let client = client.with_timeout(args.timeout());
            let reset = async {
                let is_used = etcd::reset(&client, super::upgrade::level(admin).await?).await?;
                if is_used && !is_on {
                    etcd::delete_leased_keys(&client).await?;
                }
                Ok::<_, CtlError>(is_used)
            };
            finish(Some(&client), reset.await).await?
        }
        // A question to the stores would decide the kind (T21).
        ClusterKind::Open => false,
        other => return Err(CtlError::NoTransactions(other)),
    };
    let told = if is_reset && is_on {
        "reset, but the etcd port is on: stop all servers now, and then start them; the first start ends all leases, also \
         those of locks that clients take until then"
    } else if is_reset {
        "reset: the next server that starts with --etcd-addr ends all leases, and compacts to the present"
    } else {
        "nothing to reset: no server of this cluster has had an etcd port"
    };
    output.show(&json!({ "reset": is_reset, "port_is_on": is_on }), || told.to_owned())
}
