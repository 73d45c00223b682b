//! The arguments of `backup`, `restore`, `import` and `export`.

use std::path::PathBuf;
use std::time::Duration;

use backup::{Notation, TextOptions};
use clap::{Args, Subcommand};
use types::Timestamp;

use super::time;
use crate::ctl::range::RangeArgs;

/// The commands that move many keys.
#[derive(Clone, Debug, Subcommand)]
pub enum BulkCommand {
    /// Create, follow, list, verify or restore backups.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// The same as `backup restore`.
    Restore(RestoreArgs),
    /// Write the keys and values of a JSON lines or CSV file into the cluster. Existing keys get the new values.
    #[command(after_help = FILES)]
    Import(ImportArgs),
    /// Write the cluster's keys and values as JSON lines, which `import` reads.
    Export {
        /// A new file; without it, standard output.
        file: Option<PathBuf>,
        #[command(flatten)]
        range: RangeArgs,
        #[command(flatten)]
        deletes: RangeDeleteArgs,
    },
}

/// The backup to restore, and its part.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub folder: FolderArgs,
    #[command(flatten)]
    pub range: RangeArgs,
    /// Delete the cluster's present keys in the range. Also continues an interrupted restore.
    #[arg(long)]
    pub replace: bool,
    /// The time whose state is restored: '2026-03-01 14:30:05 +01:00', '10 minutes ago', or a timestamp. Without it,
    /// the newest.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub at: Option<Timestamp>,
    /// The most bytes that are written in a second, such as 100MB; 0 for no limit.
    #[arg(long, value_name = "SIZE", default_value = "0", value_parser = size)]
    pub rate: u64,
    /// Leave out the backup's users, roles and quotas. Otherwise a restore of all keys gives the users to a cluster
    /// that has none, turns rights on there if they were on, and adds missing quotas.
    #[arg(long)]
    pub no_users: bool,
    #[command(flatten)]
    pub workers: WorkerArgs,
}

/// How much is copied at a time.
#[derive(Clone, Copy, Debug, Args)]
pub struct WorkerArgs {
    /// The files that are in work at a time. Each takes about 40 MiB. Without it, one for each store, from 3 to 5.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    pub workers: Option<u8>,
}

/// The input of an import.
#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// The file; - for standard input. A file is checked to its end before the first write.
    pub file: PathBuf,
    /// The CSV file has no header, and two columns: keys and values.
    #[arg(long)]
    no_header: bool,
    /// The separator of the CSV file: one character, or `tab`. Without it, the first row must leave no doubt.
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    separator: Option<char>,
    /// Leave out this column, or this field of JSON lines. May be repeated.
    #[arg(long, value_name = "NAME", conflicts_with = "no_header")]
    ignore_column: Vec<String>,
    /// The kind that an open cluster takes. A cluster of the other kind is refused.
    #[arg(long, value_parser = ["raw", "txn"])]
    pub api: Option<String>,
}

impl ImportArgs {
    pub fn text_options(&self, notation: Notation) -> TextOptions {
        TextOptions {
            notation,
            no_header: self.no_header,
            separator: self.separator,
            ignored: self.ignore_column.clone(),
        }
    }
}

/// What a copy of a transactional cluster does after a client's range delete.
#[derive(Clone, Copy, Debug, Args)]
pub struct RangeDeleteArgs {
    /// Go on when a client deletes a range outside of transactions. The copy may then have parts of transactions.
    #[arg(long)]
    pub allow_range_deletes: bool,
}

const FILES: &str = r#"JSON lines:                       CSV:
  {"key": "fruit", "value": "fig"}    key,value
  {"key_hex": "00FF", "value": ""}    fruit,fig

Text stands for its bytes in UTF-8, without escapes of ctl. The fields key_hex and value_hex are hex; with --hex, key and value are too. The field cf names a column family. The last value of a key wins."#;

/// What may be done with backups.
#[derive(Clone, Debug, Subcommand)]
pub enum BackupCommand {
    /// Copy the cluster's keys into an empty folder, and verify the copy. Finishes an interrupted backup.
    Create(CopyArgs),
    /// Back up a transactional cluster continuously, so that any second can be restored. Runs until it is stopped.
    Follow(FollowArgs),
    /// Write a backup into this cluster, and verify the result. Keep all clients away until the command has ended.
    Restore(RestoreArgs),
    /// Show which times of a backup can be restored. Needs no cluster.
    List {
        #[command(flatten)]
        folder: FolderArgs,
    },
    /// Read and check every file of a backup. Needs a cluster only with --against-cluster.
    Verify {
        #[command(flatten)]
        folder: FolderArgs,
        /// Also compare what a restore would give with the keys that the cluster had at that time. Writes nothing.
        #[arg(long)]
        against_cluster: bool,
        /// The compared time, as for `restore`. Without it, the newest. The cluster keeps only the last minutes.
        #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "against_cluster")]
        at: Option<Timestamp>,
    },
}

/// What is copied, and where to.
#[derive(Clone, Debug, Args)]
pub struct CopyArgs {
    #[command(flatten)]
    pub folder: FolderArgs,
    #[command(flatten)]
    pub range: RangeArgs,
    /// The most bytes that are read in a second, such as 100MB; 0 for no limit. Without it, 32 MiB for each three
    /// stores.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub rate: Option<u64>,
    #[command(flatten)]
    pub workers: WorkerArgs,
    #[command(flatten)]
    pub deletes: RangeDeleteArgs,
}

/// The choices of a follower.
#[derive(Clone, Debug, Args)]
pub struct FollowArgs {
    #[command(flatten)]
    pub copy: CopyArgs,
    /// Save the changes since the last run, and end: an incremental backup.
    #[arg(long)]
    pub once: bool,
    /// The time between two saves, from 100ms to 30s.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = period)]
    pub every: Duration,
    /// Begin a new generation, with a full copy, when the last one has this age.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = duration)]
    pub renew: Duration,
    /// Remove a generation when a later one has this age, such as 7d. Without it, all stay.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub keep: Option<Duration>,
    /// How long the cluster keeps old versions for a follower that saves nothing. With --once, give more than twice the
    /// time between two runs.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = duration)]
    pub hold: Duration,
}

/// The place of a backup.
#[derive(Clone, Debug, Args)]
pub struct FolderArgs {
    /// A directory, or s3://bucket/prefix. S3 takes its settings from the environment: AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL.
    pub folder: String,
    /// For S3: if the environment has no credentials, ask the metadata service of this machine.
    #[arg(long)]
    pub instance_role: bool,
    /// The backup is encrypted with the key in this file: 32 random bytes, or 64 digits of hex.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    types::units::retention(text).ok_or("give a duration, such as 30s, 10min, 12h or 7d; there is no unit for months")
}

fn period(text: &str) -> Result<Duration, &'static str> {
    types::units::duration(text).ok_or("give a duration, such as 30s or 10min")
}

fn size(text: &str) -> Result<u64, &'static str> {
    types::units::size(text.trim_end_matches("/s")).ok_or("give a size, such as 100MB, or 0 for no limit")
}

fn separator(text: &str) -> Result<char, &'static str> {
    let separator = if matches!(text, "tab" | r"\t") { Some('\t') } else { text.parse().ok() };
    separator.filter(|letter| !matches!(letter, '"' | '\r' | '\n')).ok_or("give one character, such as ';', or tab")
}
