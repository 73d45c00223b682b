//! `raftyard coordinator`: a coordinator as a process of its own.

use clap::Args;
use observe::Registry;
use server::cluster::RecoverFrom;
use server::config::Config;
use server::data_dir::role::NodeRole;
use server::{CoordinatorNode, Survivors};
use slog::{error, info};
use types::ErrorCode;

use super::api::Api;
use super::process::{NodeEnd, Observed, listen, run_node};
use super::process_args::{AddressFields, ProcessArgs, environment, set};
use super::{Failure, greeting, logging};

/// The code of a coordinator that ended because it could not go on; its message carries the cause's own.
const COORDINATOR_FAILED: ErrorCode = ErrorCode("RY-CLI-004");

/// The flags of `raftyard coordinator`.
#[derive(Clone, Debug, Args)]
pub struct CoordinatorArgs {
    #[command(flatten)]
    process: ProcessArgs,
    /// The kind of a fresh cluster, for its whole life. Without the flag the first client decides; --split-keys alone
    /// means raw.
    #[arg(long, value_enum, value_name = "KIND")]
    api: Option<Api>,
    /// Replicas of each region of a fresh cluster.
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Stores that must have joined before a fresh cluster's regions are laid out; 0 for as many as replicas.
    #[arg(long, value_name = "N")]
    initial_stores: Option<u32>,
    /// Regions that a fresh cluster begins with, cut evenly over the first two bytes of the keys.
    #[arg(long, value_name = "N", conflicts_with = "split_keys")]
    initial_regions: Option<u32>,
    /// Where a fresh cluster's regions are cut instead: ascending keys, with commas between them.
    #[arg(long, value_name = "KEY,…", value_delimiter = ',')]
    split_keys: Option<Vec<String>>,
    /// The disk of the cluster's coordinator is lost: make a new one, in an empty data directory, out of what the
    /// stores know. Name at least one store by its address or status address; the stores that it knows are found
    /// automatically. For one start: leave the flag out afterwards.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    recover_from: Option<Vec<String>>,
    /// Recover even when most replicas of a region are on stores that do not answer.
    #[arg(long, requires = "recover_from")]
    recover_incomplete: bool,
}

impl CoordinatorArgs {
    fn apply(&self, config: &mut Config) {
        let coordinator = &mut config.coordinator;
        self.process.place(AddressFields {
            addr: &mut coordinator.addr,
            advertise_addr: &mut coordinator.advertise_addr,
            status_addr: &mut coordinator.status_addr,
            advertise_status_addr: &mut coordinator.advertise_status_addr,
            data_dir: &mut coordinator.data_dir,
        });
        set(&mut coordinator.api, &self.api.map(Into::into));
        set(&mut coordinator.replicas, &self.replicas);
        set(&mut coordinator.initial_stores, &self.initial_stores);
        if self.initial_regions.is_some() {
            // The file's split keys would win over the flag's number.
            coordinator.split_keys.clear();
        }
        set(&mut coordinator.initial_regions, &self.initial_regions);
        set(&mut coordinator.split_keys, &self.split_keys);
    }
}

/// Runs a coordinator until it is asked to end.
///
/// # Errors
/// When it cannot start, or cannot go on.
pub fn run(args: &CoordinatorArgs) -> Result<(), Failure> {
    let Some(loaded) = args.process.resolve(NodeRole::Coordinator, environment(), |config| args.apply(config))? else {
        return Ok(());
    };
    let logging = logging::start(&loaded)?;
    let config = loaded.config;
    let logger = logging.logger();
    info!(logger, "raftyard coordinator";
        "version" => env!("CARGO_PKG_VERSION"), "data_dir" => %config.coordinator.data_dir.display());
    let recover_from = args.recover_from.clone();
    let recover_from = recover_from.map(|addresses| RecoverFrom { addresses, incomplete: args.recover_incomplete });
    let observed = Observed {
        failures: CoordinatorNode::failures,
        has_caught_up: |_| true,
        greeting: greeting::of_coordinator,
        remedies: |setback, config| setback.remedies(&config.coordinator.data_dir, Survivors::Stores),
        config: config.clone(),
    };
    let start = {
        let logger = logger.clone();
        let level = logging.level().clone();
        move || {
            let started = match recover_from {
                None => CoordinatorNode::start(&config, &Registry::new(), &logger),
                Some(from) => CoordinatorNode::recover(&config, &from, &Registry::new(), &logger),
            };
            started.inspect(|node| node.offer_log_level(&level))
        }
    };
    match run_node(&logging, &listen(&logging)?, start, &observed)? {
        None => Ok(()),
        Some((node, NodeEnd::Signal(_))) => Ok(node.stop()?),
        Some((node, NodeEnd::Failed(reason))) => {
            error!(logger, "the coordinator cannot go on"; "reason" => &reason);
            node.kill();
            Err(Failure::failed(format!("the coordinator cannot go on: {reason}"), COORDINATOR_FAILED))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        args: CoordinatorArgs,
    }

    #[test]
    fn flags_go_to_the_coordinators_section() {
        let flags =
            ["c", "--addr", "a:1", "--replicas", "1", "--initial-stores", "2", "--split-keys", "g,p", "--api", "txn"];
        let Flags { args } = Flags::try_parse_from(flags).unwrap();
        let config =
            args.process.resolve(NodeRole::Coordinator, [], |config| args.apply(config)).unwrap().unwrap().config;
        let coordinator = &config.coordinator;
        assert_eq!((coordinator.addr.as_str(), coordinator.replicas, coordinator.initial_stores), ("a:1", 1, 2));
        assert_eq!(coordinator.split_keys, ["g", "p"]);
        assert_eq!(coordinator.api, server::config::Api::Txn);
        assert_eq!(config.server.addr, Config::default().server.addr, "the store's address is left alone");
    }

    #[test]
    fn a_recovery_names_its_stores() {
        let Flags { args } = Flags::try_parse_from(["c", "--recover-from", "a:1,b:2", "--recover-incomplete"]).unwrap();
        assert_eq!(
            (args.recover_from.unwrap(), args.recover_incomplete),
            (vec!["a:1".to_owned(), "b:2".to_owned()], true)
        );
        assert!(Flags::try_parse_from(["c", "--recover-incomplete"]).is_err());
    }

    #[test]
    fn a_number_of_regions_replaces_split_keys() {
        let Flags { args } = Flags::try_parse_from(["c", "--initial-regions", "4"]).unwrap();
        let environment = [("RAFTYARD__COORDINATOR__SPLIT_KEYS".to_owned(), "['m']".to_owned())];
        let config = args
            .process
            .resolve(NodeRole::Coordinator, environment, |config| args.apply(config))
            .unwrap()
            .unwrap()
            .config;
        assert_eq!((config.coordinator.initial_regions, config.coordinator.split_keys.len()), (4, 0));
        assert!(Flags::try_parse_from(["c", "--initial-regions", "4", "--split-keys", "g"]).is_err());
    }
}
