//! The stores that a driver knows of, and its calls to them (U1).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use layer::{Executor, strict_timeout};
use proto::cluster::{Question, answer, question, refusal};
use proto::recovery::request::Kind;
use proto::recovery::{Report, Request, Response, Survey};
use types::{KeySet, RequestError, StoreId};

use super::directory::{Directory, HostedDirectory, Listed};
use super::error::RecoverError;
use crate::discovery::{Destination, MembershipList, Wire};

/// What the driver of a recovery needs from outside.
#[derive(Clone)]
pub struct RecoveryEnv {
    /// Time and chance. The driver starts no task.
    pub executor: Arc<dyn Executor>,
    /// The way to the stores.
    pub wire: Arc<dyn Wire>,
    /// The stores that the driver asks first. One of them must be a survivor, unless `directory` lists the stores.
    pub seeds: Vec<Destination>,
    /// The coordinator, unless the stores host one. Without both, the cluster is static.
    pub directory: Option<Arc<dyn Directory>>,
    /// Gets a few words about each step and each wait.
    pub tell: Arc<dyn Fn(&str) + Send + Sync>,
    /// How long the driver waits.
    pub timing: Timing,
}

/// How long the driver of a recovery waits.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How long a failed store must have been silent.
    pub silence: Duration,
    /// How long a region with enough surviving voters may take to serve, and a store to answer.
    pub timeout: Duration,
    /// The time between two tries.
    pub pause: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self { silence: Duration::from_secs(10), timeout: Duration::from_secs(60), pause: Duration::from_millis(250) }
    }
}

/// The stores of a cluster, as far as the driver has heard of them.
pub(super) struct Stores {
    pub(super) env: RecoveryEnv,
    /// The stores that people have named as failed, and those that a survivor has banned.
    pub(super) failed: BTreeSet<StoreId>,
    /// Whether a whole survey has ended. Recovery fences that come later have hidden no survivor from this driver.
    pub(super) is_surveyed: bool,
    /// The membership lists of all survivors, merged.
    pub(super) membership: Option<MembershipList>,
    /// The stores that a coordinator, a membership list or a descriptor names, with their addresses.
    named: BTreeMap<StoreId, String>,
    /// The addresses at which seeds have answered. They win over all others.
    seeds: BTreeMap<StoreId, String>,
    removed: BTreeSet<StoreId>,
    cluster_id: u64,
}

impl Stores {
    pub(super) fn new(env: RecoveryEnv, failed: BTreeSet<StoreId>) -> Self {
        Self {
            env,
            failed,
            is_surveyed: false,
            membership: None,
            named: BTreeMap::new(),
            seeds: BTreeMap::new(),
            removed: BTreeSet::new(),
            cluster_id: 0,
        }
    }

    pub(super) fn survivors(&self) -> impl Iterator<Item = StoreId> {
        self.named.keys().copied().filter(|store| !self.failed.contains(store) && !self.removed.contains(store))
    }

    pub(super) fn knows(&self, store: StoreId) -> bool {
        self.named.contains_key(&store)
    }

    pub(super) fn destination(&self, store: StoreId) -> Destination {
        let in_membership_list =
            self.membership.as_ref().and_then(|membership| membership.address_of(store)).map(str::to_owned);
        let address =
            self.seeds.get(&store).cloned().or(in_membership_list).or_else(|| self.named.get(&store).cloned());
        Destination { store: Some(store), address: address.unwrap_or_default() }
    }

    /// The coordinator; `None` in a static cluster.
    pub(super) fn directory(&self) -> Option<Arc<dyn Directory>> {
        let RecoveryEnv { executor, wire, directory, .. } = self.env.clone();
        let survivors = self.survivors().map(|store| self.destination(store)).collect();
        if self.membership.is_some() {
            Some(Arc::new(HostedDirectory { executor, wire, cluster_id: self.cluster_id, survivors }))
        } else {
            directory
        }
    }

    pub(super) fn tell(&self, step: &str) {
        (self.env.tell)(step);
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.env.executor.sleep_until(self.env.executor.now() + time).await;
    }

