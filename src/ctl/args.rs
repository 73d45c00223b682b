//! The words of `raftyard ctl`.

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use net::{CertificateFiles, Security};
use overview::Ailment;

use super::data::DataCommand;
use super::error::CtlError;

/// Regions that a list shows unless it is told otherwise.
const LIST_LIMIT: usize = 256;

/// Regions that `region top` shows unless it is told otherwise.
const TOP_LIMIT: usize = 10;

/// What the help calls the options that all commands have.
const EVERYWHERE: &str = "Options of every command";

/// The flags and commands of `raftyard ctl`.
#[derive(Clone, Debug, Args)]
#[command(after_help = NOTES)]
pub struct CtlArgs {
    /// The placement driver's addresses, with commas between them; the first that answers is asked.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "HOST:PORT,…", value_delimiter = ',',
        env = "RAFTYARD_PD", default_value = "127.0.0.1:2379")]
    pub pd: Vec<String>,
    /// Print JSON instead of tables. Keys and values in it are hex.
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub json: bool,
    /// Keys and values are written as hex, in and out, instead of as escaped text.
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub hex: bool,
    /// Do not ask before an order that lowers the number of copies. Without a terminal, there is no question anyway.
    #[arg(long, short, global = true, help_heading = EVERYWHERE)]
    pub yes: bool,
    /// How long an answer is waited for. Compactions are waited for to their end; `health` and `top` wait two seconds for each answer.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "SECONDS", default_value = "30",
        value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
    #[command(flatten)]
    pub security: SecurityArgs,
    #[command(subcommand)]
    pub command: CtlCommand,
}

/// Certificates for clusters whose connections are encrypted.
#[derive(Clone, Debug, Default, Args)]
pub struct SecurityArgs {
    /// The authorities whose certificates are taken: a PEM file.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "FILE", env = "RAFTYARD_CA_PATH")]
    ca_path: Option<PathBuf>,
    /// The certificate to show: a PEM file.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "FILE", env = "RAFTYARD_CERT_PATH")]
    cert_path: Option<PathBuf>,
    /// Its private key: a PEM file.
    #[arg(long, global = true, help_heading = EVERYWHERE, value_name = "FILE", env = "RAFTYARD_KEY_PATH")]
    key_path: Option<PathBuf>,
}

impl SecurityArgs {
    /// What the files say; without any, connections are not encrypted.
    ///
    /// # Errors
    /// When one of them is missing or cannot be used.
    pub fn open(&self) -> Result<Security, CtlError> {
        match (&self.ca_path, &self.cert_path, &self.key_path) {
            (None, None, None) => Ok(Security::plain()),
            (Some(ca), Some(cert), Some(key)) => {
                let (ca, cert, key) = (ca.clone(), cert.clone(), key.clone());
                let files = CertificateFiles { ca, cert, key, allowed_names: Vec::new() };
                Security::open(files, observe::discard_logger()).map_err(|error| CtlError::Usage(error.to_string()))
            }
            _ => Err(CtlError::Usage("give --ca-path, --cert-path and --key-path, or none of them".to_owned())),
        }
    }
}

const NOTES: &str = "\
Keys and values: printable ASCII stands for itself; \\xHH is a byte in hex, \\ooo one in octal; \\n, \\r, \\t, \\\", \\' and \\\\ are \
what they are in C. With --hex they are two digits a byte.

Status at the end: 0 done, 1 an answer made no sense, 2 wrong words, 3 the placement driver or a store cannot be reached, 4 refused, 5 no such key, \
6 `health` found problems.";

