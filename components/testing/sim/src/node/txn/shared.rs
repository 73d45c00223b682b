//! What all processes of a transactional run have in common.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::channel::oneshot;
use observe::metrics::txn::LockMemory;
use observe::{LeaseMetrics, TxnMetrics};
use parking_lot::Mutex;
use types::{ClusterKind, KeyRange, RegionId, RequestError, StoreId};

use super::kept::{HandoverFault, LockCounts};
use super::message::{Envelope, TxnReply};
use super::mix::{Job, Mix};
use super::quotas::Quotas;
use super::watchers::WatcherState;
use crate::node::clock::NodeClock;
use crate::observation::key_leases::RECORDS;
use crate::observation::recorder::Recorder;
use crate::setup::shape::CLUSTER;

/// One thread runs everything, so the locks are never contended.
pub(crate) struct TxnRun {
    pub(crate) mix: Mix,
    pub(crate) recorder: Recorder,
    /// The simulation's own clock, by which clients go.
    pub(crate) clock: NodeClock,
    /// The callers that wait for an answer, by the numbers of their questions.
    pub(crate) callers: Mutex<BTreeMap<u64, oneshot::Sender<Result<TxnReply, RequestError>>>>,
    /// What clients have sent in this event.
    pub(crate) outbox: Mutex<Vec<Envelope>>,
    pub(crate) state: Mutex<State>,
}

/// What the clients are to do, and how far they have come.
#[derive(Default)]
pub(crate) struct State {
    /// Whether messages have mishaps, and clients die and stall.
    pub(crate) is_disturbed: bool,
    /// Whether clients draw jobs.
    pub(crate) is_working: bool,
    /// Whether each store runs a reaper of key leases.
    pub(crate) has_reapers: bool,
    /// A scene lets this store run none, like a server without the etcd port.
    pub(crate) without_reaper: Option<StoreId>,
    /// The metrics of each store's last reaper.
    pub(crate) reapers: BTreeMap<StoreId, LeaseMetrics>,
    /// Jobs that are repeated until they succeed.
    pub(crate) required: VecDeque<Job>,
    /// Transactions with writes that were acknowledged.
    pub(crate) commits: u64,
    /// How many commands with tickets the clients have sent, and how many seals.
    pub(crate) tickets: u64,
    pub(crate) seals: u64,
    /// Whether a client knows that the accounts exist.
    pub(crate) has_bank: bool,
    /// Whether a recovery may have lost some accounts.
    pub(crate) is_bank_broken: bool,
    /// The first kind, other than open, that a store has had or a served client has shown.
    pub(crate) decided: Option<ClusterKind>,
    /// How another kind was seen afterwards.
    pub(crate) other_kind: Option<String>,
    /// Numbers for values and keys, by the jobs that take them.
    pub(crate) numbers: BTreeMap<Job, u64>,
    /// Without the counts that the metrics have.
    pub(super) locks: LockCounts,
    /// The metrics of each process that has had a layer.
    pub(super) metrics: Vec<TxnMetrics>,
    pub(crate) watchers: WatcherState,
    /// What a scene does to each handover.
    pub(crate) handover_fault: Option<HandoverFault>,
    /// A scene lets the scans at this timestamp rest after their snapshot.
    pub(crate) held_scan: Option<u64>,
    /// A scene delays the first store's questions for timestamps, and their answers, by so much.
    pub(crate) oracle_delays: Option<[Duration; 2]>,
    /// `None` until a scene sets a quota.
    pub(crate) quotas: Option<Quotas>,
    /// A scene tells GC of so many more keys in each region. To write them would take too long.
    pub(crate) quiet_keys: u64,
    /// The range of each region that has had a tenure, by its id and version.
    pub(super) ranges: BTreeMap<(RegionId, u64), KeyRange>,
}

impl TxnRun {
    pub(crate) fn new(mix: Mix, recorder: Recorder) -> Self {
        let (clock, callers, outbox, state) = Default::default();
        Self { mix, recorder, clock, callers, outbox, state }
    }
}

impl State {
    pub(crate) fn lock_counts(&self) -> LockCounts {
        let full = |memory| self.metrics.iter().map(|metrics| metrics.lock_memory_full[memory].get()).sum();
        LockCounts { full_memories: full(LockMemory::Pessimistic), full_indexes: full(LockMemory::Index), ..self.locks }
    }

    /// Takes down a sign of the cluster's kind. All signs must agree (T21).
    pub(super) fn see_kind(&mut self, kind: ClusterKind, sign: impl FnOnce() -> String) {
        let first = *self.decided.get_or_insert(kind);
        if first != kind {
            self.other_kind.get_or_insert_with(|| format!("kinds: {} in a cluster of the kind {first}", sign()));
        }
    }
}

/// The key leases of the run, for one process.
pub(crate) fn key_leases(client: &txn::Client) -> txn::Leases {
    txn::Leases::new(client, CLUSTER, RECORDS.into())
}
