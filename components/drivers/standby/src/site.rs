//! The types that all standby commands share: the two clusters, and the options.
//!
//! A *site* is one cluster, either the primary or the standby. The *replicator* copies the primary's changes to the
//! standby. Its *checkpoint* is the primary's timestamp up to which the standby has all changes. A *hold* is a named
//! service GC safe point.

use std::time::Duration;

use layer::BoxFuture;
use parking_lot::Mutex;
use txn::Client;
use txn::watch::{Hold, Limits, Start, WatchOptions};
use types::{ClusterId, ClusterRole, Instant, KeyRange, StandbyFault};

use crate::error::Result;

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

/// What the two clusters say about themselves, apart from their keys.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The present addresses of the primary's servers, with commas between them.
    pub servers: String,
    /// Whether rights are on at the primary.
    pub primary_has_rights: bool,
    /// Whether rights are on at the standby.
    pub standby_has_rights: bool,
}

/// The operations that need more than a transactional client. `raftyard ctl` and the simulator implement them.
pub trait Outside: Sync {
    /// Connects to the primary, and checks that the standby supports all features of the primary's cluster version. The
    /// other calls use the connection that this call has made last.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Site>>;

    /// Asks both clusters about themselves.
    fn survey<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<Survey>>;

    /// Copies the users, roles and quotas of the primary to the standby (M14). Also repeats the check of `connect`.
    fn copy_policy<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<()>>;

    /// Tells the primary's coordinator why its standby is not fit to take over, or that it is fit (M20). Returns
    /// whether the coordinator has stored that. It cannot without the standby's hold, or before its upgrade has ended.
    fn report<'a>(&'a self, primary: &'a Site, standby: ClusterId, fault: Option<StandbyFault>) -> BoxFuture<'a, bool>;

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
    /// the standby is inconsistent until the rest has arrived (M13).
    pub part_bytes: usize,
    /// The most bytes of changes that wait for a full standby (M18).
    pub backlog_bytes: usize,
    /// Whether `create` and `switchover` go on although rights are on at the primary, and off at the standby.
    pub without_rights: bool,
    /// The memory limits of the watch that reads the primary.
    pub watch: Limits,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            hold: Hold::new("").ttl,
            set_bytes: 8 << 20,
            part_bytes: 32 << 20,
            backlog_bytes: 256 << 20,
            without_rights: false,
            watch: Limits::default(),
        }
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
