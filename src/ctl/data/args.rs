//! The arguments of the commands for keys. The commands of `kv` and those with escapes differ only in their notation.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use types::limits::MAX_SCAN_PAIRS;

use super::scan::Columns;
use super::transaction::TxnArgs;
use crate::ctl::range::RangeArgs;
use crate::ctl::watch::WatchArgs;

/// Pairs that `scan` shows unless it is told otherwise.
const SCAN_LIMIT: u32 = 100;

/// The end of the help of `kv`.
pub const KV_NOTES: &str = r#"Examples:
  raftyard ctl kv put config '{"path": "C:\\users"}'
  raftyard ctl kv get config | jq .path
  raftyard ctl kv put photo < photo.jpg
  raftyard ctl kv scan --prefix user/
  raftyard ctl kv scan --table orders
  raftyard ctl kv txn --if owner ann --put owner bob --del offer

Lists and terminals show text as it is, and other bytes in a shell's quotes: $'a\x1b'. With --json, "key" and "value" are text, or null for bytes that are not UTF-8; "key_hex" and "value_hex" are hex.

The etcd port has keys of its own. Add --etcd for those."#;

/// `raftyard ctl kv`.
#[derive(Clone, Debug, Subcommand)]
pub enum KvCommand {
    #[command(flatten)]
    Keys(KeyCommand),
    /// Print a JSON line for each put and delete in a range, as they happen.
    Watch(WatchArgs),
}

/// The commands that read or write keys.
#[derive(Clone, Debug, Subcommand)]
pub enum KeyCommand {
    /// Set a key to a value.
    Put {
        /// The key.
        key: OsString,
        /// The value. Without it, or with -, standard input is the value, up to 8 MiB. Put -- before other values that
        /// begin with -.
        #[arg(allow_negative_numbers = true)]
        value: Option<OsString>,
        #[command(flatten)]
        expiry: ExpiryArgs,
    },
    /// Print the value of a key. A pipe or a file gets its exact bytes. Ends with status 5 when the key does not exist.
    Get {
        /// The key.
        key: OsString,
        /// Whether a terminal gets the exact bytes too.
        #[arg(skip)]
        raw: bool,
    },
    /// Delete a key. A key that does not exist is no error.
    #[command(visible_alias = "delete")]
    Del {
        /// The key.
        key: OsString,
    },
    /// List keys and values in the order of the keys. A pipe or a file gets lines of a key, a tab and the whole value.
    Scan(ScanArgs),
    /// Print the number of the keys in a range.
    Count(KeysArgs),
    /// Check, read and write several keys in one transaction. Needs a transactional cluster.
    Txn(TxnArgs),
    /// Delete all keys of a range. Cannot be undone, and is not atomic: repeat the command after a failure.
    DeleteRange(DeleteRangeArgs),
    /// Show when a key expires. Ends with status 5 when the key does not exist.
    Ttl {
        /// The key.
        key: OsString,
    },
}

impl KeyCommand {
    /// The argument of `--table`.
    pub fn table(&self) -> Option<&str> {
        match self {
            Self::Scan(ScanArgs { keys, .. }) | Self::Count(keys) => keys.table.as_deref(),
            _ => None,
        }
    }
}

/// The same commands with escaped text, as in TiKV's tools.
#[derive(Clone, Debug, Subcommand)]
pub enum EscapedCommand {
    /// As `kv put`, with escapes in the key and the value.
    Put {
        /// The key.
        key: OsString,
        /// The value. With -, standard input is the value, without escapes, up to 8 MiB.
        #[arg(allow_negative_numbers = true)]
        value: OsString,
        #[command(flatten)]
        expiry: ExpiryArgs,
    },
    /// As `kv get`, with escapes in the key and the output.
    Get {
        /// The key.
        key: OsString,
        /// Print the exact bytes of the value, without a line end.
        #[arg(long)]
        raw: bool,
    },
    /// As `kv del`, with escapes in the key.
    #[command(visible_alias = "del")]
    Delete {
        /// The key.
        key: OsString,
    },
    /// As `kv scan`, with escapes in the keys and the output.
    Scan(ScanArgs),
    /// As `kv delete-range`, with escapes in the keys.
    DeleteRange(DeleteRangeArgs),
    /// As `kv ttl`, with escapes in the key.
    Ttl {
        /// The key.
        key: OsString,
    },
}

impl From<EscapedCommand> for KeyCommand {
    fn from(command: EscapedCommand) -> Self {
        match command {
            EscapedCommand::Put { key, value, expiry } => Self::Put { key, value: Some(value), expiry },
            EscapedCommand::Get { key, raw } => Self::Get { key, raw },
            EscapedCommand::Delete { key } => Self::Del { key },
            EscapedCommand::Scan(args) => Self::Scan(args),
            EscapedCommand::DeleteRange(args) => Self::DeleteRange(args),
            EscapedCommand::Ttl { key } => Self::Ttl { key },
        }
    }
}

/// The life time of a key.
#[derive(Clone, Copy, Debug, Args)]
pub struct ExpiryArgs {
    /// Let the key expire after this time, such as 90s or 1h30m. A raw cluster needs `storage.enable-ttl`.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub ttl: Option<u64>,
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    let time = types::units::retention(text).filter(|time| !time.is_zero() && time.subsec_nanos() == 0);
    time.map(|time| time.as_secs()).ok_or("give whole seconds, one at least, with a unit, such as 90s, 30m or 1h30m")
}

/// The keys to delete.
#[derive(Clone, Debug, Args)]
pub struct DeleteRangeArgs {
    #[command(flatten)]
    pub range: RangeArgs,
    /// Delete every key of the cluster.
    #[arg(long, conflicts_with_all = ["prefix", "from", "to"])]
    pub all: bool,
}

/// The keys to read.
#[derive(Clone, Debug, Args)]
pub struct KeysArgs {
    #[command(flatten)]
    pub range: RangeArgs,
    /// Only the rows of this table of a Rust program.
    #[arg(long, value_name = "NAME")]
    pub table: Option<String>,
}

/// The keys to list.
#[derive(Clone, Debug, Args)]
pub struct ScanArgs {
    #[command(flatten)]
    pub keys: KeysArgs,
    /// The maximum number of keys, up to 10240. A list also ends after 64 MiB. A last line says how to continue;
    /// `export` has no limit.
    #[arg(long, value_name = "N", default_value_t = SCAN_LIMIT,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_SCAN_PAIRS)))]
    pub limit: u32,
    /// Begin with the last key.
    #[arg(long)]
    pub reverse: bool,
    /// Print only the keys, one in each line.
    #[arg(long)]
    keys_only: bool,
    /// Print only the values, each as `get` does, with a line end.
    #[arg(long, conflicts_with = "keys_only")]
    values_only: bool,
}

impl ScanArgs {
    pub fn columns(&self) -> Columns {
        match (self.keys_only, self.values_only) {
            (true, _) => Columns::Keys,
            (_, true) => Columns::Values,
            _ => Columns::Both,
        }
    }
}
