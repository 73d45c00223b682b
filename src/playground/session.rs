//! Runs the commands of the prompt.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};
use client::{ClientConfig, PdClient, PdConfig};
use slog::{info, warn};
use store::StopProgress;
use types::{ClusterKind, RegionId, StoreId};

use super::cluster::LocalCluster;
use super::console::Console;
use super::env::PlaygroundEnv;
use super::error::PlaygroundError;
use super::load::Load;
use super::moves::ELECTION_TIMEOUT;
use super::network::Sides;
use super::prompt::{self, CtlLine, PromptCommand};
use super::traffic::Traffic;
use super::watch::Watch;
use super::{ports, tables};
use crate::commands::greeting::quoted;
use crate::ctl::args::{NewOperator, SchedulerCommand, TIMEOUT, with_groups};
use crate::ctl::data::KeyRequest;
use crate::ctl::key_client::KeyClient;
use crate::ctl::keys::Notation;
use crate::ctl::output::Output;
use crate::ctl::store_name::StoreName;
use crate::ctl::{self, CtlArgs, CtlError};
use crate::hints;
use crate::waiting::{Waiting, poll};

/// Regions that are shown without being asked for.
const REGIONS_AT_START: usize = 64;

/// How often `watch` refreshes.
const WATCH_LOOK: Duration = Duration::from_millis(500);

/// A cluster and its user.
pub struct Session {
    cluster: LocalCluster,
    pd: PdClient,
    raw: KeyClient,
    txn: KeyClient,
    env: PlaygroundEnv,
    /// Stores whose failure was told.
    told_failures: BTreeSet<StoreId>,
}

impl Session {
    /// Waits until every region has a leader.
    ///
    /// # Errors
    /// When the coordinator does not answer, or the process shall end meanwhile.
    pub fn begin(cluster: LocalCluster, env: PlaygroundEnv) -> Result<Self, PlaygroundError> {
        let config = ClientConfig { batch_commands: true, ..ClientConfig::default() };
        let pd = PdClient::connect(PdConfig::new([cluster.coordinator_addresses().0]), env.logger.clone());
        let pd = env.wait(pd)?.map_err(CtlError::from)?;
        let client = |kind| KeyClient::new(kind, pd.clone(), config.clone());
        let [raw, txn] = env.wait(async { [ClusterKind::Raw, ClusterKind::TXN].map(client) })?;
        // Regions without a leader are shown as such when their elections take too long.
        if !env.wait(poll(ELECTION_TIMEOUT, async || cluster.all_led(), |all_led| *all_led))? {
            warn!(env.logger, "some regions have no leader yet");
        }
        Ok(Self { cluster, pd, raw, txn, env, told_failures: BTreeSet::new() })
    }

    /// The client for a kind of the cluster.
    fn client(&self, kind: ClusterKind) -> &KeyClient {
        if kind == ClusterKind::TXN { &self.txn } else { &self.raw }
    }

    /// Lets a person choose the kind of an open cluster, before the playground writes its first key.
    ///
    /// # Errors
    /// When the person names no kind, or the coordinator does not answer.
    pub fn ask_for_kind(&self) -> Result<(), PlaygroundError> {
        if ctl::confirm::is_asked(false) && self.cluster.kind()? == ClusterKind::Open {
            let wanted = ctl::kind::ask()?;
            // A signal during the question has asked for the end, and is no answer.
            self.env.check_signals()?;
            self.env.wait(self.pd.decide_kind(wanted))?.map_err(CtlError::from)?;
        }
        Ok(())
    }

    /// Loads keys and reads them back.
    ///
    /// # Errors
    /// When a request fails, a key is not as it was written, or the process shall end meanwhile.
    pub fn load(&self, load: Load) -> Result<(), PlaygroundError> {
        self.env.wait(load.run(self.client(self.cluster.kind()?), &self.env.logger))?
    }

    /// Reads and writes so many times in a second, until the answer is dropped.
    ///
    /// # Errors
    /// When the coordinator does not tell the kind.
    pub fn traffic(&self, rate: u32) -> Result<Traffic, PlaygroundError> {
        Ok(Traffic::begin(&self.env.runtime, self.client(self.cluster.kind()?).clone(), rate))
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
        writeln!(out, "coordinator: {address} (for ctl), status http://{status}")?;
        let server = self.cluster.entrance.server_address();
        writeln!(out, "raftyard-db and TiKV's clients: {server}")?;
        let etcd = self.cluster.etcd_addresses();
        if !etcd.is_empty() {
            writeln!(out, "etcd's clients: etcdctl --endpoints {}", etcd.join(","))?;
        }
        for (usual, actual) in [(ports::SERVER, server), (ports::ETCD, etcd.first().copied().unwrap_or(ports::ETCD))] {
            if usual != actual {
                writeln!(out, "in the examples of the manual, replace {usual} by {actual}")?;
            }
        }
        if let Some(directory) = hints::outside_of_path().as_deref().and_then(Path::parent) {
            let directory = quoted(&directory.to_string_lossy());
            writeln!(out, "for `raftyard` in another terminal: export PATH={directory}:\"$PATH\"")?;
        }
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
        let mut all = 0;
        let mut failed = 0;
        loop {
            self.tell_failures()?;
            let line = match console.next(&self.env) {
                Ok(Some(line)) => line,
                Ok(None) if console.is_terminal() || all > 0 => break,
                Ok(None) => return self.serve(),
                Err(PlaygroundError::Interrupted(_)) => return Ok(()),
                Err(error) => return Err(error),
            };
            all += usize::from(!line.is_empty());
            let outcome = match prompt::parse(&line) {
                Ok(None) => Ok(()),
                Ok(Some(PromptCommand::Quit)) => break,
                Ok(Some(command)) => self.execute(command, &mut console),
                Err(error) => Err(error.into()),
            };
            match outcome {
                Ok(()) => {}
                Err(PlaygroundError::Interrupted(_)) => return Ok(()),
                Err(PlaygroundError::Terminal(error)) => return Err(error.into()),
                Err(error) => {
                    failed += 1;
                    writeln!(io::stdout(), "error: {error} ({})", error.code())?;
                }
            }
        }
        if failed > 0 && !console.is_terminal() { Err(PlaygroundError::Commands { failed, all }) } else { Ok(()) }
    }

