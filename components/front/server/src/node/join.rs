//! Drives a store's [`Join`]: with the files of `intent`, the engines, and calls over gRPC.

use std::path::Path;
use std::time::Duration;

use client::{PdClient, PdConfig, PdError};
use node::agent::{Answer, Join, JoinError, JoinOutput, JoinRecords, JoinWrite, Membership};
use proto::metapb;
use runtime::clock::entropy_seed;
use slog::{Logger, warn};
use store::Engines;
use tokio::time::sleep;
use types::ClusterKind;

use super::calls::call;
use super::error::NodeError;
use super::intent;
use crate::status::Starting;

/// How long a new store waits before it looks for the coordinator again.
const CONNECT_PAUSE: Duration = Duration::from_secs(1);

/// Makes the store a member, or tells the coordinator that a member is back. `description` lacks only the store's id.
/// `api` is the kind that the store's setting asks for.
///
/// Blocks on the disk, so it must run on the thread that starts the node.
pub(super) async fn join(
    data_dir: &Path,
    engines: &Engines,
    config: PdConfig,
    description: metapb::Store,
    api: Option<ClusterKind>,
    starting: &Starting,
    logger: &Logger,
) -> Result<(PdClient, Membership), NodeError> {
    let bootstrapped = store::bootstrapped(engines)?;
    let first_region = if bootstrapped.is_none() { intent::read_first(data_dir)? } else { None };
    let has_roster = store::stored_roster(engines)?.is_some();
    let records = JoinRecords { bootstrapped, intent: intent::read(data_dir)?, first_region, has_roster };
    let pd = match records.member() {
        Some(ident) => PdClient::of_cluster(config, ident.cluster, logger.clone()),
        None => connect(config, logger).await?,
    };
    let mut join =
        Join::new(records, pd.cluster_id(), entropy_seed().into(), description, logger.clone()).with_api(api);
    let mut outcome = Ok(Answer::Done);
    loop {
        let output = join.step(outcome).map_err(|error| node_error(data_dir, error))?;
        if let Some(what) = join.waits_for() {
            starting.wait_for(what);
        }
        outcome = Ok(Answer::Done);
        match output {
            JoinOutput::Call(request) => outcome = call(&pd, request).await,
            JoinOutput::Write(JoinWrite::Intent(ident)) => intent::write(data_dir, ident)?,
            JoinOutput::Write(JoinWrite::FirstRegion(region)) => intent::write_first(data_dir, &region)?,
            JoinOutput::Write(JoinWrite::ForgetFirstRegion) => intent::remove_first(data_dir)?,
            JoinOutput::Write(JoinWrite::Bootstrap(ident, regions)) => store::bootstrap(engines, ident, &regions)?,
            JoinOutput::Write(JoinWrite::ForgetIntent) => intent::remove(data_dir)?,
            JoinOutput::Pause(pause) => sleep(pause).await,
            JoinOutput::Joined(membership) => return Ok((pd, membership)),
        }
    }
}

/// Finds the coordinator, without a limit of time: a cluster's first stores may be started before it.
async fn connect(config: PdConfig, logger: &Logger) -> Result<PdClient, PdError> {
    loop {
        match PdClient::connect(config.clone(), logger.clone()).await {
            Err(error) if error.is_retryable() => {
                warn!(logger, "waiting for the coordinator"; "reason" => %error);
                sleep(CONNECT_PAUSE).await;
            }
            connected => return connected,
        }
    }
}

fn node_error(data_dir: &Path, error: JoinError) -> NodeError {
    match error {
        JoinError::OtherCluster { store, coordinator } => NodeError::OtherCluster {
            data_dir: data_dir.display().to_string(),
            found: store.0,
            expected: coordinator.0,
        },
        JoinError::OtherKind { api, kind } => NodeError::OtherKind { api, kind },
        JoinError::Call(error) => {
            let error = error.cause.downcast_ref::<PdError>().expect("only the client's errors end a start");
            NodeError::Pd(error.clone())
        }
    }
}
