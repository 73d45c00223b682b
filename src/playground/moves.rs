//! Changing the cluster while it runs: splits, merges, moves, schedulers, and stores that come and go. It is asked for as people ask a
//! cluster of processes, over HTTP; see [`crate::ctl`].

use std::fs;
use std::time::Duration;

use bytes::Bytes;
use client::admin::{self, AskError, Borders, Watch, Whom, read};
use client::http::Method;
use overview::answers::{Operator, OperatorState, Region};
use overview::hosting::{Hosting, Mode};
use serde_json::{Value, json};
use server::StoreNode;
use slog::info;
use tokio::time::{Instant, sleep};
use types::{ClusterKind, KeyRange, RegionId, StoreId};

use super::cluster::Cluster;
use super::error::PlaygroundError;
use super::prompt::SchedulerRequest;
use crate::ctl::health;
use crate::ctl::operator::{merge, move_peer};
use crate::ctl::scheduler::told;
use crate::waiting::Waiting;

/// How long an answer is waited for.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How long a question waits for the coordinator to elect a leader, and the pause between two attempts.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const ELECTION_LOOK: Duration = Duration::from_millis(20);

/// How long moves are waited for; those that take longer go on by themselves.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// How often their progress is checked.
const MOVE_LOOK: Duration = Duration::from_millis(200);

/// What the coordinator calls an operator that is under way, and one that did what it was to do.
const RUNNING: &str = "RUNNING";
const SUCCESS: &str = "SUCCESS";

/// What the coordinator calls a store that has left.
const TOMBSTONE: &str = "Tombstone";

/// How emptying a store went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It has left, and its data are removed.
    Left,
    /// It is still being emptied: it holds so many regions.
    Emptying(u64),
}

impl Cluster {
    fn ctl(&self) -> admin::Cluster {
        let address = self.coordinator_leader().map_or(self.coordinator_addresses().0, StoreNode::address);
        admin::Cluster::new(vec![address.to_owned()], TIMEOUT)
    }

    fn wait<T>(&self, work: impl Future<Output = Result<T, AskError>>) -> Result<T, PlaygroundError> {
        self.around.runtime.block_on(self.around.interrupt.or(work))
    }

    /// Asks the coordinator for something that may be repeated, and again while it has no leader.
    fn patiently<T>(&self, ask: impl AsyncFn(admin::Cluster) -> Result<T, AskError>) -> Result<T, PlaygroundError> {
        self.wait(async {
            let deadline = Instant::now() + ELECTION_TIMEOUT;
            loop {
                match ask(self.ctl()).await {
                    Err(error) if error.may_pass() && Instant::now() < deadline => sleep(ELECTION_LOOK).await,
                    answer => return answer,
                }
            }
        })
    }

    /// Waits until a hosted coordinator has a leader, and a new cluster has all copies of its regions. Any store may die then.
    ///
    /// # Errors
    /// When the process shall end.
    pub(super) fn wait_serving(&self) -> Result<(), PlaygroundError> {
        let serves =
            |hosting: Hosting| hosting.mode == Mode::Single || hosting.serving.is_some_and(|serving| serving.is_ready);
        let _waiting = Waiting::begin(&self.around.runtime, "the coordinator and the copies of the first regions");
        self.wait(async {
            let mut tell_at = Instant::now() + TIMEOUT;
            while !self.ctl().hosting().await.is_ok_and(serves) {
                // The wait has no end when the disk is full, or when the data of most stores are missing.
                if Instant::now() >= tell_at {
                    eprintln!("{}", health::told(&*Watch::new(&self.ctl(), Vec::new).overview().await));
                    tell_at = Instant::now() + TIMEOUT;
                }
                sleep(ELECTION_LOOK).await;
            }
            Ok(())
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
        self.patiently(async |ctl| ctl.pd(Method::Post, "/config", Some(settings.clone())).await).map(drop)
    }

    /// The kind of the cluster at this moment: any client can decide an open one.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn kind(&self) -> Result<ClusterKind, PlaygroundError> {
        if let Some(kind) = self.decided.get() {
            return Ok(*kind);
        }
        let kind = self.patiently(async |ctl| ctl.kind().await)?;
        Ok(if kind == ClusterKind::Open { kind } else { *self.decided.get_or_init(|| kind) })
    }

    /// The kind, without a wait for an election. A cluster whose coordinator does not answer counts as open.
    pub(super) fn known_kind(&self) -> ClusterKind {
        self.decided.get().copied().or_else(|| self.wait(self.ctl().kind()).ok()).unwrap_or(ClusterKind::Open)
    }

    /// The operators under way.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn operators(&self) -> Result<Vec<Operator>, PlaygroundError> {
        Ok(read(Whom::Pd, self.wait(self.ctl().pd(Method::Get, "/operators?object", None))?)?)
    }

