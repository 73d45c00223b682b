//! The arguments of `raftyard ctl`. This file has the options of every command, and `commands` the list of the
//! commands.

mod commands;
mod groups;
mod operators;
mod placement;
mod regions;
mod stores;

use std::time::Duration;

use clap::Args;
use net::{CertificateFiles, Security};

pub use self::commands::{
    CoordinatorCommand, CtlCommand, EtcdCommand, EtcdRestoreArgs, HoldCommand, LocksArgs, UpgradeCommand,
};
pub use self::groups::with_groups;
pub use self::operators::{NewOperator, OperatorCommand, SplitBy};
pub use self::placement::{ConfigCommand, RuleCommand, SchedulerCommand};
pub use self::regions::{Measure, RegionArgs, RegionBy};
pub use self::stores::{StoreArgs, StoreCommand};
use super::error::CtlError;
use crate::commands::process_args::environment;
use crate::commands::tls::{Holder, TlsArgs};

/// The default addresses of a playground or a single coordinator, and of a server.
pub const DEFAULT_PD: [&str; 2] = ["127.0.0.1:2379", "127.0.0.1:20160"];

/// The timeout of each request, unless a flag gives another one.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// What the help calls the options that all commands have.
const EVERYWHERE: &str = "Options of every command";

/// The flags and commands of `raftyard ctl`.
#[derive(Clone, Debug, Args)]
#[command(after_help = NOTES)]
pub struct CtlArgs {
    /// Addresses of the cluster's servers, or of its separate coordinator, with commas between them. If they belong to
    /// several clusters, that of most addresses is used.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "HOST:PORT,…", value_delimiter = ',',
        env = "RAFTYARD_PD", default_values = DEFAULT_PD)]
    pub pd: Vec<String>,
    /// Print JSON. Keys and values in it are hex; `kv` gives both text and hex.
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub json: bool,
    /// Take and print keys and values as hex, two digits for each byte.
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub hex: bool,
    /// The keys are those of the etcd port, as its clients write them. For `kv`, `du`, `region`, `split`, `export`,
    /// `import`, `backup`, `restore`, `top`, `compact`, `quota`, `role grant` and `role revoke`.
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub etcd: bool,
    /// The space of leases for `kv put --ttl` and `kv ttl`; "default" without the flag.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "SPACE")]
    pub lease_space: Option<String>,
    /// Do not ask before a command that lowers the number of replicas or cannot be undone. Only a terminal gets such
    /// questions.
    #[arg(long, short, global = true, help_heading = EVERYWHERE)]
    pub yes: bool,
    /// The timeout of each request. `compact` waits until the compaction ends; `health` and `top` wait two seconds for
    /// each answer. Without this flag, a command ends after three seconds when no server runs or a quorum is lost.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "SECONDS", default_value_t = TIMEOUT.as_secs(),
        value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
    /// Whether the command line has `--timeout`.
    #[arg(skip)]
    pub has_timeout: bool,
    #[command(flatten)]
    pub security: SecurityArgs,
    #[command(subcommand)]
    pub command: CtlCommand,
}

impl CtlArgs {
    /// A command for the coordinator at this address, without any option. The environment does not count.
    pub fn new(pd: String, command: CtlCommand) -> Self {
        Self {
            pd: vec![pd],
            json: false,
            hex: false,
            etcd: false,
            lease_space: None,
            yes: false,
            timeout: TIMEOUT.as_secs(),
            has_timeout: false,
            security: SecurityArgs::default(),
            command,
        }
    }

    /// The timeout of each request.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }
}

/// Certificates for clusters whose connections are encrypted.
#[derive(Clone, Debug, Default, Args)]
pub struct SecurityArgs {
    #[command(flatten)]
    pub(crate) flags: TlsArgs,
    /// True for a parsed command line, and false by default.
    #[arg(skip = true)]
    reads_variables: bool,
}

impl SecurityArgs {
    /// The environment does not count.
    pub(crate) fn of_flags(flags: TlsArgs) -> Self {
        Self { flags, reads_variables: false }
    }

    /// What the files say; without any, connections are not encrypted.
    ///
    /// # Errors
    /// When one of them is missing or cannot be used.
    pub fn open(&self) -> Result<Security, CtlError> {
        let variables: Vec<_> = environment().filter(|_| self.reads_variables).collect();
        match self.flags.paths(&TlsArgs::of_variables(&variables), Holder::Client) {
            [None, None, None] => Ok(Security::plain()),
            [Some(ca), Some(cert), Some(key)] => {
                let files = CertificateFiles { ca, cert, key, allowed_names: Vec::new() };
                Ok(Security::open(files, observe::discard_logger())?)
            }
            _ => Err(CtlError::Usage("give --ca-path, --cert-path and --key-path, or none of them".to_owned())),
        }
    }
}

const NOTES: &str = r#"Keys and values: `kv` takes them literally. In the arguments and tables of all other commands they are escaped text: \xHH is a byte in hex, \ooo a byte in octal, and \n, \r, \t, \", \' and \\ are as in C.

Exit status: 0 success, 1 invalid answer or damaged file, 2 invalid arguments, 3 the cluster cannot be reached (a write may still take effect), 4 refused, 5 no such key, 6 the cluster has problems.

Each error ends with a code. `raftyard explain CODE` prints its cause and remedy."#;
