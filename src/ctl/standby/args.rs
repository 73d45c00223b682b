//! The arguments of `raftyard ctl standby`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::commands::tls::TlsArgs;

const SOURCE: &str = "TLS at the primary; by default the certificates of this cluster";
const NOTES: &str = "--pd names the standby, but for `fence`. Without a command, the role and the lag are shown. \
Each command may be interrupted and repeated. They need root at both clusters.";

/// `raftyard ctl standby`.
#[derive(Clone, Debug, Args)]
#[command(after_help = NOTES)]
pub struct StandbyArgs {
    #[command(subcommand)]
    pub command: Option<StandbyCommand>,
    /// So long the primary keeps its old versions while the standby makes no progress, from 1m to 30d. After that,
    /// the standby may need a new full sync.
    #[arg(long, global = true, value_name = "DURATION", default_value = "1d", value_parser = hold)]
    pub hold: Duration,
    /// A directory of `raftyard cert`, in the place of the next three flags.
    #[arg(long, global = true, help_heading = SOURCE, value_name = "DIR")]
    source_certs_dir: Option<PathBuf>,
    /// The trusted certificate authorities: a PEM file.
    #[arg(long, global = true, help_heading = SOURCE, value_name = "FILE")]
    source_ca_path: Option<PathBuf>,
    /// The certificate to show: a PEM file.
    #[arg(long, global = true, help_heading = SOURCE, value_name = "FILE")]
    source_cert_path: Option<PathBuf>,
    /// Its private key: a PEM file.
    #[arg(long, global = true, help_heading = SOURCE, value_name = "FILE")]
    source_key_path: Option<PathBuf>,
}

/// What may be done with a standby.
#[derive(Clone, Debug, Subcommand)]
pub enum StandbyCommand {
    /// Make this cluster a standby, or give it a new address of its primary. `replicate` then copies the keys.
    Create {
        /// Servers of the primary, with commas between them. By default, the primary that this standby follows.
        #[arg(value_name = "HOST:PORT,…", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        primary: Option<String>,
        /// Lose the keys of this cluster that differ from the primary's.
        #[arg(long)]
        replace: bool,
        /// Go on although rights are on at the primary, and off here.
        #[arg(long)]
        without_rights: bool,
    },
    /// Run the replicator, which copies the primary's changes. It waits while this cluster is the primary.
    Replicate,
    /// Compare all keys and the users with those of the primary.
    Verify,
    /// Swap the roles of this standby and its primary. Nothing is lost, and writes stop for about a second.
    Switchover {
        /// Go on although rights are on at the primary, and off here.
        #[arg(long)]
        without_rights: bool,
    },
    /// Make this standby a primary, because its primary is lost. The writes after the checkpoint are lost.
    Failover {
        /// Go on although this standby may have parts of transactions.
        #[arg(long)]
        partial: bool,
        /// Go on although rights are on at the primary, and off here.
        #[arg(long)]
        without_rights: bool,
    },
    /// Stop the writes of this cluster: it becomes a standby without a primary. `failover` undoes that.
    Fence,
}

impl StandbyArgs {
    pub fn is_change(&self) -> bool {
        !matches!(self.command, None | Some(StandbyCommand::Verify | StandbyCommand::Replicate))
    }

    pub(super) fn is_without_rights(&self) -> bool {
        use StandbyCommand::{Create, Failover, Switchover};
        matches!(
            self.command,
            Some(
                Create { without_rights: true, .. }
                    | Switchover { without_rights: true }
                    | Failover { without_rights: true, .. }
            )
        )
    }

    pub fn is_replicator(&self) -> bool {
        matches!(self.command, Some(StandbyCommand::Replicate))
    }

    /// `None` without any of those flags.
    pub(super) fn source(&self) -> Option<TlsArgs> {
        let paths = [&self.source_certs_dir, &self.source_ca_path, &self.source_cert_path, &self.source_key_path];
        paths.iter().any(|path| path.is_some()).then(|| TlsArgs::of_paths(paths.map(Option::clone)))
    }
}

fn hold(text: &str) -> Result<Duration, &'static str> {
    let fits = |time: &Duration| (60..=30 * 24 * 3600).contains(&time.as_secs());
    types::units::retention(text).filter(fits).ok_or("give a time with a unit, from 1m to 30d")
}