/// What may be asked.
#[derive(Clone, Debug, Subcommand)]
pub enum CtlCommand {
    #[command(flatten)]
    Data(DataCommand),
    /// Show what is wrong with the cluster now, the gravest first.
    Health,
    /// Show problems, stores and the busiest regions, again and again on a terminal. `q` ends it.
    Top,
    /// Show stores; let one leave, or stay after all.
    Store(StoreArgs),
    /// Show regions.
    Region(RegionArgs),
    /// Show, ask for and cancel what the placement driver does with regions.
    Operator(OperatorArgs),
    /// Cut regions at keys, at once.
    Split {
        /// The keys; each begins a region then.
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
    /// Have a region led by its peer on a store, at once.
    Transfer {
        /// The region's id.
        region: u64,
        /// The store's id.
        store: u64,
    },
    /// Compact the data of stores, and wait for the end.
    Compact {
        /// The stores' ids; all that there are when none is given.
        #[arg(value_name = "STORE")]
        stores: Vec<u64>,
        /// The first key of what is compacted.
        #[arg(long, value_name = "KEY")]
        from: Option<String>,
        /// The key behind the last.
        #[arg(long, value_name = "KEY")]
        to: Option<String>,
    },
    /// Show the snapshots that are on their way.
    Snapshots {
        /// The stores' ids; all that there are when none is given.
        #[arg(value_name = "STORE")]
        stores: Vec<u64>,
    },
    /// Have the replicas of regions compared; without regions, show the replicas that were found to differ.
    ConsistencyCheck {
        /// The regions' ids.
        #[arg(value_name = "REGION")]
        regions: Vec<u64>,
    },
    /// Show or set how regions are placed.
    Config(ConfigArgs),
}

impl CtlCommand {
    /// Whether the cluster is to change. Keys are not counted in: their answers name the cluster by themselves.
    pub fn is_order(&self) -> bool {
        match self {
            Self::Store(args) => args.order.is_some(),
            Self::Region(args) => matches!(args.by, Some(RegionBy::Thaw { .. })),
            Self::Operator(args) => matches!(args.order, Some(OperatorOrder::Add(_) | OperatorOrder::Cancel { .. })),
            Self::Config(args) => matches!(args.order, Some(ConfigOrder::Set { .. })),
            Self::ConsistencyCheck { regions } => !regions.is_empty(),
            Self::Split { .. } | Self::Transfer { .. } | Self::Compact { .. } => true,
            _ => false,
        }
    }
}

/// `raftyard ctl store`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct StoreArgs {
    /// The store's id; all stores when none is given.
    #[arg(value_name = "STORE")]
    pub store: Option<u64>,
    #[command(subcommand)]
    pub order: Option<StoreOrder>,
}

/// What may be done with a store.
#[derive(Clone, Debug, Subcommand)]
pub enum StoreOrder {
    /// Have it emptied; once it is empty it is a tombstone and may be ended.
    Remove {
        /// The store's id.
        store: u64,
        /// The store's disk is lost for good: give the store up at once, so that a new store can start at its address. Cannot be
        /// undone. Refused for a store that still reports, and while a region has no quorum without the store.
        #[arg(long)]
        lost: bool,
    },
    /// Let a store that is being emptied stay.
    Keep {
        /// The store's id.
        store: u64,
    },
}

/// `raftyard ctl region`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct RegionArgs {
    /// The region's id; a list by key when none is given.
    #[arg(value_name = "REGION")]
    pub region: Option<u64>,
    /// Begin the list with the region that holds this key.
    #[arg(long, value_name = "KEY", conflicts_with = "region")]
    pub from: Option<String>,
    /// List only the regions that are unwell in this way.
    #[arg(long, value_name = "AILMENT", value_parser = ailment(), conflicts_with = "region")]
    pub only: Option<Ailment>,
    /// Most regions of the list.
    #[arg(long, value_name = "N", default_value_t = LIST_LIMIT, value_parser = one_or_more, conflicts_with = "region")]
    pub limit: usize,
    #[command(subcommand)]
    pub by: Option<RegionBy>,
}

