//! `raftyard ctl etcd`: the keys of the etcd port.

use serde_json::json;
use types::ClusterKind;

use super::args::{CtlArgs, EtcdCommand};
use super::confirm::confirm;
use super::data::connect;
use super::error::CtlError;
use super::output::Output;

/// Runs the command in a cluster of this kind.
pub async fn run(
    args: &CtlArgs,
    kind: ClusterKind,
    output: Output,
    EtcdCommand::Reset: &EtcdCommand,
) -> Result<(), CtlError> {
    let is_reset = match kind {
        ClusterKind::TXN => {
            confirm(
                args.yes,
                "The next start with --etcd-addr ends all leases of the etcd port, and deletes their keys.",
            )?;
            let client = client::layer::transactions(connect(args, args.timeout()).await?);
            etcd::reset(&client.with_timeout(args.timeout())).await?
        }
        // A question to the stores would decide the kind (T21).
        ClusterKind::Open => false,
        other => return Err(CtlError::NoTransactions(other)),
    };
    let told = if is_reset {
        "reset: the next server that starts with --etcd-addr ends all leases, and compacts to the present"
    } else {
        "nothing to reset: no server of this cluster has had an etcd port"
    };
    output.show(&json!({ "reset": is_reset }), || told.to_owned())
}