    /// Learns the stores from the seeds, and from a coordinator that has no part in the recovery.
    pub(super) async fn find(&mut self) -> Result<(), RecoverError> {
        let mut cause = "no address was given".to_owned();
        let mut running = None;
        if self.survivors().next().is_none() {
            let seeds = self.env.seeds.clone();
            for (seed, answer) in seeds.iter().zip(join_all(seeds.iter().map(|seed| self.greet(seed))).await) {
                match answer {
                    Ok(report) if self.failed.contains(&report.store_id.into()) => {
                        running = Some(report.store_id.into())
                    }
                    Ok(report) => {
                        self.learn(&report)?;
                        self.seeds.insert(report.store_id.into(), seed.address.clone());
                    }
                    Err(RecoverError::Survivor { cause: why, .. } | RecoverError::Unfinished(why)) => cause = why,
                    Err(other) => return Err(other),
                }
            }
        }
        if let Some(store) = running.filter(|_| self.survivors().next().is_none()) {
            return Err(RecoverError::Alive(store));
        }
        if let Some(directory) = self.directory().filter(|_| self.membership.is_none()) {
            let listed = directory.stores().await.map_err(|cause| {
                RecoverError::Unfinished(format!(
                    "no store with a coordinator answers, and no other coordinator ({cause})"
                ))
            })?;
            self.list(listed);
            cause = "all stores are named as failed".to_owned();
        }
        self.survivors()
            .next()
            .map(drop)
            .ok_or_else(|| RecoverError::Unfinished(format!("no survivor was found ({cause})")))
    }

    pub(super) fn list(&mut self, stores: impl IntoIterator<Item = Listed>) {
        for Listed { store, address, is_removed } in stores {
            self.named.insert(store, address);
            self.removed.extend(is_removed.then_some(store));
        }
    }

    /// The reports of all survivors, also of those that only these reports name.
    pub(super) async fn reports(&mut self, keys: &KeySet) -> Result<BTreeMap<StoreId, Report>, RecoverError> {
        let mut answers = BTreeMap::new();
        loop {
            let open: Vec<StoreId> = self.survivors().filter(|store| !answers.contains_key(store)).collect();
            if open.is_empty() {
                break;
            }
            for (store, answer) in open.iter().zip(join_all(open.iter().map(|store| self.report(*store, keys))).await) {
                if let Ok(report) = &answer {
                    self.learn(report)?;
                }
                answers.insert(*store, answer);
            }
        }
        // Only now: a later report may have said that a silent store is removed or banned.
        let survivors: BTreeSet<StoreId> = self.survivors().collect();
        if survivors.is_empty() {
            return Err(RecoverError::Usage(
                "the stores have banned each other, and are two clusters: name one side as failed".to_owned(),
            ));
        }
        answers
            .into_iter()
            .filter(|(store, _)| survivors.contains(store))
            .map(|(store, answer)| Ok((store, answer?)))
            .collect()
    }

    fn learn(&mut self, report: &Report) -> Result<(), RecoverError> {
        let store = StoreId(report.store_id);
        let cluster = report.cluster_id;
        let membership = report.membership.as_deref().map(MembershipList::decode).transpose();
        let membership = membership.map_err(|error| RecoverError::Survivor { store, cause: error.to_string() })?;
        if ![0, cluster].contains(&self.cluster_id)
            || membership.as_ref().is_some_and(|membership| membership.cluster.0 != cluster)
        {
            return Err(RecoverError::Usage(format!(
                "stores of the clusters {} and {cluster} have answered: give the addresses of one cluster",
                self.cluster_id
            )));
        }
        self.cluster_id = cluster;
        if let Some(membership) = membership {
            self.list(membership.stores.iter().map(|(store, entry)| Listed {
                store: *store,
                address: entry.address.clone(),
                is_removed: entry.is_removed,
            }));
            self.membership.get_or_insert_with(|| membership.clone()).merge(&membership);
        }
        let others = || report.neighbours.iter();
        self.failed.extend(others().filter(|other| other.is_banned).map(|other| StoreId(other.store_id)));
        // A removed peer is in no table of its store, but its descriptor may name the only store with a newer replica.
        let members = report.replicas.iter().flat_map(|replica| &replica.region).flat_map(|region| &region.peers);
        // In a static cluster only descriptors name the members, and an interrupted recovery has removed some of them.
        let needs_all = self.directory().is_none() && !self.is_surveyed && !report.recovery_fences.is_empty();
        let hosts = others().filter(|other| other.is_host || needs_all).map(|other| other.store_id);
        for named in hosts.chain(members.map(|peer| peer.store_id)).chain([store.0]) {
            self.named.entry(named.into()).or_default();
        }
        Ok(())
    }

