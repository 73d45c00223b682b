//! Advice as values: the steps that a person or a program can take about a problem.
//!
//! For example, a store that does not answer has the remedies "start store 3" and "repair the network of store 3". The
//! sentences for people (`words`) and the JSON for programs (`json`) are both made from these values, so they cannot
//! differ. A list of remedies has the best one first. Each one must be safe, and must not be refused, at the moment at
//! which it is listed. If a cure takes two steps, the second one is listed when the first is done.

mod json;
mod standby;
mod words;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::words::Advice;
use crate::{ClusterId, StoreId};

/// The page for a problem whose server names no remedy, or one that this release does not know.
pub const GENERAL_PAGE: &str = "docs/alerts.md#alerts";

/// A fact that only a person knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// What the step gives up never returns.
    LostForGood,
    /// No other cluster is the primary.
    PrimaryLost,
    /// Nobody needs what the step gives up.
    NotWanted,
    /// No other standby of the same primary has become a primary.
    NoTakeover,
}

/// One step against a problem. A step that cannot be undone always has a condition.
///
/// Where `store` is `None`, the step is for the server that gives the advice. In the advice of health, it is for the
/// servers that were asked in vain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(from = "json::Received", into = "json::Fields")]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum Remedy {
    /// Run `raftyard ctl` with these arguments. They have no placeholder.
    Run { args: Vec<String>, only_if: Option<Condition> },
    /// The same, for a command that cannot be undone.
    RunIrreversible { args: Vec<String>, only_if: Condition },
    /// Run a command at the other cluster of a primary and its standby. `step` is `Run` or `RunIrreversible`.
    RunAt { cluster: ClusterId, step: Box<Remedy> },
    /// Start the replicator of a standby cluster.
    StartReplicator,
    /// Repair the network between a standby's replicator and the primary.
    RepairSiteLink,
    /// Start a store's server, or let its stopped process go on.
    Start { store: Option<StoreId> },
    /// Stop a store's server, and keep its data.
    Stop { store: Option<StoreId> },
    /// Stop a store's server, keep its data directory aside, and start the server with an empty one.
    ReplaceDisk { store: Option<StoreId>, only_if: Option<Condition> },
    /// Bring back a missing folder or file, such as a mount or a certificate.
    RestoreFiles { path: String },
    /// Enlarge a store's disk by so many bytes, or remove that much of other programs' files.
    FreeSpace { store: Option<StoreId>, bytes: u64 },
    /// Repair the network between these stores. One store alone stands for its links to all others.
    RepairLink { stores: Vec<StoreId> },
    /// Start a new server with an empty data directory, and at least these labels. It also needs the label with the
    /// key `new_label`, with a value that no other store has.
    AddServer { labels: BTreeMap<String, String>, new_label: Option<String> },
    /// Delete keys with this prefix, if they are not wanted. That cannot be undone. With `is_etcd`, these are keys of
    /// the etcd port, and the prefix is the one that its clients see.
    DeleteKeys { prefix: String, is_etcd: bool },
    /// Wait for something. Within the time, `left` falls, or the problem ends or gets another remedy.
    Wait { what: String, left: u64, within: Duration },
    /// Read a page of the documentation, such as `docs/failures.md#recover`: the product knows no step.
    Inspect { page: String },
}

impl Remedy {
    /// The space that is asked for when a write has failed, and the size of the disk is not known.
    pub const SOME_SPACE_BYTES: u64 = 64 << 20;

    /// The time in which at least one replica of full size is copied, also over a slow link.
    pub const COPY_TIME: Duration = Duration::from_secs(600);

    /// A command without a condition. Spaces separate its arguments.
    pub fn run(command: &str) -> Self {
        Self::Run { args: split(command), only_if: None }
    }

    /// A command with a condition. Spaces separate its arguments.
    pub fn run_if(command: &str, only_if: Condition) -> Self {
        Self::Run { args: split(command), only_if: Some(only_if) }
    }

    /// The same command for another cluster. A step that is no command stays as it is.
    #[must_use]
    pub fn at(self, cluster: ClusterId) -> Self {
        match self {
            Self::Run { .. } | Self::RunIrreversible { .. } => Self::RunAt { cluster, step: Box::new(self) },
            other => other,
        }
    }

    /// A command that cannot be undone. Spaces separate its arguments.
    pub fn run_irreversible(command: &str, only_if: Condition) -> Self {
        Self::RunIrreversible { args: split(command), only_if }
    }

    /// The start of a store's server.
    pub const fn start(store: StoreId) -> Self {
        Self::Start { store: Some(store) }
    }

    /// A new server with these labels. If the cluster has an isolation level, a server without that label gets no
    /// replica. `isolation_level` is empty for a cluster without one.
    pub fn add_server(labels: BTreeMap<String, String>, isolation_level: &str) -> Self {
        let is_lacking = !isolation_level.is_empty() && !labels.contains_key(isolation_level);
        Self::AddServer { labels, new_label: is_lacking.then(|| isolation_level.to_owned()) }
    }

    /// The delete of any keys that are not wanted.
    pub const fn delete_any_keys() -> Self {
        Self::DeleteKeys { prefix: String::new(), is_etcd: false }
    }

    /// A wait. `what` completes the words "wait for".
    pub fn wait(what: &str, left: u64, within: Duration) -> Self {
        Self::Wait { what: what.to_owned(), left, within }
    }

    /// A wait for so many replicas that are copied or moved.
    pub fn wait_for_copies(left: u64) -> Self {
        Self::wait("the copies of replicas", left, Self::COPY_TIME)
    }

    /// A wait for copies of replicas, by the MiB that have yet to travel. This number falls during one long copy too.
    pub fn wait_for_copied_mib(left: u64) -> Self {
        Self::wait("the copies of replicas, counted in MiB", left, Self::COPY_TIME)
    }

    /// A page of the documentation.
    pub fn inspect(page: &str) -> Self {
        Self::Inspect { page: page.to_owned() }
    }

    /// The fact that must be true for this step.
    pub const fn condition(&self) -> Option<Condition> {
        match self {
            Self::Run { only_if, .. } | Self::ReplaceDisk { only_if, .. } => *only_if,
            Self::RunIrreversible { only_if, .. } => Some(*only_if),
            Self::RunAt { step, .. } => step.condition(),
            Self::DeleteKeys { .. } => Some(Condition::NotWanted),
            _ => None,
        }
    }

    /// Whether the step cannot be undone.
    pub const fn is_irreversible(&self) -> bool {
        match self {
            Self::RunAt { step, .. } => step.is_irreversible(),
            _ => matches!(self, Self::RunIrreversible { .. } | Self::DeleteKeys { .. }),
        }
    }

    /// Whether the step changes nothing.
    pub const fn is_passive(&self) -> bool {
        matches!(self, Self::Wait { .. } | Self::Inspect { .. })
    }
}

fn split(command: &str) -> Vec<String> {
    command.split(' ').map(str::to_owned).collect()
}