    /// Serves until the process shall end.
    fn serve(&self) -> Result<(), PlaygroundError> {
        writeln!(io::stdout(), "serving until SIGTERM")?;
        self.env.runtime.block_on(self.env.signals.wait());
        Ok(())
    }

    /// A store that failed says so once, before the next prompt.
    fn tell_failures(&mut self) -> io::Result<()> {
        for row in self.cluster.stores() {
            match row.running.and_then(|running| running.failure) {
                Some(reason) if !self.told_failures.contains(&row.id) => {
                    self.told_failures.insert(row.id);
                    warn!(self.env.logger, "a store failed"; "store_id" => row.id.0, "reason" => &reason);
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

    fn execute(&mut self, command: PromptCommand, console: &mut Console) -> Result<(), PlaygroundError> {
        // The words of these two may have values and secrets.
        match &command {
            PromptCommand::Put { key, .. } => info!(self.env.logger, "command"; "command" => "Put", "key" => key),
            PromptCommand::Ctl { .. } => info!(self.env.logger, "command"; "command" => "Ctl"),
            command => info!(self.env.logger, "command"; "command" => ?command),
        }
        // Before the notice of a wait, which would stand in the question.
        if matches!(command, PromptCommand::Put { .. } | PromptCommand::Split { .. }) {
            self.ask_for_kind()?;
        }
        let tells_of_waits = matches!(command, PromptCommand::Watch | PromptCommand::Ctl { .. });
        let _waiting = (!tells_of_waits).then(|| Waiting::begin(&self.env.runtime, "the cluster"));
        let answer = match command {
            // These show their answers themselves.
            PromptCommand::Put { key, value } => {
                return self.keys(KeyRequest::Write { key: key.into(), value: Some(value.into()) });
            }
            PromptCommand::Delete { key } => return self.keys(KeyRequest::Write { key: key.into(), value: None }),
            PromptCommand::Get { key } => return self.keys(KeyRequest::Get { key: key.into(), raw: false }),
            PromptCommand::Scan { words } => return self.keys(prompt::scan_request(&words)),
            PromptCommand::Split { keys } => return self.split(keys),
            PromptCommand::Transfer { region, store } => return self.transfer(region.into(), store.into()),
            PromptCommand::Scheduler { words } => return self.scheduler(&prompt::scheduler_command(&words)?),
            PromptCommand::Ctl { words } => return self.ctl(&words),
            PromptCommand::Watch => return self.watch(console),
            PromptCommand::Quit => return Ok(()),

            PromptCommand::Help => prompt::help(),
            PromptCommand::Stores => self.stores(),
            PromptCommand::Regions => tables::regions(&self.cluster.regions(), usize::MAX),
            PromptCommand::Kill { store } => {
                self.cluster.kill(store.into())?;
                format!("store {store} is dead; `restart {store}` brings it back")
            }
            PromptCommand::Restart { store } => {
                self.cluster.restart(store.into())?;
                format!("store {store} is back")
            }
            PromptCommand::Merge { region, into } => {
                self.cluster.operate(&NewOperator::Merge { region, into })?;
                format!("region {region} has ended, and region {into} has its keys")
            }
            PromptCommand::Move { region, from, to } => {
                self.cluster.operate(&NewOperator::MovePeer {
                    region,
                    from: StoreName::Id(from),
                    to: StoreName::Id(to),
                })?;
                format!("region {region} has moved from store {from} to store {to}")
            }
            PromptCommand::AddStore => {
                let store = self.cluster.add()?;
                format!("store {store} has joined; `watch` shows how the coordinator fills it")
            }
            PromptCommand::RemoveStore { store } => self.remove_store(store.into())?,
            PromptCommand::Partition { words } => self.partition(prompt::sides(&words)?)?,
            PromptCommand::Heal => {
                self.cluster.network.heal();
                "all stores reach each other".to_owned()
            }
        };
        Ok(writeln!(io::stdout(), "{answer}")?)
    }

    /// The prompt keeps its clients, which know their routes, and repeat a write that a killed leader has not answered.
    fn keys(&self, request: KeyRequest) -> Result<(), PlaygroundError> {
        let kind = self.cluster.kind()?;
        match self.env.wait(request.run(self.client(kind), kind, output()))? {
            // No failure: it would change the exit status of a playground that reads a pipe.
            Err(CtlError::Missing(_)) => Ok(writeln!(io::stdout(), "(there is no such key)")?),
            outcome => Ok(outcome?),
        }
    }

    fn split(&self, keys: Vec<String>) -> Result<(), PlaygroundError> {
        let kind = self.cluster.kind()?;
        let keys = keys.into_iter().map(Into::into).collect();
        Ok(self.env.wait(ctl::split(&self.cluster.ctl(), kind, output(), keys))??)
    }

    fn transfer(&mut self, region: RegionId, store: StoreId) -> Result<(), PlaygroundError> {
        self.cluster.member(store)?;
        // After `kill` or `partition` the coordinator may need an election first.
        let cluster = self.cluster.retry(async |cluster| cluster.region(region).await.map(|_| cluster))?;
        Ok(self.env.wait(ctl::transfer(&cluster, output(), region, store))??)
    }

    fn scheduler(&self, command: &SchedulerCommand) -> Result<(), PlaygroundError> {
        let cluster = self.cluster.ctl();
        let SchedulerCommand::Evict { store } = command else {
            return Ok(self.env.wait(ctl::scheduler::run(&cluster, output(), Some(command), TIMEOUT))??);
        };
        let store = self.env.wait(store.id(&cluster))??;
        // `ctl` would wait until the store may stop. Here `watch` shows the leaders leave.
        self.env.wait(cluster.evict(store.into()))??;
        Ok(writeln!(
            io::stdout(),
            "store {store} gives its leaders away; `scheduler unevict {store}` lets it lead again"
        )?)
    }

    fn ctl(&self, words: &[String]) -> Result<(), PlaygroundError> {
        let pd = self.cluster.coordinator_addresses().0.to_owned();
        let matches = with_groups(CtlLine::command(), "ctl").try_get_matches_from(words);
        match matches.and_then(|matches| CtlLine::from_arg_matches(&matches)) {
            // It would take the playground's signals, and end its process.
            Ok(line) if line.command.is_watch() => {
                let program = hints::program(&io::stdout());
                Err(CtlError::Usage(format!("run `{program} ctl --pd {pd} kv watch` in another terminal")).into())
            }
            Ok(line) => {
                Ok(self.env.wait(ctl::run_async(CtlArgs { yes: line.yes, ..CtlArgs::new(pd, line.command) }))??)
            }
            Err(help) if !help.use_stderr() => Ok(help.print()?),
            Err(error) => Err(CtlError::Usage(error.to_string().trim_start_matches("error:").trim().to_owned()).into()),
        }
    }

    /// The table of the stores, and the store that leads a hosted coordinator.
    fn stores(&self) -> String {
        let table = tables::stores(&self.cluster.stores());
        match self.cluster.coordinator_leader() {
            Some(node) => format!("{table}\nthe stores host the coordinator, and store {} leads it", node.store_id()),
            None => table,
        }
    }

    fn remove_store(&mut self, store: StoreId) -> Result<String, PlaygroundError> {
        let left = |regions| {
            // The output may be closed; the removal goes on.
            let _ = writeln!(io::stdout(), "store {store} still holds {}", counted(regions));
        };
        Ok(match self.cluster.remove(store, left)? {
            0 => format!("store {store} is empty and gone"),
            regions => format!("store {store} still holds {}; `remove-store {store}` waits again", counted(regions)),
        })
    }

    fn partition(&mut self, sides: Sides) -> Result<String, PlaygroundError> {
        for store in sides.0.iter().flatten() {
            self.cluster.member(*store)?;
        }
        self.env.wait(self.cluster.network.part(sides))?;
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
            match console.entered(&self.env, WATCH_LOOK) {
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

    /// Stops everything gracefully.
    ///
    /// # Errors
    /// When a store cannot be stopped gracefully. Nothing that was acknowledged is lost by that.
    pub fn end(self) -> Result<(), PlaygroundError> {
        // The output may be closed; the stop goes on.
        let _ = writeln!(io::stdout(), "stopping");
        if let Some(db) = self.txn.database() {
            self.env.runtime.block_on(db.close());
        }
        self.cluster.stop(|store, step| {
            if step == StopProgress::Stopped {
                let _ = writeln!(io::stdout(), "store {store} is stopped");
            }
        })
    }
}

/// How `ctl` shows its answers at the prompt.
fn output() -> Output {
    Output { at_prompt: true, keys: Notation::Literal, ..Output::default() }
}

/// A line about the clients that a cluster serves.
fn kind(kind: ClusterKind) -> &'static str {
    match kind {
        ClusterKind::Raw => "kind: raw (for transactions, start a new playground with --api txn)",
        ClusterKind::Open => {
            "kind: open (the first write decides for life; `ctl init --api txn` chooses transactions, which are recommended)"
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
