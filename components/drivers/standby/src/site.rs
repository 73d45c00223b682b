//! The types that all standby commands share: the two clusters, the errors and the options.
//!
//! A *site* is one cluster, either the primary or the standby. The *replicator* copies the primary's changes to the
//! standby. Its *checkpoint* is the primary's timestamp up to which the standby has all changes. A *hold* is a named
//! service GC safe point.

use std::time::Duration;

use layer::BoxFuture;
use parking_lot::Mutex;
use txn::Client;
use txn::watch::{Hold, Limits, Start, WatchError, WatchOptions};
use types::{ClusterId, ClusterRole, ErrorKind, Instant, KeyRange, RequestError};

/// The most tries of one read or write. Each try has the whole timeout of its client.
const TRIES: usize = 5;

/// Why a command has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The command cannot succeed until an operator acts. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// The standby can no longer follow its primary from its checkpoint. The text says what the operator can do.
    #[error("{0}")]
    Broken(String),
    /// Full disks have refused a write, which has had no effect. The text says what to do.
    #[error("{0}")]
    Full(String),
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

    pub(crate) fn hold_removed(name: &str) -> Self {
        Self::Refused(format!(
            "the hold {name:?} was removed at the primary, so this standby follows it no more: if the standby is still \
             needed, run `raftyard ctl standby create ADDRESS`, with --replace if GC has passed its checkpoint, and \
             start the replicator again"
        ))
    }
}

impl From<txn::Error> for Error {
    fn from(error: txn::Error) -> Self {
        if error.is_disk_full() {
            return Self::Full(error.to_string());
        }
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
            WatchError::HoldRemoved { name } => Self::hold_removed(&name),
            WatchError::Failed(error) => error.into(),
            other => Self::Failed(other.to_string()),
        }
    }
}

/// Returns false for a write that full disks have refused, and passes all other errors on.
pub(crate) fn is_taken(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Err(Error::Full(_)) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// Repeats a request after a retryable error or an unknown outcome. A write may use this only if a delayed earlier try
/// conflicts with the later one, so that the earlier try cannot take effect afterwards. A full disk ends the tries.
pub(crate) async fn retry<T, F>(request: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T, txn::Error>>,
{
    retry_until_full(request, txn::Error::is_disk_full).await
}

/// Like [`retry`]. `is_full` says which errors mean that the disks do not take the write.
pub(crate) async fn retry_until_full<T, F>(request: impl Fn() -> F, is_full: impl Fn(&txn::Error) -> bool) -> Result<T>
where
    F: Future<Output = Result<T, txn::Error>>,
{
    let mut tries = 0;
    let mut is_in_doubt = false;
    loop {
        let error = match Box::pin(request()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        tries += 1;
        is_in_doubt |= error.is_undetermined();
        if is_full(&error) {
            // `Full` says that the write has had no effect, but an earlier try may have committed.
            return Err(if is_in_doubt { Error::Failed(error.to_string()) } else { Error::Full(error.to_string()) });
        }
        let may_pass = error.is_retryable() || error.is_undetermined();
        if !may_pass || tries == TRIES {
            return Err(error.into());
        }
    }
}

/// One of the two clusters: the primary or the standby.
#[derive(Clone)]
pub struct Site {
    /// A client with the rights of root. Its `lease_prefix()` must be the cluster's `txn.lease-prefix`, as in the
    /// client of a `Database` or of `Leases`. The records of leases must be converted when they are copied, and the
    /// replicator recognizes them by this prefix.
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

    /// Returns whether a store of this cluster executes range deletes by destroying the keys, without writing MVCC
    /// deletes. No watch (change feed) sees such a delete. The first batch of a watch says whether there is such a
    /// store.
    pub(crate) async fn misses_range_deletes(&self) -> Result<bool> {
        let mut watch = self.client.watch(self.id, KeyRange::all(), Start::Now, WatchOptions::default()).await?;
        Ok(watch.next().await.expect("a watch ends only after an error")?.misses_range_deletes)
    }

    /// Returns the name of the hold by which a primary keeps its history for this cluster, as its standby.
    pub(crate) fn hold_name(&self) -> String {
        format!("{}{}", ClusterRole::STANDBY_HOLD, self.id.0)
    }
}

/// The operations that need more than a transactional client. `raftyard ctl` and the simulator implement them.
pub trait Outside: Sync {
    /// Connects to the primary, and checks that the standby supports all features of the primary's cluster version.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Site>>;

    /// Copies the users, roles and quotas of the primary to the standby (M14). Also repeats the check of `connect`.
    fn copy_policy<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<()>>;

    /// Shows the operator a message about progress or about a problem.
    fn tell(&self, text: &str);
}

/// The settings of the standby commands.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long the primary keeps its history after the replicator has last made progress.
    pub hold: Duration,
    /// The target size of one transaction at the standby. Once the collected changes have this size, the replicator
    /// stops collecting at the next resolved ts.
    pub set_bytes: usize,
    /// The most bytes of changes that are collected without a resolved ts. The replicator then writes what it has, and
    /// the standby is inconsistent until the rest has arrived (M13). This also bounds the changes that wait for a full
    /// standby (M18).
    pub part_bytes: usize,
    /// The memory limits of the watch that reads the primary.
    pub watch: Limits,
}

impl Default for Options {
    fn default() -> Self {
        Self { hold: Hold::new("").ttl, set_bytes: 8 << 20, part_bytes: 256 << 20, watch: Limits::default() }
    }
}

/// The commands of `raftyard ctl standby` for one cluster. Each command may be cancelled at any moment, and repeated.
pub struct Standby<'a> {
    pub(crate) own: Site,
    pub(crate) outside: &'a dyn Outside,
    pub(crate) options: Options,
    /// The messages that were shown within the last minute, and always the last one, each with its time.
    told: Mutex<Vec<(String, Instant)>>,
}

impl<'a> Standby<'a> {
    /// Creates the commands for `own`, the cluster that is the standby or is to become one.
    pub fn new(own: Site, outside: &'a dyn Outside, options: Options) -> Self {
        Self { own, outside, options, told: Mutex::default() }
    }

    /// Shows the operator a message, unless it equals the last one, or was shown within the last minute.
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

    /// Returns the hold that a primary keeps for the given standby.
    pub(crate) fn hold_of(&self, standby: &Site) -> Hold {
        Hold::new(standby.hold_name()).lasting(self.options.hold)
    }
}
