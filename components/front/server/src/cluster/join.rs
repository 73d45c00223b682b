//! Drives a store's [`Join`]: with the files of [`intent`], the engines, and calls over gRPC.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use client::admin::{AdminClient, STATUS_TIMEOUT};
use client::{PdClient, PdConfig, PdError};
use coordinator::discovery::{Hosted, HostedError};
use node::agent::{Answer, Join, JoinError, JoinOutput, JoinRecords, JoinWrite, Membership};
use overview::hosting::Mode;
use proto::metapb;
use runtime::clock::entropy_seed;
use slog::{Logger, info, warn};
use store::Engines;
use tokio::time::{sleep, timeout};
use types::{ClusterId, ClusterKind};

use super::calls::call;
use super::policy::PolicyKeeper;
use super::store_id;
use crate::data_dir::intent;
use crate::error::NodeError;
use crate::http::status::Starting;

/// How long a new store waits before it looks for the coordinator again.
const CONNECT_PAUSE: Duration = Duration::from_secs(1);

/// A store finds a running cluster within this time.
const SILENCE: Duration = Duration::from_secs(1);

/// What a store without a cluster waits for.
const LOOKS: &str = "the store looks for the coordinator; a new cluster of servers waits for `raftyard ctl init`";

/// The parts of a starting store that take it into its cluster.
pub(crate) struct Joiner<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) engines: &'a Engines,
    pub(crate) hosted: &'a Hosted,
    pub(crate) policy: &'a PolicyKeeper,
    pub(crate) config: PdConfig,
    pub(crate) starting: &'a Starting,
    /// Called once, if the store finds no cluster at first.
    pub(crate) on_wait: &'a dyn Fn(),
    pub(crate) logger: &'a Logger,
}