/// Other ways to choose regions.
#[derive(Clone, Debug, Subcommand)]
pub enum RegionBy {
    /// The region that holds a key.
    Key {
        /// The key.
        key: String,
    },
    /// Let a region serve again that waits for ever to merge into its neighbour. Refused where another region has its keys.
    Thaw {
        /// The region's id.
        region: u64,
    },
    /// The largest regions.
    Top {
        /// How many.
        #[arg(value_name = "N", default_value_t = TOP_LIMIT, value_parser = one_or_more)]
        limit: usize,
        /// What is counted.
        #[arg(long, value_enum, default_value_t = Measure::Size)]
        by: Measure,
    },
}

fn ailment() -> impl TypedValueParser<Value = Ailment> {
    let named = |name: String| Ailment::ALL.into_iter().find(|ailment| ailment.name() == name).ok_or("no such ailment");
    PossibleValuesParser::new(Ailment::ALL.map(Ailment::name)).try_map(named)
}

fn one_or_more(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|number| *number > 0).ok_or("give a number from 1 on")
}

/// What makes a region large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Measure {
    /// About how many bytes its keys and values take.
    Size,
    /// About how many keys it has.
    Keys,
    /// Bytes written since the heartbeat before.
    Written,
    /// Bytes read since the heartbeat before.
    Read,
}

/// `raftyard ctl operator`.
#[derive(Clone, Debug, Args)]
pub struct OperatorArgs {
    #[command(subcommand)]
    pub order: Option<OperatorOrder>,
}

/// What may be done with operators; without any of these, those under way are shown.
#[derive(Clone, Debug, Subcommand)]
pub enum OperatorOrder {
    /// Show those that are under way.
    List,
    /// Show a region's operator, or the one that ended last.
    Show {
        /// The region's id.
        region: u64,
    },
    /// Show those that have ended.
    History,
    /// Ask for one.
    #[command(subcommand)]
    Add(NewOperator),
    /// End a region's operator. What it has done so far stays.
    Cancel {
        /// The region's id.
        region: u64,
    },
}

/// An operator that may be asked for.
#[derive(Clone, Debug, Subcommand)]
pub enum NewOperator {
    /// Have a region led by its peer on a store.
    TransferLeader {
        /// The region's id.
        region: u64,
        /// The store's id.
        store: u64,
    },
    /// Give a region a peer on a store.
    AddPeer {
        /// The region's id.
        region: u64,
        /// The store's id.
        store: u64,
    },
    /// Take a region's peer on a store away.
    RemovePeer {
        /// The region's id.
        region: u64,
        /// The store's id.
        store: u64,
    },
    /// Replace a region's peer on a store by one on another.
    MovePeer {
        /// The region's id.
        region: u64,
        /// The store that gives it away.
        from: u64,
        /// The store that gets it.
        to: u64,
    },
    /// Merge a region into its neighbour. Its peers move to the neighbour's stores first.
    Merge {
        /// The id of the region that ends.
        region: u64,
        /// The id of the neighbour that gets its keys.
        into: u64,
    },
    /// Cut a region: at keys, or in the middle.
    Split {
        /// The region's id.
        region: u64,
        /// A key to cut at.
        #[arg(long = "key", value_name = "KEY")]
        keys: Vec<String>,
        /// How the middle is found.
        #[arg(long, value_enum, conflicts_with = "keys")]
        policy: Option<SplitBy>,
    },
}

/// How the middle of a region is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SplitBy {
    /// By what its files tell.
    Approximate,
    /// By reading it.
    Scan,
}

/// `raftyard ctl config`.
#[derive(Clone, Debug, Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    pub order: Option<ConfigOrder>,
}

/// What may be done with settings.
#[derive(Clone, Debug, Subcommand)]
pub enum ConfigOrder {
    /// Show all, or one.
    #[command(alias = "get")]
    Show {
        /// Its name, such as schedule.store-limit.
        name: Option<String>,
    },
    /// Set one, for the whole cluster and at once.
    Set {
        /// Its name, such as schedule.store-limit.
        name: String,
        /// Its value.
        value: String,
    },
}