    /// Shows or steers the schedulers; gives the answer as text.
    ///
    /// # Errors
    /// When the coordinator refuses.
    pub fn scheduler(&self, request: SchedulerRequest) -> Result<String, PlaygroundError> {
        let ctl = self.ctl();
        Ok(match request {
            SchedulerRequest::Show => told(&self.wait(ctl.balance())?),
            SchedulerRequest::Pause(name, duration) => {
                self.wait(ctl.pause(&name, duration))?;
                format!("paused; `scheduler resume {name}` ends the pause")
            }
            SchedulerRequest::Resume(name) => {
                self.wait(ctl.resume(&name))?;
                "resumed".to_owned()
            }
            SchedulerRequest::Evict(store) => {
                self.wait(ctl.evict(store))?;
                format!("store {store} gives its leaders away; `scheduler unevict {store}` lets it lead again")
            }
            SchedulerRequest::Unevict(store) => {
                self.wait(ctl.unevict(store))?;
                format!("store {store} may lead again")
            }
        })
    }

    /// Cuts regions at keys. Gives the regions that there are then around them.
    ///
    /// # Errors
    /// When a region refuses.
    pub fn split(&self, keys: Vec<Bytes>) -> Result<Vec<(RegionId, KeyRange)>, PlaygroundError> {
        let borders = Borders::of(self.kind()?);
        let keys: Vec<Bytes> = keys.into_iter().map(|key| borders.stored(key)).collect();
        let parts = self.wait(self.ctl().split(&keys))?;
        let parts: Vec<Region> = read(Whom::Pd, borders.plain_json(Value::Array(parts)))?;
        let range = |part: Region| (part.id(), KeyRange::new(part.start_key.0, part.end_key.0));
        Ok(parts.into_iter().map(range).collect())
    }

    /// Replaces a region's peer on one store by one on another, and waits for the end of that.
    ///
    /// # Errors
    /// When the coordinator refuses, or gives up.
    pub fn move_peer(&self, region: RegionId, from: StoreId, to: StoreId) -> Result<(), PlaygroundError> {
        self.operate(region, move_peer(region.0, from.0, to.0))
    }

    /// Merges a region into its neighbour, and waits for the end of that.
    ///
    /// # Errors
    /// When the coordinator refuses, or gives up.
    pub fn merge(&self, region: RegionId, into: RegionId) -> Result<(), PlaygroundError> {
        self.operate(region, merge(region.0, into.0))
    }

    /// Has the coordinator add an operator, and waits for its end.
    fn operate(&self, region: RegionId, request: Value) -> Result<(), PlaygroundError> {
        let ctl = self.ctl();
        let ended = async {
            ctl.add_operator(request).await?;
            let deadline = Instant::now() + MOVE_TIMEOUT;
            loop {
                let state = ctl.pd(Method::Get, &format!("/operators/{region}"), None).await?;
                let state: OperatorState = read(Whom::Pd, state)?;
                if state.status != RUNNING || Instant::now() >= deadline {
                    return Ok(state.status);
                }
                sleep(MOVE_LOOK).await;
            }
        };
        match self.wait(ended)?.as_str() {
            SUCCESS => Ok(()),
            RUNNING => {
                let reason = format!("it takes longer than {} s and goes on by itself", MOVE_TIMEOUT.as_secs());
                Err(PlaygroundError::NotMoved { region, reason })
            }
            other => Err(PlaygroundError::NotMoved { region, reason: format!("the operator ended as {other}") }),
        }
    }

    /// Empties a store, ends it and removes its data. `left` is told how many regions it still holds, whenever that changes.
    ///
    /// # Errors
    /// When there is no such store, or too few others.
    pub fn remove(&mut self, store: StoreId, left: impl FnMut(u64)) -> Result<Removal, PlaygroundError> {
        self.member(store)?;
        let regions = self.wait(empty(&self.ctl(), store, left))?;
        if regions > 0 {
            return Ok(Removal::Emptying(regions));
        }
        let node = self.take_node(store)?;
        let Some(member) = self.members.remove(&store) else { return Ok(Removal::Left) };
        if let Some(node) = node {
            node.stop(&mut |_| {})?;
        }
        let path = &member.config.server.data_dir;
        let failed = |source| PlaygroundError::DataDir { path: path.display().to_string(), source };
        fs::remove_dir_all(path).map_err(failed)?;
        info!(self.around.logger, "a store was removed"; "store_id" => store.0);
        Ok(Removal::Left)
    }
}

/// Has a store emptied, and waits; gives how many regions it still holds, none when it has left the cluster.
async fn empty(ctl: &admin::Cluster, store: StoreId, mut left: impl FnMut(u64)) -> Result<u64, AskError> {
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
        if told.replace(regions) != Some(regions) {
            left(regions);
        }
        if Instant::now() >= deadline {
            return Ok(regions);
        }
        sleep(MOVE_LOOK).await;
    }
}
