//! `raftyard server`: a store as a process of its own.

use std::collections::BTreeMap;

use clap::Args;
use server::config::Config;
use server::data_dir::role::NodeRole;
use server::process::{AfterFailure, OnDamage};
use server::{NodeError, Setback, StoreNode, Survivors};
use slog::{Logger, error, info};
use store::StopProgress;
use types::{ErrorCode, Remedy};

use super::api::Api;
use super::process::{NodeEnd, Observed, listen, run_node};
use super::process_args::{AddressFields, ProcessArgs, environment, set};
use super::{Failure, greeting, logging};

/// The code of a store that ended because it could not go on; its message carries the cause's own.
const STORE_FAILED: ErrorCode = ErrorCode("RY-CLI-003");

/// The flags of `raftyard server`.
#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    #[command(flatten)]
    process: ProcessArgs,
    /// The seeds, with commas between them: the same few servers on every machine. Or the addresses of a coordinator
    /// that runs by itself.
    #[arg(long = "join", visible_aliases = ["pd-endpoints", "pd"], value_name = "HOST:PORT,…", value_delimiter = ',')]
    pd_endpoints: Option<Vec<String>>,
    /// Be a whole cluster: make one with one replica in an empty data directory, and admit no other server. Add --api
    /// txn for transactions.
    #[arg(long, conflicts_with = "pd_endpoints")]
    single: bool,
    /// The store's labels, such as zone=a,rack=1. The coordinator uses them to keep replicas apart. They replace the
    /// labels of earlier starts; KEY= takes the last label away.
    #[arg(long, value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = label)]
    labels: Option<Vec<(String, String)>>,
    /// The kind of the cluster, for its whole life (storage.api); txn is recommended. A cluster of the other kind
    /// refuses the store.
    #[arg(long, value_enum, value_name = "KIND")]
    api: Option<Api>,
    /// Serve etcd's clients at this address (etcd.addr). It needs a transactional cluster, and makes a new cluster one.
    #[arg(long, value_name = "HOST:PORT")]
    etcd_addr: Option<String>,
    /// Where etcd's clients reach this server, when that is not --etcd-addr (etcd.advertise-addr).
    #[arg(long, value_name = "HOST:PORT")]
    advertise_etcd_addr: Option<String>,
}

fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("a label is written KEY=VALUE".to_owned()),
    }
}

impl ServerArgs {
    fn apply(&self, config: &mut Config) {
        let server = &mut config.server;
        self.process.place(AddressFields {
            addr: &mut server.addr,
            advertise_addr: &mut server.advertise_addr,
            status_addr: &mut server.status_addr,
            advertise_status_addr: &mut server.advertise_status_addr,
            data_dir: &mut server.data_dir,
        });
        set(&mut server.pd_endpoints, &self.pd_endpoints);
        server.single = self.single || (server.single && self.pd_endpoints.is_none());
        let labels = self.labels.as_ref().map(|labels| labels.iter().cloned().collect::<BTreeMap<_, _>>());
        set(&mut server.labels, &labels);
        set(&mut config.etcd.addr, &self.etcd_addr);
        set(&mut config.etcd.advertise_addr, &self.advertise_etcd_addr);
        set(&mut config.storage.api, &self.api.map(Into::into));
    }
}

/// Runs a store until it is asked to end.
///
/// # Errors
/// When it cannot start, or cannot go on.
pub fn run(args: &ServerArgs) -> Result<(), Failure> {
    let Some(loaded) = args.process.resolve(NodeRole::Store, environment(), |config| args.apply(config))? else {
        return Ok(());
    };
    let logging = logging::start(&loaded)?;
    let config = loaded.config;
    let logger = logging.logger();
    info!(logger, "raftyard server"; "version" => env!("CARGO_PKG_VERSION"), "data_dir" => %config.server.data_dir.display());
    if let Some(machine) = loaded.machine {
        let chosen: Vec<String> = loaded.chosen.iter().map(|(key, value)| format!("{key}={value}")).collect();
        info!(logger, "settings chosen for this machine";
            "cores" => machine.cores, "memory_bytes" => machine.memory_bytes, "settings" => chosen.join(" "));
    }
    server::process::memory::watch(config.server.memory_usage_limit).map_err(NodeError::Runtime)?;
    let observed = Observed {
        failures: StoreNode::failures,
        has_caught_up: StoreNode::has_caught_up,
        greeting: greeting::of_store,
        remedies,
        config: config.clone(),
    };
    let signals = listen(&logging)?;
    let mut on_damage = OnDamage::Rebuild;
    loop {
        let start = {
            let (config, logger, level) = (config.clone(), logger.clone(), logging.level().clone());
            move || {
                let on_wait = || greeting::print(&greeting::without_cluster(&config));
                StoreNode::start_repairing(&config, on_damage, &logger, &on_wait)
                    .inspect(|node| node.offer_log_level(&level))
            }
        };
        let (node, reason) = match run_node(&logging, &signals, start, &observed)? {
            None => return Ok(()),
            Some((node, NodeEnd::Signal(_))) => return Ok(node.stop(&mut |progress| log_progress(logger, progress))?),
            Some((node, NodeEnd::Failed(reason))) => (node, reason),
        };
        error!(logger, "the store cannot go on"; "reason" => &reason);
        let next = node.after_failure(&config);
        let remedies = node.setback().map(|setback| remedies(&setback, &config)).unwrap_or_default();
        let message = format!("the store cannot go on: {reason}");
        let failure = match next {
            AfterFailure::Exit => Failure::failed(message, STORE_FAILED),
            AfterFailure::ExitForGood => Failure::configuration(message, STORE_FAILED),
            AfterFailure::Start(next) => {
                node.kill_for_restart();
                on_damage = next;
                continue;
            }
        };
        node.kill();
        return Err(failure.with_remedies(remedies));
    }
}

