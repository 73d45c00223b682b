//! Runs the commands of the prompt.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use client::{ClientConfig, PdClient, PdConfig};
use slog::{info, warn};
use store::StopProgress;
use tokio::time::timeout;
use types::{ClusterKind, KeyRange, StoreId};

use super::cluster::{Cluster, Surroundings};
use super::console::{Console, Said};
use super::error::PlaygroundError;
use super::load::Load;
use super::moves::Removal;
use super::network::Sides;
use super::prompt::{self, PromptCommand, ScanRequest, SchedulerRequest};
use super::traffic::Traffic;
use super::watch::Watch;
use super::words::Readable;
use super::{ports, tables};
use crate::key_client::{KeyClient, KeyClientError};
use crate::waiting::Waiting;

/// Regions that are shown without being asked for.
const REGIONS_AT_START: usize = 64;

/// Bytes of a value that a scan shows.
const SCAN_VALUE_BYTES: usize = 64;

/// How long regions get to elect their leaders before they are shown all the same.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the elections are checked.
const ELECTION_LOOK: Duration = Duration::from_millis(20);

/// How often `watch` refreshes.
const WATCH_LOOK: Duration = Duration::from_millis(500);

/// Whether the session goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Continue,
    Quit,
}

/// A cluster and its user.
pub struct Session {
    cluster: Cluster,
    raw: KeyClient,
    txn: KeyClient,
    around: Surroundings,
    /// Stores whose failure was told.
    told_failures: BTreeSet<StoreId>,
}

impl Session {
    /// Waits until every region has a leader.
    ///
    /// # Errors
    /// When the coordinator does not answer, or the process shall end meanwhile.
    pub fn begin(cluster: Cluster, around: Surroundings) -> Result<Self, PlaygroundError> {
        let config = ClientConfig { batch_commands: true, ..ClientConfig::default() };
        let pd = PdClient::connect(PdConfig::new([cluster.coordinator_addresses().0]), around.logger.clone());
        let pd = around.runtime.block_on(around.interrupt.or(pd))?;
        let client = |kind| KeyClient::new(kind, pd.clone(), config.clone());
        let [raw, txn] = around.runtime.block_on(async { [ClusterKind::Raw, ClusterKind::TXN].map(client) });
        let session = Self { cluster, raw, txn, around, told_failures: BTreeSet::new() };
        session.around.runtime.block_on(session.around.interrupt.or(session.wait_led()))?;
        Ok(session)
    }

    /// Regions without a leader are shown as such when it takes them too long.
    async fn wait_led(&self) -> Result<(), PlaygroundError> {
        let led = async {
            let mut look = tokio::time::interval(ELECTION_LOOK);
            while !self.cluster.all_led() {
                look.tick().await;
            }
        };
        if timeout(ELECTION_TIMEOUT, led).await.is_err() {
            warn!(self.around.logger, "some regions have no leader yet");
        }
        Ok(())
    }

    /// The client for the present kind of the cluster.
    fn client(&self) -> Result<&KeyClient, PlaygroundError> {
        Ok(if self.cluster.kind()? == ClusterKind::TXN { &self.txn } else { &self.raw })
    }

    /// Loads keys and reads them back.
    ///
    /// # Errors
    /// When a request fails, a key is not as it was written, or the process shall end meanwhile.
    pub fn load(&self, load: Load) -> Result<(), PlaygroundError> {
        let client = self.client()?;
        self.around.runtime.block_on(self.around.interrupt.or(load.run(client, &self.around.logger)))
    }

    /// Reads and writes so many times in a second, until the answer is dropped.
    ///
    /// # Errors
    /// When the coordinator does not tell the kind.
    pub fn traffic(&self, rate: u32) -> Result<Traffic, PlaygroundError> {
        Ok(Traffic::begin(&self.around.runtime, self.client()?.clone(), rate))
    }

