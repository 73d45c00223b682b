//! Two clusters in one scene, and a bank whose clients use both. The clusters take turns of a few milliseconds, which
//! also stand for the link between them. All tasks run in a client of the first one.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::ready;
use layer::{BoxFuture, unless};
use parking_lot::Mutex;
use standby::{Error, Options, Outside, Site, Standby, Survey};
use txn::{Client, Transaction};
use types::{ClusterId, ClusterKind, KeyRange, StandbyFault, Timestamp};

use super::prepare_scene;
use super::stage::{Played, StagedCluster, require};
use crate::node::txn::shared::key_leases;
use crate::phases::founding;

const TURN: Duration = Duration::from_millis(5);
const BOUND: Duration = Duration::from_secs(60);
/// In both regions. Their sum is zero.
const ACCOUNTS: [&str; 4] = ["a/0", "x/1", "a/2", "x/3"];
/// The number of transfers.
const COUNT: &str = "count";

/// What the commands have beside their cluster. A site's address begins with its index.
#[derive(Clone)]
pub(super) struct Both {
    pub(super) sites: [Site; 2],
    /// All that the commands have told.
    pub(super) told: Arc<Mutex<String>>,
    /// With TLS and a distance, this takes seconds.
    pub(super) connect_time: Duration,
    pub(super) setup: Arc<Mutex<Setup>>,
}

/// Stands for the parts of both clusters that the simulator does not run. A script may change it at any time.
#[derive(Default)]
pub(super) struct Setup {
    /// The address that the primary advertises, if that is not its index.
    pub(super) servers: Option<String>,
    /// The addresses at which no server answers.
    pub(super) lost: Vec<String>,
    /// Whether rights are on, by site.
    pub(super) has_rights: [bool; 2],
    pub(super) fails_policy: bool,
    /// The fault that a replicator has reported last to the primary.
    pub(super) reported: Option<StandbyFault>,
}

impl Outside for Both {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Site, Error>> {
        Box::pin(async move {
            self.client(0).host().sleep(self.connect_time).await;
            if self.setup.lock().lost.iter().any(|lost| lost == address) {
                return Err(Error::Failed(format!("{address} cannot be reached")));
            }
            Ok(self.sites[usize::from(address.starts_with('1'))].clone())
        })
    }

    fn survey<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<Survey, Error>> {
        let (setup, at) = (self.setup.lock(), usize::from(primary.id == self.sites[1].id));
        Box::pin(ready(Ok(Survey {
            servers: setup.servers.clone().unwrap_or_else(|| primary.address.clone()),
            primary_has_rights: setup.has_rights[at],
            standby_has_rights: setup.has_rights[1 - at],
        })))
    }

    fn copy_policy<'a>(&'a self, _: &'a Site) -> BoxFuture<'a, Result<(), Error>> {
        let fails = self.setup.lock().fails_policy;
        Box::pin(ready(if fails { Err(Error::Failed("the policy does not arrive".to_owned())) } else { Ok(()) }))
    }

    fn report<'a>(&'a self, _: &'a Site, _: ClusterId, fault: Option<StandbyFault>) -> BoxFuture<'a, bool> {
        self.setup.lock().reported = fault;
        Box::pin(ready(true))
    }

    fn tell(&self, text: &str) {
        self.told.lock().extend([text, "\n"]);
    }
}

impl Both {
    pub(super) fn at(&self, site: usize) -> Standby<'_> {
        Standby::new(self.sites[site].clone(), self, Options::default())
    }

    pub(super) fn client(&self, site: usize) -> &Client {
        &self.sites[site].client
    }
}

/// A task that is killed when this is dropped.
pub(super) struct Process {
    alive: oneshot::Sender<()>,
}

impl Process {
    pub(super) fn has_ended(&self) -> bool {
        self.alive.is_canceled()
    }
}

/// What the clients of the bank have been told.
#[derive(Default)]
pub(super) struct Bank {
    pub(super) transfers: i64,
    last_commit: Timestamp,
    wrong: Option<String>,
}