fn remedies(setback: &Setback, config: &Config) -> Vec<Remedy> {
    let survivors = if config.server.single { Survivors::None } else { Survivors::Replicas };
    setback.remedies(&config.server.data_dir, survivors)
}

fn log_progress(logger: &Logger, progress: StopProgress) {
    match progress {
        StopProgress::Leaders(left) => info!(logger, "stopping: handing leaders over"; "left" => left),
        StopProgress::Draining => info!(logger, "stopping: executing what is committed"),
        StopProgress::Flushing => info!(logger, "stopping: making the state engine durable"),
        StopProgress::Stopped => info!(logger, "stopping: done"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::PathBuf;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        args: ServerArgs,
    }

    fn resolve(file: &str, environment: &[(&str, &str)], flags: &[&str]) -> Result<Config, Failure> {
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(path.path(), file).unwrap();
        let config_flag = ["server", "--config", path.path().to_str().unwrap()];
        let Flags { args } = Flags::try_parse_from(config_flag.iter().chain(flags)).unwrap();
        let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Ok(args.process.resolve(NodeRole::Store, environment, |config| args.apply(config))?.unwrap().config)
    }

    #[test]
    fn flags_override_the_environment_which_overrides_the_file() {
        let file =
            "[server]\naddr = 'file:1'\nstatus-addr = 'file:2'\nadvertise-addr = 'file:3'\n[log]\nlevel = 'debug'";
        let environment = [("RAFTYARD__SERVER__STATUS_ADDR", "env:2"), ("RAFTYARD__SERVER__ADVERTISE_ADDR", "env:3")];
        let config = resolve(file, &environment, &["--advertise-addr", "flag:3", "--log-level", "warn"]).unwrap();
        assert_eq!(config.server.addr, "file:1");
        assert_eq!(config.server.status_addr, "env:2");
        assert_eq!(config.server.advertise_addr, "flag:3");
        assert_eq!(config.log.level, "warn");
    }

    #[test]
    fn lists_are_taken_apart() {
        let flags = ["--pd-endpoints", "a:1,b:2", "--labels", "zone=z1,disk=ssd", "--data-dir", "/d"];
        let config = resolve("[server.labels]\nrack = 'r'", &[], &flags).unwrap();
        assert_eq!(config.server.pd_endpoints, ["a:1", "b:2"]);
        let labels: Vec<_> = config.server.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(labels, ["disk=ssd", "zone=z1"], "the flag replaces the file's labels");
        assert_eq!(config.server.data_dir, PathBuf::from("/d"));
        assert!(Flags::try_parse_from(["server", "--labels", "zone"]).is_err());
    }

    #[test]
    fn a_server_is_single_or_has_seeds() {
        let grown = resolve("[server]\nsingle = true", &[], &["--join", "a:1,b:2"]).unwrap().server;
        assert_eq!((grown.single, grown.pd_endpoints.len()), (false, 2));
        assert!(resolve("", &[], &["--single"]).unwrap().server.single);
        let failure = resolve("[server]\njoin = ['a:1']", &[], &["--single"]).unwrap_err();
        assert!(failure.to_string().contains("shall also join [\"a:1\"]"), "{failure}");
        assert!(Flags::try_parse_from(["server", "--single", "--join", "a:1"]).is_err());
    }

    #[test]
    fn the_flag_chooses_the_kind() {
        let api = |flags| resolve("[storage]\napi = 'raw'", &[], flags).unwrap().storage.api;
        assert_eq!((api(&[]), api(&["--api", "txn"])), (server::config::Api::Raw, server::config::Api::Txn));
    }

    #[test]
    fn a_bad_flag_is_a_configuration_error() {
        let failure = resolve("", &[], &["--addr", "http://a:1"]).unwrap_err();
        assert!(failure.to_string().contains("server.addr"), "{failure}");
        assert_eq!(failure.exit_code(), std::process::ExitCode::from(2));
    }
}
