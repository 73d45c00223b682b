//! The list of the commands, and the arguments of the small ones.

use std::time::Duration;

use clap::{Args, Subcommand};
use overview::activity::MAX_ROWS;

use super::operators::{NewOperator, OperatorCommand};
use super::placement::{ConfigCommand, RuleCommand, SchedulerCommand};
use super::regions::{RegionArgs, RegionBy};
use super::stores::StoreArgs;
use crate::commands::api::Api;
use crate::ctl::activity::Grouping;
use crate::ctl::auth::RightsCommand;
use crate::ctl::backup::{BackupCommand, BulkCommand};
use crate::ctl::data::{EscapedCommand, KV_NOTES, KvCommand};
use crate::ctl::range::RangeArgs;
use crate::ctl::recover::RecoverArgs;
use crate::ctl::standby::StandbyArgs;
use crate::ctl::store_name::StoreName;
use crate::ctl::watch::WatchArgs;

/// Most locks that one list shows.
const MAX_LOCKS: i64 = 10_000;

/// The commands.
#[derive(Clone, Debug, Subcommand)]
pub enum CtlCommand {
    /// Read, write and watch keys. Keys and values are taken literally.
    #[command(subcommand, after_help = KV_NOTES)]
    Kv(KvCommand),
    /// Create a new cluster, and wait until it serves. Run it once, at a server of --join, when all those servers run.
    Init {
        /// Replicas of each region; without the flag, the server's setting coordinator.replicas, which is 3 by default.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: Option<u32>,
        /// The kind of the cluster, for its whole life; txn is recommended. A running cluster without a kind takes it
        /// too. Without the flag, the settings of the seeds decide, or a question on a terminal, or else the first
        /// client.
        #[arg(long, value_enum, value_name = "KIND")]
        api: Option<Api>,
    },
    /// Show the coordinator's voters and leader, transfer its leadership, or move it into the stores.
    Coordinator {
        #[command(subcommand)]
        command: Option<CoordinatorCommand>,
    },
    /// Show the cluster's problems, its kind and its stores. Ends with status 6 when there are problems.
    Status,
    /// Show the cluster's problems, the most severe first. Ends with status 6 when there are problems.
    Health,
    /// Show problems, stores and the busiest regions, and refresh them on a terminal. `q` quits.
    Top {
        /// Show the load of the last 10 seconds instead, once: requests, bytes, time and conflicts.
        #[arg(long, value_enum)]
        by: Option<Grouping>,
        /// Only the keys that begin with this. --by prefix then shows the next level.
        #[arg(long, value_name = "KEY", requires = "by")]
        prefix: Option<std::ffi::OsString>,
        /// The most rows of --by.
        #[arg(long, value_name = "N", default_value_t = 20, requires = "by")]
        #[arg(value_parser = clap::value_parser!(u16).range(1..=MAX_ROWS as i64))]
        limit: u16,
    },
    /// Show the newest slow requests, and where their time went.
    Slow {
        /// The most requests. Each store keeps its last 256.
        #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
        limit: u16,
    },
    /// Show the locks of long transactions, and the transactions that wait for them. Changes nothing.
    Locks(LocksArgs),
    /// Show the holds that keep old versions for watchers and log backups, or remove one.
    Hold {
        #[command(subcommand)]
        command: Option<HoldCommand>,
    },
    /// Restore a snapshot of etcd, revoke a user's leases of the etcd port, or reset its keys.
    Etcd {
        #[command(subcommand)]
        command: EtcdCommand,
    },
    /// Keep a standby cluster at another site, or let it take over.
    Standby(StandbyArgs),
    /// Show how far an upgrade has come, or finish it.
    Upgrade {
        #[command(subcommand)]
        command: Option<UpgradeCommand>,
    },
    /// Show stores, remove a store, or take its leaders away.
    Store(StoreArgs),
    /// Show regions: the ranges of keys, with their leaders and replicas.
    Region(RegionArgs),
    /// Show, add and cancel operators: the moves, splits and merges of regions.
    Operator {
        #[command(subcommand)]
        command: Option<OperatorCommand>,
    },
    /// Show what the schedulers do, pause them, or take the leaders from a store before maintenance.
    Scheduler {
        #[command(subcommand)]
        command: Option<SchedulerCommand>,
    },
    /// Show, set and remove rules: the number and the stores of the replicas for a range of keys.
    Rule {
        #[command(subcommand)]
        command: Option<RuleCommand>,
    },
    /// Split regions at the given keys.
    Split {
        /// The split keys; each becomes the first key of a region.
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
    /// Make a store the leader of a region. The store must have a replica of the region.
    Transfer {
        /// The region's id.
        region: u64,
        /// The store's id or address.
        store: StoreName,
    },
    /// Show what takes the disk space: the size of each prefix, and the parts of each data directory.
    Du {
        /// Show the level below this prefix. A prefix is a table, or ends at a slash or a colon.
        prefix: Option<std::ffi::OsString>,
        /// Also count the keys, and the bytes of live and old versions. Reads all values, and waits for the end.
        #[arg(long)]
        exact: bool,
    },
    /// Compact the data of stores, and wait for the end. Versions older than gc.life-time are deleted first.
    Compact {
        /// The stores' ids or addresses; all stores when none is given.
        #[arg(value_name = "STORE")]
        stores: Vec<StoreName>,
        #[command(flatten)]
        range: RangeArgs,
    },
    /// Show the level of the stores' logs, or change it until their next start.
    LogLevel {
        /// The lowest level that is logged.
        #[arg(value_parser = ["trace", "debug", "info", "warn", "error", "fatal"], ignore_case = true)]
        level: Option<String>,
        /// Only these stores, by id or address, with commas between them.
        #[arg(long = "store", value_name = "STORE,…", value_delimiter = ',')]
        stores: Vec<StoreName>,
    },
    /// Show the raft snapshots that stores are sending to each other.
    Snapshots {
        /// The stores' ids or addresses; all stores when none is given.
        #[arg(value_name = "STORE")]
        stores: Vec<StoreName>,
    },
    /// Start a comparison of the replicas of regions. Without regions, show the replicas that differ.
    ConsistencyCheck {
        /// The regions' ids.
        #[arg(value_name = "REGION")]
        regions: Vec<u64>,
    },
    /// Show or change the cluster's settings for replicas and scheduling.
    Config {
        #[command(subcommand)]
        command: Option<ConfigCommand>,
    },
    #[command(flatten)]
    Rights(RightsCommand),
    #[command(flatten)]
    Bulk(BulkCommand),
    /// Bring a cluster back after most replicas of some keys are lost for good. Without --accept it only says what
    /// would be lost.
    Recover(RecoverArgs),
    #[command(flatten)]
    Escaped(EscapedCommand),
    /// As `kv watch`, with escapes in the keys of the range.
    Watch(WatchArgs),
}

impl CtlCommand {
    /// Whether the command runs for ever, so that a supervisor such as systemd starts it.
    pub fn is_service(&self) -> bool {
        match self {
            Self::Standby(wanted) => wanted.is_replicator(),
            Self::Bulk(BulkCommand::Backup(BackupCommand::Follow(follow))) => !follow.once,
            _ => false,
        }
    }

