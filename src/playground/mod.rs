//! `raftyard playground`: stores in this process that host their coordinator, a load, and a prompt.
//!
//! The thread that runs it stays outside of any tokio runtime, because starting and ending a node blocks; what a client
//! does runs on a small runtime of the playground's own.
//!
//! The prompt has commands of its own for what only a playground can do, such as `kill` and `partition`. For keys,
//! splits, transfers and schedulers it calls [`crate::ctl`]. Its tables come from the stores in this process, so they
//! need no coordinator.
//!
//! Reading order: [`run`], [`cluster`], [`entrance`], [`session`], [`prompt`], [`moves`], [`network`], [`load`],
//! [`traffic`], then the helpers.

mod cluster;
mod console;
mod data_dir;
mod editor;
mod entrance;
mod env;
mod error;
mod keys;
mod load;
mod moves;
mod network;
mod ports;
mod prompt;
mod proxy;
mod session;
mod status;
mod tables;
mod traffic;
mod watch;
pub mod words;

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use observe::{LogConfig, Logging};
use slog::{error, info};
use types::limits::MAX_VALUE_BYTES;
use types::seed::Seed;

use cluster::{ClusterPlan, LocalCluster};
use data_dir::DataDir;
use env::PlaygroundEnv;
pub use error::PlaygroundError;
use load::Load;
use session::Session;

use crate::commands::api::Api;
use crate::commands::signals::Signals;

/// Most stores: each has engines and threads of its own.
const MAX_STORES: usize = 32;

/// Threads that run clients.
const CLIENT_THREADS: usize = 2;

/// The flags of `raftyard playground`.
#[derive(Clone, Debug, Args)]
pub struct PlaygroundArgs {
    /// The kind of a fresh cluster; txn is recommended. Without the flag, a load, traffic or `put` asks on a terminal,
    /// and otherwise makes the cluster raw.
    #[arg(long, value_enum, value_name = "KIND")]
    api: Option<Api>,
    /// Serve etcd's clients: the first store at this address, and the other stores at the next ports. Makes a fresh
    /// cluster transactional.
    #[arg(long, value_name = "HOST:PORT")]
    etcd_addr: Option<String>,
    /// Also listen where the manual's examples connect: at 127.0.0.1:20160, and with --api txn for etcd's clients at
    /// 127.0.0.1:2479. A port that is in use is replaced by a free one.
    #[arg(long, conflicts_with = "etcd_addr")]
    example_ports: bool,
    /// Stores.
    #[arg(long, default_value = "3", value_parser = clap::value_parser!(u16).range(1..=MAX_STORES as i64))]
    stores: u16,
    /// Regions that a fresh cluster begins with.
    #[arg(long, default_value = "16",
        value_parser = clap::value_parser!(u32).range(1..=metadata::MAX_INITIAL_REGIONS as i64))]
    regions: u32,
    /// Where the data stays; without it, in a directory that is removed at the end.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Write so many keys through the public protocol and read every one of them back.
    #[arg(long, value_name = "KEYS", default_value = "0")]
    load: u64,
    /// Bytes of each value of the load.
    #[arg(long, value_name = "BYTES", default_value = "128",
        value_parser = clap::value_parser!(u32).range(1..=MAX_VALUE_BYTES as i64))]
    value_size: u32,
    /// Read and write so many times in a second, beside the prompt and until the end.
    #[arg(long, value_name = "REQUESTS", default_value = "0", conflicts_with = "exit",
        value_parser = clap::value_parser!(u32).range(..=traffic::MAX_RATE as i64))]
    traffic: u32,
    /// End after the load, with status 0 if every key was read back.
    #[arg(long)]
    exit: bool,
}

/// Runs a playground to its end.
///
/// # Errors
/// When it cannot start or stop, or the load failed. That the process was asked to end is one only when it was to end
/// by itself.
pub fn run(args: &PlaygroundArgs) -> Result<(), PlaygroundError> {
    let data_dir = DataDir::open(args.data_dir.as_deref())?;
    let log_file = data_dir.path().join("playground.log");
    let logging = Logging::start(&LogConfig { file: Some(log_file.clone()), ..LogConfig::default() })?;
    let logger = logging.logger().clone();
    let signals = Signals::listen(&logger, None).map_err(PlaygroundError::Threads)?;
    info!(logger, "raftyard playground"; "version" => env!("CARGO_PKG_VERSION"), "args" => ?args);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(CLIENT_THREADS).thread_name("playground").enable_all().build();
    let runtime = runtime.map_err(PlaygroundError::Threads)?;
    let env = PlaygroundEnv {
        runtime: runtime.handle().clone(),
        signals,
        logger: logger.clone(),
        log_level: logging.level().clone(),
    };

    writeln!(io::stdout(), "data in {}, log in {}", data_dir.path().display(), log_file.display())?;
    let result = play(args, &data_dir, env);
    if let Err(error) = &result {
        error!(logger, "the playground ends by an error"; "reason" => %error, "code" => %error.code());
    }
    match result {
        Err(PlaygroundError::Interrupted(_)) if !args.exit => Ok(()),
        result => result,
    }
}

fn play(args: &PlaygroundArgs, data_dir: &DataDir, env: PlaygroundEnv) -> Result<(), PlaygroundError> {
    // Only on request: an etcd port writes keys of its own, and a restore refuses to run beside it.
    let example_etcd = (args.example_ports && args.api == Some(Api::Txn)).then(|| ports::ETCD.to_owned());
    let plan = ClusterPlan {
        api: args.api.or(args.etcd_addr.as_ref().map(|_| Api::Txn)).map(Into::into).unwrap_or_default(),
        etcd_addr: args.etcd_addr.clone().or(example_etcd),
        has_example_ports: args.example_ports,
        stores: args.stores.into(),
        regions: args.regions as usize,
        data_dir: data_dir.path().to_owned(),
    };
    let cluster = LocalCluster::start(&plan, env.clone())?;
    let mut session = Session::begin(cluster, env)?;
    let played = load_and_run(args, &mut session);
    let ended = session.end();
    played.and(ended)
}

fn load_and_run(args: &PlaygroundArgs, session: &mut Session) -> Result<(), PlaygroundError> {
    let run = Seed(runtime::entropy_seed());
    let load = Load { keys: args.load, value_bytes: args.value_size as usize, run };
    if !args.exit && (args.load > 0 || args.traffic > 0) {
        session.ask_for_kind()?;
    }
    let loaded = if args.load > 0 { session.load(load) } else { Ok(()) };
    session.show()?;
    match loaded {
        Err(error) if args.exit || matches!(error, PlaygroundError::Interrupted(_)) => Err(error),
        Ok(()) if args.exit => Ok(()),
        loaded => {
            if let Err(error) = &loaded {
                writeln!(io::stdout(), "the load failed: {error} ({})", error.code())?;
            }
            let _traffic = (args.traffic > 0).then(|| session.traffic(args.traffic)).transpose()?;
            session.run().and(loaded)
        }
    }
}