pub(super) struct Sites<'a> {
    pub(super) stages: [StagedCluster<'a>; 2],
    pub(super) both: Both,
    pub(super) bank: Arc<Mutex<Bank>>,
}

/// Opens the scene's cluster and a second one, and plays a script on them.
pub(super) fn with_sites(stage: &mut StagedCluster<'_>, script: fn(&mut Sites<'_>) -> Played) -> Played {
    with_opened_sites(stage, |_, stage| stage.open(), script)
}

/// The same, where `open` starts the cluster of a site. The second cluster is prepared like the first one.
pub(super) fn with_opened_sites(
    stage: &mut StagedCluster<'_>,
    open: impl Fn(usize, &mut StagedCluster<'_>) -> Played,
    script: impl FnOnce(&mut Sites<'_>) -> Played,
) -> Played {
    let first = &mut stage.simulation.world;
    let seed = first.dice.number();
    let gc = first.transactions.as_ref().expect("a scene has transactions").shared.mix.gc.clone();
    let machines = (first.shape.stores, first.shape.machines - first.shape.stores);
    let mut second = prepare_scene(seed, machines, ClusterKind::TXN, gc, false);
    second.world.shape.scale = first.shape.scale;
    founding::choose_way(&mut second, first.hosting.way, seed);
    let mut stages = [StagedCluster::new(stage.simulation), StagedCluster::new(&mut second)];
    stages.iter_mut().enumerate().try_for_each(|(site, stage)| open(site, stage))?;
    let sites = [0, 1].map(|at| {
        let client = key_leases(&stages[at].client).client().clone();
        Site { client, id: ClusterId(at as u64 + 1), address: at.to_string() }
    });
    let both = Both { sites, told: Arc::default(), connect_time: Duration::ZERO, setup: Arc::default() };
    let mut sites = Sites { stages, both, bank: Arc::default() };
    script(&mut sites).map_err(|wrong| format!("{wrong}\nthe commands have told:\n{}", sites.both.told.lock()))?;
    let [_, second] = sites.stages;
    second.finish()
}

impl Sites<'_> {
    pub(super) fn until(&mut self, what: &str, mut is_so: impl FnMut(&Self) -> bool) -> Played {
        for _ in 0..BOUND.as_millis() / TURN.as_millis() {
            if is_so(self) {
                return Ok(());
            }
            self.stages[0].pass(TURN)?;
            self.stages[1].pass(TURN).map_err(|wrong| format!("{wrong} (at the second site)"))?;
            self.bank.lock().wrong.take().map_or(Ok(()), Err)?;
        }
        require(false, &format!("{what} in time"), BOUND)
    }

    pub(super) fn pass(&mut self, time: Duration) -> Played {
        let end = self.stages[0].simulation.world.now + time;
        self.until("time passes", |sites| sites.stages[0].simulation.world.now >= end)
    }

    pub(super) fn start<F: Future<Output = ()> + Send + 'static>(&mut self, task: impl FnOnce(Both) -> F) -> Process {
        let (alive, killed) = oneshot::channel();
        let task = task(self.both.clone());
        self.stages[0].parts.executor.spawn(Box::pin(async move { _ = unless(killed, task).await }));
        Process { alive }
    }

    pub(super) fn outcome<T: Send + 'static, F>(&mut self, what: &str, task: impl FnOnce(Both) -> F) -> Played<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let slot = Arc::new(Mutex::new(None));
        let (task, result) = (task(self.both.clone()), Arc::clone(&slot));
        let _process = self.start(|_| async move {
            let outcome = task.await;
            *result.lock() = Some(outcome);
        });
        self.until(&format!("{what} must end"), |_| slot.lock().is_some())?;
        Ok(slot.lock().take().expect("the task has ended"))
    }

    /// Runs a task that must succeed.
    pub(super) fn run<T: Send + 'static, E, F>(&mut self, what: &str, task: impl FnOnce(Both) -> F) -> Played<T>
    where
        E: Debug + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.outcome(what, task)?.map_err(|error| format!("scene: {what} fails: {error:?}"))
    }

    pub(super) fn replicate(&mut self, site: usize, options: Options) -> Process {
        self.start(|both| async move {
            let refusal = Standby::new(both.sites[site].clone(), &both, options).replicate().await;
            both.tell(&format!("the replicator ends: {refusal}"));
        })
    }

    /// Makes the second cluster a standby of the first one, and waits for its full sync.
    pub(super) fn create(&mut self) -> Played<Process> {
        self.run("create", |both| async move { both.at(1).create("0", true).await })?;
        let replicator = self.replicate(1, Options::default());
        self.catch_up(1).map(|()| replicator)
    }

    /// Waits until a standby has all commits so far, and compares it.
    pub(super) fn catch_up(&mut self, site: usize) -> Played {
        let verified = self.run("a catch-up", |both| async move {
            let (standby, goal) = (both.at(site), both.client(1 - site).timestamp().await?);
            while standby.status().await?.is_none_or(|it| !it.is_consistent || it.checkpoint < Some(goal)) {
                both.client(site).host().sleep(20 * TURN).await;
            }
            standby.verify().await
        })?;
        require(verified.differences == 0 && verified.keys > 0, "a standby must equal its primary", verified)
    }

    pub(super) fn switch_to(&mut self, site: usize) -> Played {
        self.run("a switchover", |both| async move { both.at(site).switchover().await }).map(drop)
    }

    /// Transfers money at whichever cluster takes it.
    pub(super) fn start_transfers(&mut self) -> Process {
        let bank = Arc::clone(&self.bank);
        self.start(|both| async move {
            let mut site = 0;
            loop {
                match transfer(both.client(site)).await {
                    Ok((count, commit)) => {
                        let mut bank = bank.lock();
                        let checked = require(count > bank.transfers, "no acknowledged transfer may be lost", count)
                            .and(require(commit > bank.last_commit, "timestamps must rise across clusters", commit));
                        bank.wrong = bank.wrong.take().or(checked.err());
                        (bank.transfers, bank.last_commit) = (count, commit);
                    }
                    Err(_) => site = 1 - site,
                }
                both.client(0).host().sleep(20 * TURN).await;
            }
        })
    }

    /// Adds up the accounts at a cluster again and again, whenever it says that it is consistent.
    pub(super) fn start_audits(&mut self, site: usize) -> Process {
        let bank = Arc::clone(&self.bank);
        self.start(|both| async move {
            loop {
                if let Ok(Some((sum, _))) = audit(both.client(site)).await {
                    let mut bank = bank.lock();
                    bank.wrong = bank.wrong.take().or(require(sum == 0, "the accounts must add up", sum).err());
                }
                both.client(site).host().sleep(4 * TURN).await;
            }
        })
    }
}