    /// Whether the command is a watch, in either form.
    pub fn is_watch(&self) -> bool {
        matches!(self, Self::Watch(_) | Self::Kv(KvCommand::Watch(_)))
    }

    /// Whether the cluster is to change. Keys are not counted in: their answers name the cluster by themselves.
    pub fn changes_cluster(&self) -> bool {
        match self {
            Self::Store(args) => args.command.is_some(),
            Self::Region(args) => matches!(args.by, Some(RegionBy::Thaw { .. })),
            Self::Operator { command } => {
                matches!(command, Some(OperatorCommand::Add(_) | OperatorCommand::Cancel { .. }))
            }
            Self::Config { command } => matches!(command, Some(ConfigCommand::Set { .. })),
            Self::Scheduler { command } => !matches!(command, None | Some(SchedulerCommand::Show)),
            Self::Rule { command } => !matches!(command, None | Some(RuleCommand::Show)),
            Self::Hold { command } => matches!(command, Some(HoldCommand::Remove { .. })),
            Self::Upgrade { command } => matches!(command, Some(UpgradeCommand::Finish)),
            Self::Standby(args) => args.is_change(),
            Self::Rights(command) => command.is_change(),
            Self::LogLevel { level, .. } => level.is_some(),
            Self::ConsistencyCheck { regions } => !regions.is_empty(),
            Self::Coordinator { command } => matches!(command, Some(CoordinatorCommand::Transfer { .. })),
            Self::Etcd { command: EtcdCommand::Restore(restore) } => !restore.dry_run,
            Self::Split { .. } | Self::Transfer { .. } | Self::Compact { .. } | Self::Etcd { .. } => true,
            _ => false,
        }
    }