impl Joiner<'_> {
    /// Makes the store a member, or tells the coordinator that a member is back. `description` lacks only the store's
    /// id. `api` is the kind that the store's setting asks for.
    ///
    /// Blocks on the disk, so it must run on the thread that starts the node.
    pub(crate) async fn join(
        self,
        description: metapb::Store,
        api: Option<ClusterKind>,
    ) -> Result<(PdClient, Membership), NodeError> {
        let mut search = pin!(self.search());
        let (mut records, pd) = match timeout(SILENCE, &mut search).await {
            Ok(found) => found?,
            Err(_) => {
                (self.on_wait)();
                search.await?
            }
        };
        let is_new = records.member().is_none();
        let mode = if is_new { coordinator_mode(&pd).await } else { None };
        if mode == Some(Mode::Hosted) {
            self.hosted.expect_membership_list();
        }
        let is_patient = is_new && mode != Some(Mode::Single);
        loop {
            let instance = entropy_seed().into();
            let join = Join::new(records, pd.cluster_id(), instance, description.clone(), self.logger.clone());
            let join = if is_patient { join.patiently() } else { join }.with_api(api);
            let error = match self.drive(join, &pd).await? {
                Ok(membership) => return Ok((pd, membership)),
                Err(error) => error,
            };
            records = self.records()?;
            // A store that is not bootstrapped has done nothing under its id, so it may take another one (C16).
            let chosen = records.intent.take().filter(|_| is_patient && records.bootstrapped.is_none());
            match chosen.map(|intent| intent.store) {
                Some(id) if store_id::is_taken(&pd, &error, id, &description.address).await => {
                    info!(self.logger, "another server has taken the id, so the store chooses again"; "id" => id.0);
                }
                _ => return Err(node_error(self.data_dir, error)),
            }
        }
    }

    /// Waits until the store is a member, or has found a cluster to join.
    async fn search(&self) -> Result<(JoinRecords, PdClient), NodeError> {
        self.starting.wait_for(LOOKS);
        loop {
            let records = self.records()?;
            if let Some(ident) = records.member() {
                return Ok((records, PdClient::of_cluster(self.config.clone(), ident.cluster, self.logger.clone())));
            }
            if let Some(pd) = self.find_cluster(&records).await? {
                return Ok((records, pd));
            }
        }
    }

    /// Carries the steps out. The outer error is the disk's.
    async fn drive(&self, mut join: Join, pd: &PdClient) -> Result<Result<Membership, JoinError>, NodeError> {
        let Self { data_dir, engines, starting, .. } = *self;
        let mut outcome = Ok(Answer::Done);
        loop {
            let output = match join.step(outcome) {
                Ok(output) => output,
                Err(error) => return Ok(Err(error)),
            };
            if let Some(what) = join.waits_for() {
                starting.wait_for(what);
            }
            outcome = Ok(Answer::Done);
            match output {
                JoinOutput::Call(request) => outcome = call(pd, request).await,
                JoinOutput::Write(JoinWrite::Intent(ident)) => intent::write(data_dir, ident)?,
                JoinOutput::Write(JoinWrite::FirstRegion(region)) => intent::write_first(data_dir, &region)?,
                JoinOutput::Write(JoinWrite::ForgetFirstRegion) => intent::remove_first(data_dir)?,
                JoinOutput::Write(JoinWrite::Bootstrap(ident, regions)) => {
                    // After the registration, so each later change waits for this store. Before the bootstrap, so no
                    // member starts without its copy (J6).
                    self.fetch_policy(pd).await;
                    store::bootstrap(engines, ident, &regions)?;
                }
                JoinOutput::Write(JoinWrite::ForgetIntent) => intent::remove(data_dir)?,
                JoinOutput::Pause(pause) => sleep(pause).await,
                JoinOutput::Joined(membership) => return Ok(Ok(membership)),
            }
        }
    }

    async fn fetch_policy(&self, pd: &PdClient) {
        while let Err(status) = self.policy.fetch(pd).await {
            warn!(self.logger, "the store waits for the users and roles"; "reason" => status.message());
            self.starting.wait_for(format!("the store waits for the users and roles: {}", status.message()));
            sleep(CONNECT_PAUSE).await;
        }
    }

    fn records(&self) -> Result<JoinRecords, NodeError> {
        // First: a founder writes its ident and its membership list at once, and may do so between two of these reads.
        let bootstrapped = store::bootstrapped(self.engines)?;
        let first_region = if bootstrapped.is_none() { intent::read_first(self.data_dir)? } else { None };
        let has_membership_list = store::stored_membership_list(self.engines)?.is_some();
        Ok(JoinRecords { bootstrapped, intent: intent::read(self.data_dir)?, first_region, has_membership_list })
    }

    /// One search for a cluster that the store may join. `None` means: read the records again, and search again. There
    /// is no limit of time, because a cluster's first stores may be started before its coordinator, or long before
    /// `init`.
    async fn find_cluster(&self, records: &JoinRecords) -> Result<Option<PdClient>, PdError> {
        // A member with the same seeds that has met this store names its leader, which may be none of this store's
        // seeds.
        let leader = self.hosted.leader();
        // `choose` has a stricter rule for the seeds than clients have.
        let mut config = PdConfig { trusts_first: true, ..self.config.clone() };
        config.endpoints.splice(..0, leader.iter().map(|leader| leader.address.clone()));
        let search = async {
            match PdClient::connect(config, self.logger.clone()).await {
                Ok(pd) => match self.choose(pd.cluster_id(), records).await {
                    Ok(true) => return Ok(Some(pd)),
                    chosen => self.show(chosen.err()),
                },
                Err(error) if error.is_retryable() => {
                    warn!(self.logger, "waiting for the coordinator, or for `raftyard ctl init`"; "reason" => %error);
                    self.show(self.hosted.check_callers().err());
                }
                Err(error) => return Err(error),
            }
            sleep(CONNECT_PAUSE).await;
            Ok(None)
        };
        tokio::select! {
            _ = self.hosted.founded() => Ok(None),
            _ = self.hosted.next_leader(leader) => Ok(None),
            found = search => found,
        }
    }

    /// Decides to join a cluster. False if the store founds a cluster just now.
    async fn choose(&self, cluster: ClusterId, records: &JoinRecords) -> Result<bool, HostedError> {
        // `Join` refuses each other cluster than that of an intent.
        if records.intent.is_none() {
            self.hosted.check_cluster(cluster).await?;
        }
        Ok(self.hosted.join(cluster))
    }

    /// Says in the log and at `/readyz` what keeps the store out of a cluster.
    fn show(&self, obstacle: Option<HostedError>) {
        let Some(obstacle) = obstacle else { return self.starting.wait_for(LOOKS) };
        warn!(self.logger, "the store joins no cluster"; "code" => %obstacle.code(), "reason" => %obstacle);
        self.starting.wait_for(format!("the store joins no cluster: {obstacle} ({})", obstacle.code()));
    }
}

/// Where the coordinator runs; `None` if its leader does not answer.
async fn coordinator_mode(pd: &PdClient) -> Option<Mode> {
    let members = pd.get_members().await.ok()?;
    let leader = AdminClient::new(members.leader.unwrap_or_default().client_urls, STATUS_TIMEOUT);
    leader.secured(pd.security().clone()).hosting().await.ok().map(|hosting| hosting.mode)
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
