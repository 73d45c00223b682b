//! Says at once why a cluster cannot be used, while a command would try again until its timeout.
//!
//! Certificates that do not fit end each command. Servers that are down and a lost quorum end a command after
//! [`GRACE`]. `init` and a command with `--timeout` go on waiting, and the reason is a line on standard error.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use client::admin::{AdminClient, AskError, STATUS_TIMEOUT, mark_regions};
use client::http::HttpError;
use tokio::time::{Instant, sleep};

use super::args::{CtlArgs, CtlCommand};
use super::backup::{BackupCommand, BulkCommand};
use super::error::CtlError;
use super::output::printable;

/// A server that has just been started listens within this time, and an election ends within it.
const GRACE: Duration = Duration::from_secs(3);

/// The pause before each check. Most commands have ended before the first one.
const PAUSE: Duration = Duration::from_millis(300);

/// The time before a command says why it waits.
const SILENCE: Duration = Duration::from_secs(1);

/// Checks that a server answers, and that the coordinator can have a leader.
pub async fn check(args: &CtlArgs, cluster: &AdminClient) -> Result<(), AskError> {
    cluster.check_reach().await?;
    // A recovery is for a cluster without a quorum.
    if matches!(args.command, CtlCommand::Recover(_)) { Ok(()) } else { cluster.check_quorum().await }
}

/// Ends when the command should no longer wait for the coordinator.
pub async fn of_coordinator(args: &CtlArgs, cluster: &AdminClient) -> CtlError {
    let begin = Instant::now();
    loop {
        sleep(PAUSE).await;
        match check(args, cluster).await {
            Err(error @ AskError::Tls { .. }) => return error.into(),
            Err(error) if ends_command(args, &error) && begin.elapsed() >= GRACE => return error.into(),
            _ => {}
        }
    }
}

/// Ends when the command should no longer wait for the region with this border.
pub async fn of_region(args: &CtlArgs, cluster: &AdminClient, border: &[u8], is_write: bool) -> CtlError {
    let cluster = cluster.with_timeout(STATUS_TIMEOUT);
    let cause = loop {
        sleep(GRACE).await;
        if let Some(cause) = why_unserved(args, &cluster, border).await {
            break cause;
        }
    };
    let error = CtlError::Outage { cause, is_write };
    if args.has_timeout {
        crate::hints::tell(&format!("waiting: {error}"));
        return pending().await;
    }
    error
}

async fn why_unserved(args: &CtlArgs, cluster: &AdminClient, border: &[u8]) -> Option<String> {
    let Ok(region) = cluster.region_at_json(border).await else {
        // The coordinator has gone down with the region, after it has given the route.
        return check(args, cluster).await.err().filter(is_down).map(|error| error.to_string());
    };
    let mut found = [region];
    mark_regions(cluster, &mut found).await;
    let [region] = found;
    (region["has_quorum"] == false).then(|| format!("region {} has no quorum; see `raftyard ctl health`", region["id"]))
}

/// Says once why the command waits for the coordinator, unless that reason ends the command.
pub async fn tell(args: &CtlArgs, cluster: &AdminClient) -> Infallible {
    let names_problems = matches!(
        args.command,
        CtlCommand::Health | CtlCommand::Status | CtlCommand::Top { .. } | CtlCommand::Slow { .. }
    );
    let is_local = matches!(
        args.command,
        CtlCommand::Bulk(BulkCommand::Backup(BackupCommand::Verify { .. } | BackupCommand::List { .. }))
    );
    if !names_problems && !is_local {
        sleep(SILENCE).await;
        if let Some(error) = check(args, cluster).await.err().filter(|error| !ends_command(args, error)) {
            crate::hints::tell(&printable(&format!("waiting: {error}")));
        }
    }
    pending().await
}

fn ends_command(args: &CtlArgs, error: &AskError) -> bool {
    let waits = args.has_timeout || matches!(args.command, CtlCommand::Init { .. } | CtlCommand::Recover(_));
    matches!(error, AskError::Tls { .. }) || is_down(error) && !waits
}

/// A server that listens is not down: it listens before it opens its data, which may take long.
fn is_down(error: &AskError) -> bool {
    matches!(
        error,
        AskError::NoQuorum { .. } | AskError::Unreachable { source: HttpError::Unreachable { listens: false, .. }, .. }
    )
}