    /// Whether the kind of the cluster must be known first, mostly because the command takes or shows borders.
    pub fn needs_kind(&self) -> bool {
        match self {
            Self::Operator { command } => matches!(command, Some(OperatorCommand::Add(NewOperator::Split { .. }))),
            Self::ConsistencyCheck { regions } => regions.is_empty(),
            Self::Compact { range, .. } => range.given().next().is_some(),
            Self::Etcd { .. } => true,
            Self::Locks(_) | Self::Region(_) | Self::Rule { .. } | Self::Split { .. } => true,
            _ => false,
        }
    }
}

/// What may be done with the coordinator; without any of these, it is shown.
#[derive(Clone, Debug, Subcommand)]
pub enum CoordinatorCommand {
    /// Show the stores that host the coordinator, and the one that leads.
    Show,
    /// Make a store the coordinator's leader, and wait until it serves. The store must host the coordinator.
    Transfer {
        /// The store's id or address.
        store: StoreName,
    },
    /// Move the process `raftyard coordinator` into the stores of its cluster. Cannot be undone.
    MoveIn,
}

/// What may be done with the keys of the etcd port.
#[derive(Clone, Debug, Subcommand)]
pub enum EtcdCommand {
    /// Take over the keys, leases and users of a file of `etcdctl snapshot save`, with their revisions. No server may
    /// run with --etcd-addr meanwhile. After an interruption, repeat the command.
    Restore(EtcdRestoreArgs),
    /// End an unfinished `etcd restore` without its file. The port then serves the keys without a lease as they are,
    /// which may be a part. No server may run with --etcd-addr meanwhile.
    GiveUp,
    /// Run this after the restore of a backup into the same cluster, while no server runs with --etcd-addr. The next
    /// start with --etcd-addr then ends all leases, and compacts the history.
    Reset,
    /// Revoke all leases that a user has granted, and delete their keys. They outlive a deleted user.
    Revoke {
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        user: String,
    },
}

/// `raftyard ctl etcd restore`.
#[derive(Clone, Debug, Args)]
pub struct EtcdRestoreArgs {
    /// A snapshot of etcd 3.4 to 3.7, or of an etcd port.
    pub file: std::path::PathBuf,
    /// Delete the present keys and leases of the etcd port. All other keys stay.
    #[arg(long)]
    pub replace: bool,
    /// Make all checks, show what the file has, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Leave the file's users and roles out.
    #[arg(long)]
    pub skip_users: bool,
    /// Go on although rights were on in the file, and are off in this cluster.
    #[arg(long)]
    pub without_rights: bool,
}

/// `raftyard ctl locks`.
#[derive(Clone, Debug, Args)]
#[command(after_help = LOCK_COLUMNS)]
pub struct LocksArgs {
    /// Only the locks of transactions that began at least so long ago, such as 0s, 90s or 30m.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = age)]
    pub older_than: Duration,
    #[command(flatten)]
    pub range: RangeArgs,
    /// The maximum number of locks.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=MAX_LOCKS))]
    pub limit: u32,
}

const LOCK_COLUMNS: &str = "\
Columns:
  kind         pessimistic before the commit begins; then put, delete, or lock for a key that keeps its value
  transaction  the start timestamp of the lock's holder; age is the time since then
  ttl          the age at which the lock expires; a running transaction raises it on its primary key
  primary      the key whose lock decides whether the transaction commits
  waiters      the start timestamps of the transactions that wait for the key

An expired lock needs no command: the next transaction that meets it, or garbage collection, resolves it.";

fn age(text: &str) -> Result<Duration, &'static str> {
    types::units::duration(text).ok_or("give a time with a unit, such as 0s, 90s or 30m")
}

/// What may be done with holds; without any of these, they are shown.
#[derive(Clone, Debug, Subcommand)]
pub enum HoldCommand {
    /// Show all holds, the oldest first.
    #[command(alias = "show")]
    List,
    /// Remove a hold, so that its old versions can be deleted. Its watcher, log backup or replicator stops.
    Remove {
        /// The hold's name.
        name: String,
    },
}

/// The commands of `upgrade`.
#[derive(Clone, Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the level of the cluster, and the levels of each store's program and data.
    Status,
    /// Turn on the features that need all stores upgraded. No store can go back afterwards.
    Finish,
}