fn number(value: Option<&[u8]>) -> i64 {
    value.and_then(|value| value.try_into().ok()).map_or(0, i64::from_be_bytes)
}

/// Gives the number of the transfer, and its commit timestamp.
async fn transfer(client: &Client) -> Result<(i64, Timestamp), txn::Error> {
    let txn: Transaction = client.begin(Default::default()).await?;
    let count = number(txn.get(COUNT).await?.as_deref()) + 1;
    txn.put(COUNT, count.to_be_bytes());
    for (account, amount) in [(count, count), (count + 1, -count)] {
        let account = ACCOUNTS[account as usize % ACCOUNTS.len()];
        txn.put(account, (number(txn.get(account).await?.as_deref()) + amount).to_be_bytes());
    }
    Ok((count, txn.commit().await?))
}

/// The sum of the accounts, and the number of transfers. `None` while the cluster is not consistent.
pub(super) async fn audit(client: &Client) -> Result<Option<(i64, i64)>, txn::Error> {
    let snapshot = client.snapshot(client.timestamp().await?);
    if client.safe_points().await?.role.consistent_from > snapshot.timestamp() {
        return Ok(None);
    }
    let pairs = snapshot.scan(KeyRange::all(), 100).await?;
    let of = |key: &&str| number(pairs.iter().find(|pair| pair.0 == key).map(|pair| &pair.1[..]));
    Ok(Some((ACCOUNTS.iter().map(of).sum(), of(&COUNT))))
}
