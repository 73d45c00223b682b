//! The two clusters, and what a command needs beside them.

use std::time::Duration;

use layer::BoxFuture;
use parking_lot::Mutex;
use txn::Client;
use txn::watch::{Hold, Limits, Start, WatchError, WatchOptions};
use types::{ClusterId, ClusterRole, ErrorKind, Instant, KeyRange, RequestError};

/// The tries of one read or write. Each try has the whole timeout of its client.
const TRIES: usize = 5;

/// Why a command has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Only a person can help. The text has the way out.
    #[error("{0}")]
    Refused(String),
    /// The same, and the standby cannot follow its primary from its checkpoint.
    #[error("{0}")]
    Broken(String),
    /// Another try may succeed.
    #[error("{0}")]
    Failed(String),
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn broken(cause: &str) -> Self {
        Self::Broken(format!(
            "{cause}: this standby may be the best copy that is left; keep it by `raftyard ctl standby failover`, \
             or copy anew by `raftyard ctl standby create ADDRESS --replace`"
        ))
    }
}

impl From<txn::Error> for Error {
    fn from(error: txn::Error) -> Self {
        let is_final = error.kind() == ErrorKind::Denied
            || matches!(error, txn::Error::Request(RequestError::Invalid { .. } | RequestError::EntryTooLarge { .. }));
        if is_final { Self::Refused(error.to_string()) } else { Self::Failed(error.to_string()) }
    }
}

impl From<WatchError> for Error {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::HistoryGone { .. } | WatchError::LateVersion { .. } => {
                Self::broken("the primary no longer has the changes since the checkpoint")
            }
            WatchError::Failed(error) => error.into(),
            other => Self::Failed(other.to_string()),
        }
    }
}

/// Repeats a read, or a write whose late copy conflicts with its repetition.
pub(crate) async fn retry<T, F>(request: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T, txn::Error>>,
{
    for _ in 1..TRIES {
        match Box::pin(request()).await {
            Err(error) if error.is_retryable() || error.is_undetermined() => {}
            outcome => return Ok(outcome?),
        }
    }
    Ok(Box::pin(request()).await?)
}

/// One cluster.
#[derive(Clone)]
pub struct Site {
    /// A client of root, which knows the cluster's prefix of leases.
    pub client: Client,
    /// The cluster's id.
    pub id: ClusterId,
    /// Where the replicator of the other site reaches this cluster.
    pub address: String,
}

impl Site {
    pub(crate) async fn role(&self) -> Result<ClusterRole> {
        Ok(self.client.safe_points().await?.role)
    }

    /// Whether a store's range deletes leave no trace. Its first answer to a watch tells that.
    pub(crate) async fn misses_range_deletes(&self) -> Result<bool> {
        let mut watch = self.client.watch(self.id, KeyRange::all(), Start::Now, WatchOptions::default()).await?;
        Ok(watch.next().await.expect("a watch ends only after an error")?.misses_range_deletes)
    }

    /// The name of the hold that keeps a primary's history for this cluster.
    pub(crate) fn hold_name(&self) -> String {
        format!("{}{}", ClusterRole::STANDBY_HOLD, self.id.0)
    }
}

/// The work that needs more than transactions.
pub trait Outside: Sync {
    /// Connects to the primary, and checks that this cluster knows all its features.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Site>>;

    /// Gives this cluster the users, roles and quotas of the primary (M14). Repeats the check of `connect`.
    fn copy_policy<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<()>>;

    /// Shows the operator a step, or a trouble.
    fn tell(&self, text: &str);
}

/// The choices of the commands.
#[derive(Clone, Debug)]
pub struct Options {
    /// So long the primary keeps its history for a silent replicator.
    pub hold: Duration,
    /// Changes are collected up to the first mark behind so many bytes.
    pub set_bytes: usize,
    /// So many bytes without a mark are written as a part (M13).
    pub part_bytes: usize,
    /// The bounds of the watch.
    pub watch: Limits,
}

impl Default for Options {
    fn default() -> Self {
        Self { hold: Hold::new("").ttl, set_bytes: 8 << 20, part_bytes: 256 << 20, watch: Limits::default() }
    }
}

/// The commands at one cluster. Each may be dropped at any moment, and repeated.
pub struct Standby<'a> {
    pub(crate) own: Site,
    pub(crate) outside: &'a dyn Outside,
    pub(crate) options: Options,
    /// The last text, and those of the last minute.
    told: Mutex<Vec<(String, Instant)>>,
}

impl<'a> Standby<'a> {
    /// For the cluster that is the standby, or is to become one.
    pub fn new(own: Site, outside: &'a dyn Outside, options: Options) -> Self {
        Self { own, outside, options, told: Mutex::default() }
    }

    /// A text that repeats is told once. Texts that take turns are told once a minute.
    pub(crate) fn tell(&self, text: &str) {
        let (mut told, now) = (self.told.lock(), self.own.client.host().now());
        if told.last().is_some_and(|(last, _)| last == text) {
            return;
        }
        told.retain(|(_, at)| now.since(*at) < Duration::from_secs(60));
        if told.iter().all(|(earlier, _)| earlier != text) {
            told.push((text.to_owned(), now));
            self.outside.tell(text);
        }
    }

    pub(crate) fn hold_of(&self, standby: &Site) -> Hold {
        Hold::new(standby.hold_name()).lasting(self.options.hold)
    }
}