    /// Shows where everything is and how it is.
    ///
    /// # Errors
    /// When the output is closed, or the coordinator does not tell the kind.
    pub fn show(&self) -> Result<(), PlaygroundError> {
        let (address, status) = self.cluster.coordinator_addresses();
        let stores = self.cluster.stores();
        let mut out = io::stdout();
        writeln!(out, "{}", self.stores())?;
        writeln!(out, "{}", tables::regions(&self.cluster.regions(), REGIONS_AT_START))?;
        writeln!(out, "{}", kind(self.cluster.kind()?))?;
        writeln!(out, "coordinator: {address} (clients connect here), status http://{status}")?;
        let addresses = stores.iter().flat_map(|store| [store.address.as_str(), &store.status_address]);
        let addresses: Vec<&str> = addresses.chain([address, status]).collect();
        let taken = ports::in_use_by_others(stores.len(), &addresses);
        if !taken.is_empty() {
            writeln!(out, "in use by others, so that other ports were taken: {}", taken.join(", "))?;
        }
        if address != ports::COORDINATOR {
            writeln!(out, "{}", elsewhere(address))?;
        }
        Ok(())
    }

    /// Does what is said until there is nothing more to do. Where nothing is ever said, as by `/dev/null`, it serves.
    ///
    /// # Errors
    /// When the console cannot be used, or a command from a pipe failed. That the process shall end is none.
    pub fn run(&mut self) -> Result<(), PlaygroundError> {
        let mut console = Console::open()?;
        let (mut all, mut failed) = (0, 0);
        loop {
            self.tell_failures()?;
            match console.next(&self.around.runtime, &self.around.interrupt) {
                Ok(Said::Line(line)) => {
                    all += usize::from(!line.is_empty());
                    match self.execute(&line, &mut console) {
                        Ok(Flow::Continue) => {}
                        Ok(Flow::Quit) => break,
                        Err(PlaygroundError::Interrupted(_)) => return Ok(()),
                        Err(PlaygroundError::Terminal(error)) => return Err(error.into()),
                        Err(error) => {
                            failed += 1;
                            writeln!(io::stdout(), "error: {error} ({})", error.code())?;
                        }
                    }
                }
                Ok(Said::Nothing) if console.is_terminal() || all > 0 => break,
                Ok(Said::Nothing) => return self.serve(),
                Err(PlaygroundError::Interrupted(_)) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        if failed > 0 && !console.is_terminal() { Err(PlaygroundError::Commands { failed, all }) } else { Ok(()) }
    }

    /// Serves until the process shall end.
    fn serve(&self) -> Result<(), PlaygroundError> {
        writeln!(io::stdout(), "serving until SIGTERM")?;
        self.around.runtime.block_on(self.around.interrupt.wait());
        Ok(())
    }

    /// A store that failed says so once, before the next prompt.
    fn tell_failures(&mut self) -> io::Result<()> {
        for row in self.cluster.stores() {
            match row.running.and_then(|running| running.failure) {
                Some(reason) if self.told_failures.insert(row.id) => {
                    warn!(self.around.logger, "a store failed"; "store_id" => row.id.0, "reason" => &reason);
                    writeln!(io::stdout(), "store {} failed: {reason}", row.id)?;
                }
                Some(_) => {}
                None => {
                    self.told_failures.remove(&row.id);
                }
            }
        }
        Ok(())
    }

    fn execute(&mut self, line: &str, console: &mut Console) -> Result<Flow, PlaygroundError> {
        let Some(command) = prompt::parse(line)? else {
            return Ok(Flow::Continue);
        };
        info!(self.around.logger, "command"; "command" => ?command);
        let is_shown_all_the_while = command == PromptCommand::Watch;
        let _waiting = (!is_shown_all_the_while).then(|| Waiting::begin(&self.around.runtime, "the cluster"));
        let answer = match command {
            PromptCommand::Quit => return Ok(Flow::Quit),
            PromptCommand::Help => prompt::help(),
            PromptCommand::Stores => self.stores(),
            PromptCommand::Regions => tables::regions(&self.cluster.regions(), usize::MAX),
            PromptCommand::Kill { store } => self.kill(store.into())?,
            PromptCommand::Restart { store } => self.restart(store.into())?,
            PromptCommand::Transfer { region, store } => {
                self.cluster.transfer(region.into(), store.into())?;
                format!("region {region} is led by store {store}")
            }
            PromptCommand::Split { keys } => self.split(keys)?,
            PromptCommand::Merge { region, into } => {
                self.cluster.merge(region.into(), into.into())?;
                format!("region {region} has ended, and region {into} has its keys")
            }
            PromptCommand::Move { region, from, to } => {
                self.cluster.move_peer(region.into(), from.into(), to.into())?;
                format!("region {region} has moved from store {from} to store {to}")
            }
            PromptCommand::AddStore => {
                let store = self.cluster.add()?;
                format!("store {store} has joined; `watch` shows how the coordinator fills it")
            }
            PromptCommand::RemoveStore { store } => self.remove_store(store.into())?,
            PromptCommand::Scheduler { words } => self.cluster.scheduler(SchedulerRequest::new(&words)?)?,
            PromptCommand::Partition { words } => self.partition(prompt::sides(&words)?)?,
            PromptCommand::Heal => {
                self.cluster.network().heal();
                "all stores reach each other".to_owned()
            }
            PromptCommand::Watch => {
                self.watch(console)?;
                return Ok(Flow::Continue);
            }
            PromptCommand::Put { key, value } => self.write(key, Some(value))?,
            PromptCommand::Get { key } => match self.ask(self.client()?.get(key.into()))? {
                Some(value) => Readable(&value).to_string(),
                None => "(there is no such key)".to_owned(),
            },
            PromptCommand::Delete { key } => self.write(key, None)?,
            PromptCommand::Scan { words } => self.scan(ScanRequest::new(&words))?,
        };
        writeln!(io::stdout(), "{answer}")?;
        Ok(Flow::Continue)
    }

    /// The table of the stores, and the store that leads a hosted coordinator.
    fn stores(&self) -> String {
        let table = tables::stores(&self.cluster.stores());
        match self.cluster.coordinator_leader() {
            Some(node) => format!("{table}\nthe stores host the coordinator, and store {} leads it", node.store_id()),
            None => table.to_string(),
        }
    }

    fn kill(&mut self, store: StoreId) -> Result<String, PlaygroundError> {
        self.cluster.kill(store)?;
        Ok(format!("store {store} is dead; `restart {store}` brings it back"))
    }

    fn restart(&mut self, store: StoreId) -> Result<String, PlaygroundError> {
        self.cluster.restart(store)?;
        Ok(format!("store {store} is back"))
    }

    fn split(&self, keys: Vec<String>) -> Result<String, PlaygroundError> {
        let parts = self.cluster.split(keys.into_iter().map(Into::into).collect())?;
        Ok(tables::parts(&parts).to_string())
    }

    fn remove_store(&mut self, store: StoreId) -> Result<String, PlaygroundError> {
        let left = |regions| {
            // The output may be closed; the removal goes on.
            let _ = writeln!(io::stdout(), "store {store} still holds {}", counted(regions));
        };
        Ok(match self.cluster.remove(store, left)? {
            Removal::Left => format!("store {store} is empty and gone"),
            Removal::Emptying(regions) => {
                format!("store {store} still holds {}; `remove-store {store}` waits again", counted(regions))
            }
        })
    }

    fn partition(&mut self, sides: Sides) -> Result<String, PlaygroundError> {
        for store in sides.0.iter().flatten() {
            self.cluster.member(*store)?;
        }
        let parted = async {
            self.cluster.network().part(sides).await;
            Ok::<_, PlaygroundError>(())
        };
        self.around.runtime.block_on(self.around.interrupt.or(parted))?;
        Ok("the network is cut; `heal` reconnects the stores".to_owned())
    }

    /// Shows the cluster until Enter; where commands come from a pipe, shows it once.
    fn watch(&mut self, console: &mut Console) -> Result<(), PlaygroundError> {
        if !console.is_terminal() {
            return Ok(writeln!(io::stdout(), "{}", self.glance(None)?)?);
        }
        let mut watch = Watch::begin();
        loop {
            watch.show(self.glance(watch.rows())?)?;
            match console.entered(&self.around.runtime, &self.around.interrupt, WATCH_LOOK) {
                Ok(false) => {}
                ended => {
                    // What was typed to end it stands in the way of what is shown.
                    watch.end(ended.is_ok() && console.is_terminal())?;
                    return ended.map(drop);
                }
            }
        }
    }

    /// The shares of the stores, the moves under way, and as many regions as fit into a terminal with so many rows.
    fn glance(&self, rows: Option<usize>) -> Result<String, PlaygroundError> {
        let moves = match self.cluster.operators() {
            Err(PlaygroundError::Ctl(_)) => "moves under way: the coordinator does not answer".to_owned(),
            operators => tables::moves(&operators?),
        };
        let above = format!("{}\n{moves}", tables::shares(&self.cluster.stores()));
        let taken = above.lines().count() + tables::LINES_AROUND_REGIONS;
        let limit = rows.map_or(REGIONS_AT_START, |rows| rows.saturating_sub(taken));
        Ok(format!("{above}\n{}", tables::regions(&self.cluster.regions(), limit)))
    }

    fn write(&self, key: String, value: Option<String>) -> Result<String, PlaygroundError> {
        self.ask(self.client()?.write(key.into(), value.map(Into::into)))?;
        Ok("ok".to_owned())
    }

    fn scan(&self, request: ScanRequest) -> Result<String, PlaygroundError> {
        let range = KeyRange::new(request.start, request.end);
        let scanner = self.ask(self.client()?.scanner())?;
        let pairs = self.ask(scanner.page(range, request.limit, false))?;
        let lines = pairs.iter().map(|(key, value)| {
            let shown = Readable(&value[..value.len().min(SCAN_VALUE_BYTES)]);
            let rest =
                if value.len() > SCAN_VALUE_BYTES { format!("… ({} bytes)", value.len()) } else { String::new() };
            format!("{} = {shown}{rest}\n", Readable(key))
        });
        let lines: String = lines.collect();
        let keys = if pairs.len() == 1 { "key" } else { "keys" };
        Ok(format!("{lines}({} {keys})", pairs.len()))
    }

    fn ask<T>(&self, request: impl Future<Output = Result<T, KeyClientError>>) -> Result<T, PlaygroundError> {
        self.around.runtime.block_on(self.around.interrupt.or(request))
    }

    /// Stops everything gracefully.
    ///
    /// # Errors
    /// When a store cannot be stopped gracefully. Nothing that was acknowledged is lost by that.
    pub fn end(self) -> Result<(), PlaygroundError> {
        // The output may be closed; the stop goes on.
        let _ = writeln!(io::stdout(), "stopping");
        self.cluster.stop(|store, step| {
            if step == StopProgress::Stopped {
                let _ = writeln!(io::stdout(), "store {store} is stopped");
            }
        })
    }
}

/// A line about the clients that a cluster serves.
fn kind(kind: ClusterKind) -> &'static str {
    match kind {
        ClusterKind::Raw => "kind: raw (for transactions, start a new playground with --api txn)",
        ClusterKind::Open => {
            "kind: open (a transactional client makes it txn; a raw write, `put` or `split` makes it raw)"
        }
        ClusterKind::Layer(_) => "kind: txn (each command for keys is a transaction)",
    }
}

/// Says loudly that `raftyard ctl` would ask another cluster than this one.
fn elsewhere(address: &str) -> String {
    let usual = ports::COORDINATOR;
    format!(
        "\nATTENTION: another process has {usual}, and `raftyard ctl` asks that one unless you name this playground:\n\n    \
         raftyard ctl --pd {address} store\n    export RAFTYARD_PD={address}     # or once, for all commands that follow\n"
    )
}

fn counted(regions: u64) -> String {
    if regions == 1 { "1 region".to_owned() } else { format!("{regions} regions") }
}
