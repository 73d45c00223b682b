//! The arguments of `raftyard bench`.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use client::bench::{KEYS, Load};

use super::regions::MAX_REGIONS;
use crate::ctl::args::{DEFAULT_PD, SecurityArgs};

const MAX_PREFIX_BYTES: usize = 256;

const NOTES: &str = "Examples:
  raftyard bench
  raftyard bench put get --clients 256 --seconds 30 --json
  raftyard bench put --regions 12
  raftyard bench --etcd http://127.0.0.1:2479

A run writes its keys below a new random prefix, and deletes them at the end, also after Ctrl-C. It slows the cluster's \
other clients down. Rates and latencies count only requests that succeed.

Exit status: 0 success, 1 a login or requests failed, or keys remain, 2 invalid arguments, 3 the cluster cannot be reached, \
4 a server of --pd refuses the connection, 130 interrupted.";

/// The flags of `raftyard bench`.
#[derive(Debug, Args)]
#[command(after_help = NOTES)]
pub struct BenchArgs {
    /// The loads to run, one after the other. All of them by default.
    #[arg(value_name = "LOAD", value_parser = load())]
    pub loads: Vec<Load>,
    /// Addresses of the cluster's servers, or of its separate coordinator.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', env = "RAFTYARD_PD", default_values = DEFAULT_PD)]
    pub pd: Vec<String>,
    /// Use etcd's protocol at these addresses: etcd ports of Raftyard, or members of an etcd. Then --pd only serves to
    /// count and make regions.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub etcd: Vec<String>,
    /// With --etcd: log in as this user. The password comes from standard input. TLS needs only --ca-path then.
    #[arg(long, value_name = "NAME", requires = "etcd")]
    pub user: Option<String>,
    /// Parallel clients. Each waits for its answer before it sends the next request.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = value_parser!(u64).range(1..=1024))]
    pub clients: u64,
    /// The duration of each load.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// The number of keys. All are written before the first load.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u64).range(KEYS))]
    pub keys: u64,
    /// Give the keys so many regions of their own, spread over the stores, and merge those away at the end. Needs root.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=MAX_REGIONS))]
    pub regions: Option<u64>,
    /// The size of each value. Values are random bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 128, value_parser = value_parser!(u32).range(1..=65_536))]
    pub value_size: u32,
    /// A prefix that you may read and write. The run adds its random id, and touches no existing key.
    #[arg(long, default_value = "raftyard-bench/", value_parser = prefix)]
    pub prefix: String,
    /// The timeout of each request.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = value_parser!(u64).range(1..=3600))]
    pub timeout: u64,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
    /// Only delete the keys that the run with this id has left. Give the --prefix, --keys and --regions of that run.
    #[arg(long, value_name = "ID", value_parser = run_id)]
    pub clean: Option<u64>,
    #[command(flatten)]
    pub security: SecurityArgs,
}

fn load() -> impl TypedValueParser<Value = Load> {
    let names = Load::ALL.map(|load| PossibleValue::new(load.name).help(load.about));
    PossibleValuesParser::new(names)
        .try_map(|name: String| Load::ALL.into_iter().find(|load| load.name == name).ok_or("no such load"))
}

fn prefix(text: &str) -> Result<String, String> {
    if text.len() > MAX_PREFIX_BYTES || text.contains(char::is_control) {
        return Err(format!("give at most {MAX_PREFIX_BYTES} bytes, without control characters"));
    }
    Ok(text.to_owned())
}

fn run_id(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16).ok_or("give the 16 hex digits of the run's id")
}
