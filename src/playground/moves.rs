//! What the playground asks of its coordinator, over HTTP as [`crate::ctl`] does: its kind and settings, moves, and the
//! removal of a store. Unlike `ctl`, it waits for the end of a move.

use std::fs;
use std::time::Duration;

use client::admin::{self, AskError, Watch, Whom, read};
use client::http::Method;
use overview::answers::{Operator, OperatorState};
use overview::hosting::{Hosting, Mode};
use serde_json::json;
use server::StoreNode;
use slog::info;
use tokio::time::{Instant, sleep};
use types::{ClusterKind, StoreId};

use super::cluster::LocalCluster;
use super::error::PlaygroundError;
use crate::ctl::args::{NewOperator, TIMEOUT};
use crate::ctl::output::Output;
use crate::ctl::{health, operator};
use crate::waiting::{Waiting, poll};

/// How long an election is waited for.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long moves are waited for; those that take longer go on by themselves.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// How often the removal of a store is checked.
const MOVE_LOOK: Duration = Duration::from_millis(200);

/// What the coordinator calls an operator that is under way, and one that did what it was to do.
const RUNNING: &str = "RUNNING";
const SUCCESS: &str = "SUCCESS";

/// What the coordinator calls a store that has left.
const TOMBSTONE: &str = "Tombstone";

impl LocalCluster {
    /// A client of the coordinator's present leader.
    pub fn ctl(&self) -> admin::AdminClient {
        let address = self.coordinator_leader().map_or(self.coordinator_addresses().0, StoreNode::address);
        admin::AdminClient::new(vec![address.to_owned()], TIMEOUT)
    }

    /// Asks the coordinator for something that may be repeated, and again while it has no leader.
    ///
    /// # Errors
    /// Those of the last attempt.
    pub fn retry<T>(&self, ask: impl AsyncFn(admin::AdminClient) -> Result<T, AskError>) -> Result<T, PlaygroundError> {
        let is_final = |answer: &Result<T, AskError>| !answer.as_ref().is_err_and(AskError::may_pass);
        Ok(self.env.wait(poll(ELECTION_TIMEOUT, async || ask(self.ctl()).await, is_final))??)
    }

    /// Waits until a hosted coordinator has a leader, and a new cluster has all copies of its regions. Any store may
    /// die then.
    ///
    /// # Errors
    /// When the process shall end.
    pub(super) fn wait_serving(&self) -> Result<(), PlaygroundError> {
        let serves =
            |hosting: Hosting| hosting.mode == Mode::Single || hosting.serving.is_some_and(|serving| serving.is_ready);
        let _waiting = Waiting::begin(&self.env.runtime, "the coordinator and the copies of the first regions");
        self.env.wait(async {
            // The wait has no end when the disk is full, or when the data of most stores are missing.
            while !poll(TIMEOUT, async || self.ctl().hosting().await.is_ok_and(serves), |serves| *serves).await {
                eprintln!("{}", health::told(&*Watch::new(&self.ctl(), Vec::new).overview().await));
            }
        })
    }

