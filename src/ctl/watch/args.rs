//! The arguments of `watch`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::ctl::range::RangeArgs;

/// `raftyard ctl watch`.
#[derive(Clone, Debug, Args)]
#[command(after_help = LINES)]
pub struct WatchArgs {
    #[command(flatten)]
    pub range: RangeArgs,
    /// Save the position in this file, and continue from there at the next start.
    #[arg(long, value_name = "FILE")]
    pub cursor_file: Option<PathBuf>,
    /// Begin with a line for each existing key. In a raw cluster, these lines follow each rescan.
    #[arg(long)]
    pub snapshot: bool,
    /// Begin with the changes after this timestamp, such as the `resolved` of --marks. The `commit` of a line would
    /// skip the other lines of its transaction.
    #[arg(long, value_name = "TIMESTAMP", conflicts_with = "snapshot")]
    pub after: Option<u64>,
    /// End when all commits up to the start of the command are shown.
    #[arg(long)]
    pub once: bool,
    /// Add the value that a change has replaced, as `previous`.
    #[arg(long)]
    pub previous: bool,
    /// Add lines such as {"resolved":T}: all changes up to that timestamp stand before the line, and no later one.
    #[arg(long)]
    pub marks: bool,
    /// Old changes may come in the order of their keys, which is much faster in a large range. The changes of a key
    /// keep their order.
    #[arg(long)]
    pub any_order: bool,
    /// Keep the changes after the saved position from garbage collection, also while the command is stopped. `hold`
    /// lists the name.
    #[arg(long, value_name = "NAME", requires = "cursor_file")]
    pub hold: Option<String>,
    /// For how long the hold lasts after the command has ended, such as 30m or 72h.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = hold_time, requires = "hold")]
    pub hold_for: Duration,
}

/// The command moves its hold every few seconds.
fn hold_time(text: &str) -> Result<Duration, &'static str> {
    let time = types::units::retention(text).filter(|time| time.as_secs() >= 10);
    time.ok_or("give at least ten seconds, with a unit, such as 30m or 72h")
}

const LINES: &str = r#"Lines:
  {"key":"jobs/7","value":"new","commit":471403118871904258}
  {"key":"jobs/7","deleted":true,"commit":471403119133523970}

In a raw cluster lines have no commit, and a rescan says that any key of a range may have changed:
  {"rescan":true,"from":"jobs/","to":"jobs0"}

Bytes that are not plain text come as "key_hex" or "value_hex". The command runs until SIGINT or SIGTERM, or until its output is closed. It waits through an outage, unless --timeout sets a limit."#;