    /// Asks who is there.
    pub(super) async fn greet(&self, to: &Destination) -> Result<Report, RecoverError> {
        self.page(to, Survey::default(), self.env.timing.silence).await
    }

    async fn report(&self, store: StoreId, keys: &KeySet) -> Result<Report, RecoverError> {
        let to = self.destination(store);
        let limit = self.env.timing.timeout;
        let survey = Survey { keys: keys.ranges().map(Into::into).collect(), ..Survey::default() };
        let mut report = self.page(&to, survey.clone(), limit).await?;
        while let Some(from) = report.next.take() {
            let page = self.page(&to, Survey { from, ..survey.clone() }, limit).await?;
            report.served.extend(page.served);
            report.replicas.extend(page.replicas);
            (report.unsettled, report.next) = (report.unsettled.max(page.unsettled), page.next);
        }
        Ok(report)
    }

    async fn page(&self, to: &Destination, survey: Survey, limit: Duration) -> Result<Report, RecoverError> {
        self.call(to, Kind::Survey(survey), limit)
            .await?
            .report
            .ok_or_else(|| unexpected_response(to.store.unwrap_or_default()))
    }

    /// One try of a request.
    pub(super) async fn ask(&self, store: StoreId, kind: Kind) -> Result<Response, RecoverError> {
        self.call(&self.destination(store), kind, self.env.timing.timeout).await
    }

    /// One try of a request at each survivor.
    pub(super) async fn ask_all(&self, kind: Kind) -> Result<(), RecoverError> {
        let asked: Vec<_> = self.survivors().map(|store| self.ask(store, kind.clone())).collect();
        join_all(asked).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    async fn call(&self, to: &Destination, kind: Kind, limit: Duration) -> Result<Response, RecoverError> {
        let store = to.store.unwrap_or_default();
        let cluster_id = self.cluster_id;
        let request = Request { cluster_id, store_id: store.0, kind: Some(kind) };
        let reply = self.env.wire.ask(to, Question { cluster_id, kind: Some(question::Kind::Recovery(request)) });
        let cause = match strict_timeout(&*self.env.executor, limit, reply)
            .await
            .map(|answer| answer.map(|answer| answer.kind))
        {
            Some(Ok(Some(answer::Kind::Recovery(response)))) => return Ok(response),
            Some(Ok(Some(answer::Kind::Refusal(refusal)))) if refusal.code() == refusal::Code::Busy => {
                return Err(RecoverError::Unfinished(format!("store {store} says: {}", refusal.reason)));
            }
            Some(Ok(Some(answer::Kind::Refusal(refusal)))) => refusal.reason,
            Some(Ok(_)) => return Err(unexpected_response(store)),
            Some(Err(RequestError::ServerIsBusy { reason } | RequestError::Undetermined { reason })) => {
                reason.to_owned()
            }
            Some(Err(error)) => error.to_string(),
            None => format!("no answer within {limit:?}"),
        };
        Err(RecoverError::Survivor { store, cause })
    }

    /// Repeats a harmless call while its error may pass, for as many pauses as fit into the timeout.
    pub(super) async fn retry<T, F: Future<Output = Result<T, String>>>(
        &self,
        what: &str,
        call: impl Fn() -> F,
    ) -> Result<T, RecoverError> {
        let Timing { timeout, pause, .. } = self.env.timing;
        let deadline = self.env.executor.now() + timeout;
        let mut paused = Duration::ZERO;
        loop {
            let cause = match call().await {
                Ok(result) => return Ok(result),
                Err(cause) => cause,
            };
            paused += pause;
            if paused > timeout || self.env.executor.now() > deadline {
                return Err(RecoverError::Unfinished(format!("the wait for {what} is over ({cause})")));
            }
            self.tell(&format!("waiting for {what}"));
            self.sleep(pause).await;
        }
    }
}

pub(super) fn unexpected_response(store: StoreId) -> RecoverError {
    RecoverError::Survivor { store, cause: "its answer makes no sense".to_owned() }
}