    /// Has the coordinator move regions at once: all stores share one disk, however full that is, and are here to be
    /// played with. Regions rest only briefly, so that each of several new stores is filled.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn hurry(&self) -> Result<(), PlaygroundError> {
        let settings = json!({
            "schedule.low-space-ratio": "1",
            "schedule.store-limit": "1000",
            "schedule.replica-rest-time": "10s",
            "schedule.leader-rest-time": "10s",
        });
        self.retry(async |ctl| ctl.pd(Method::Post, "/config", Some(settings.clone())).await).map(drop)
    }

    /// The kind of the cluster at this moment: any client can decide an open one.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn kind(&self) -> Result<ClusterKind, PlaygroundError> {
        if let Some(kind) = self.decided.get() {
            return Ok(*kind);
        }
        let kind = self.retry(async |ctl| ctl.kind().await)?;
        Ok(if kind == ClusterKind::Open { kind } else { *self.decided.get_or_init(|| kind) })
    }

    /// The kind, without a wait for an election. A cluster whose coordinator does not answer counts as open.
    pub(super) fn known_kind(&self) -> ClusterKind {
        self.decided.get().copied().or_else(|| self.env.wait(self.ctl().kind()).ok()?.ok()).unwrap_or(ClusterKind::Open)
    }

    /// The operators under way.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn operators(&self) -> Result<Vec<Operator>, PlaygroundError> {
        Ok(read(Whom::Pd, self.env.wait(self.ctl().pd(Method::Get, "/operators?object", None))??)?)
    }

    /// Has the coordinator add an operator, and waits for its end.
    ///
    /// # Errors
    /// When the coordinator refuses, or gives up.
    pub fn operate(&self, new: &NewOperator) -> Result<(), PlaygroundError> {
        let ctl = self.ctl();
        let (region, request) = self.env.wait(operator::request(&ctl, new, Output::default()))??;
        self.env.wait(ctl.add_operator(request))??;
        let state = async || read(Whom::Pd, ctl.pd(Method::Get, &format!("/operators/{region}"), None).await?);
        let has_ended =
            |state: &Result<OperatorState, AskError>| !state.as_ref().is_ok_and(|state| state.status == RUNNING);
        let reason = match self.env.wait(poll(MOVE_TIMEOUT, state, has_ended))??.status.as_str() {
            SUCCESS => return Ok(()),
            RUNNING => format!("it takes longer than {} s and goes on by itself", MOVE_TIMEOUT.as_secs()),
            other => format!("the operator ended as {other}"),
        };
        Err(PlaygroundError::NotMoved { region: region.into(), reason })
    }

    /// Empties a store, ends it and removes its data. `left` is told how many regions it still holds, whenever that
    /// changes. Gives that number at the end of the wait: zero when the store is gone.
    ///
    /// # Errors
    /// When there is no such store, or too few others.
    pub fn remove(&mut self, store: StoreId, left: impl FnMut(u64)) -> Result<u64, PlaygroundError> {
        self.member(store)?;
        let regions = self.env.wait(empty(&self.ctl(), store, left))??;
        if regions > 0 {
            return Ok(regions);
        }
        let node = self.take_node(store)?;
        let Some(member) = self.members.remove(&store) else { return Ok(0) };
        if let Some(node) = node {
            node.stop(&mut |_| {})?;
        }
        let path = &member.config.server.data_dir;
        let failed = |source| PlaygroundError::DataDir { path: path.display().to_string(), source };
        fs::remove_dir_all(path).map_err(failed)?;
        info!(self.env.logger, "a store was removed"; "store_id" => store.0);
        Ok(0)
    }
}

/// Has a store emptied, and waits; gives how many regions it still holds, none when it has left the cluster.
async fn empty(ctl: &admin::AdminClient, store: StoreId, mut left: impl FnMut(u64)) -> Result<u64, AskError> {
    let asked = ctl.pd(Method::Delete, &format!("/store/{store}"), None).await;
    let mut told = None;
    let deadline = Instant::now() + MOVE_TIMEOUT;
    loop {
        let now = match ctl.store(store).await {
            // The coordinator changes its leader when that store is the one that leaves.
            Err(error) if asked.is_ok() && error.may_pass() && Instant::now() < deadline => {
                sleep(MOVE_LOOK).await;
                continue;
            }
            now => now?,
        };
        if now.store.state_name == TOMBSTONE {
            return Ok(0);
        }
        // Asked for twice, it may have left in between.
        if let Err(error) = asked {
            return Err(error);
        }
        // While it is no tombstone it may still get a message about a region.
        let regions = now.status.region_count.max(1);
        if told != Some(regions) {
            told = Some(regions);
            left(regions);
        }
        if Instant::now() >= deadline {
            return Ok(regions);
        }
        sleep(MOVE_LOOK).await;
    }
}
