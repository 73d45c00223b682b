//! What all requests of one etcd gateway (a *front*) share: its client, its settings, and the bounds of its history.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::Shared;
use layer::Host;
use mvcc::Mvcc;
use observe::metrics::etcd::EtcdMetrics;
use parking_lot::Mutex;
use proto::etcdserverpb::ResponseHeader;
use txn::{Client, Leases, Snapshot, TxnOptions};
use types::{ClusterId, KeyRange, StoreId, Timestamp, level};

use crate::error::Error;
use crate::records::{self, COMPACTED, LEASES};
use crate::revision;
use crate::turns::Turns;

/// How long a request waits for a region or the coordinator. etcd waits as long.
pub const TIMEOUT: Duration = Duration::from_secs(7);
/// The lifetime of a transaction's Percolator locks. It is short, because the locks of a dead server hold back the
/// resolved ts, and so stall all watches of their keys, until they expire (E6).
const LOCK_TTL: Duration = Duration::from_secs(1);
/// The most staleness of a local read: it sees each write that has returned at least this long ago.
const LOCAL_READ_AGE: Duration = Duration::from_millis(100);
/// The raft term in each response header. Some clients take a server with a lower term for a stale one. No gateway is
/// stale, so all of them always report the same term.
const TERM: u64 = 1;

/// The identity and the limits of a gateway.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The store that hosts the gateway. Clients see it as the member's id.
    pub store: StoreId,
    /// The URL at which clients reach the gateway.
    pub url: String,
    /// The size limit of a write request. It is also the size of a fragment of a watch response.
    pub max_request_bytes: usize,
    /// The most compares of a Txn, and the most operations in each of its branches.
    pub max_txn_operations: usize,
    /// The most watches of all streams together.
    pub max_watchers: usize,
    /// The memory for recent events. The cache for watches that are further behind has the same size again.
    pub ring_bytes: usize,
    /// Whether a `serializable` Range may be stale, and reads at the nearest replica (E4).
    pub has_local_reads: bool,
    /// How often the gateway advances the GC safe point of etcd's keys (E15), and removes stale entries from the key
    /// lists of leases (X19). Servers take a quarter of `gc.life-time`, and at most a minute.
    pub history_period: Duration,
    /// The cluster version that is known to be reached. It gates new features (C17).
    pub level: Arc<AtomicU32>,
    /// Whether the gateway asks if its cluster is a standby (a read-only copy of another one), and then serves nothing
    /// (M10).
    pub checks_role: bool,
    /// The limits on the key ranges that the gateway reads for its watches.
    pub spans: SpanBounds,
}

/// The limits on a gateway's *spans*: the key ranges that it reads for all its watches (E18).
#[derive(Clone, Copy, Debug)]
pub struct SpanBounds {
    /// The most spans; at least 1. Each span polls the stores separately.
    pub most: usize,
    /// How long a span stays after its last watch has ended, and how often spans shrink to the watched keys.
    pub period: Duration,
}

impl Default for SpanBounds {
    fn default() -> Self {
        Self { most: 4, period: Duration::from_secs(30) }
    }
}

impl Config {
    /// Returns whether the cluster version allows *tickets*. A ticket is a record that lists a key under its lease
    /// before the key is put. So the put needs no two-phase commit, even if the lease lies in another region (X16).
    pub(crate) fn has_tickets(&self) -> bool {
        self.level.load(Ordering::Relaxed) >= level::TICKETS
    }

    /// Returns the most memory for the events of one revision. A single put always fits, with its previous value.
    pub(crate) fn max_revision_bytes(&self) -> usize {
        4 * self.ring_bytes.max(self.max_request_bytes)
    }
}

pub struct Context {
    pub config: Config,
    pub metrics: EtcdMetrics,
    pub leases: Leases,
    /// A queue for the writers of each key. It is used only with region leaders of release 0.3, which have no range
    /// locks.
    pub writers: Turns<Bytes>,
    /// Cached key counts for paginated Range requests, the newest first. Each response has the number of keys in its
    /// whole range, so without this cache each page would count them all again. Each entry has a timestamp, the range
    /// that follows a returned page, and the number of keys in that range (E4).
    pub counts: Mutex<VecDeque<(Timestamp, KeyRange, i64)>>,
    /// Counts the waiting callers of Lock and Campaign: each holds a clone until it has won, or its key is deleted
    /// (E12).
    pub candidates: Arc<()>,
    /// The revision at which the cluster's first gateway began. The value arrives when this gateway is ready to serve
    /// (E9).
    origin: Shared<oneshot::Receiver<i64>>,
    /// The cluster's epoch at which this gateway has last checked that the stored keys are fit to be served. A
    /// promotion of a standby changes the epoch, and the gateway then checks again (E9).
    adopted_epoch: AtomicU64,
}

impl Context {
    pub fn new(client: &Client, config: Config, metrics: EtcdMetrics, origin: oneshot::Receiver<i64>) -> Self {
        let client = if config.checks_role { client.only_in_primary() } else { client.with_unique_commits() };
        let leases = Leases::new(&client, config.cluster, LEASES).with_ttl_slack().with_sweep(config.history_period);
        Self {
            config,
            metrics,
            leases,
            writers: Turns::new(),
            counts: Mutex::default(),
            candidates: Arc::default(),
            origin: origin.shared(),
            adopted_epoch: AtomicU64::new(0),
        }
    }

    pub fn client(&self) -> &Client {
        self.leases.client()
    }

    pub fn host(&self) -> &Host<Mvcc> {
        self.client().host()
    }

    pub fn options() -> TxnOptions {
        TxnOptions { lock_ttl: Some(LOCK_TTL), ..TxnOptions::default() }
    }

    pub fn is_ready(&self) -> bool {
        self.origin().is_some() && !self.needs_adoption()
    }

    /// Returns whether the cluster has changed its role since this gateway has last adopted the stored keys.
    pub fn needs_adoption(&self) -> bool {
        self.client().known_epoch().0 != self.adopted_epoch.load(Ordering::Relaxed)
    }

    pub fn note_adoption(&self, epoch: Timestamp) {
        self.adopted_epoch.store(epoch.0, Ordering::Relaxed);
    }

    pub fn origin(&self) -> Option<i64> {
        self.origin.peek().copied().or_else(|| self.origin.clone().now_or_never())?.ok()
    }

    /// Waits until the gateway may serve. Returns the revision at which the cluster's first gateway began.
    pub async fn ready(&self) -> Result<i64, Error> {
        if self.client().is_standby() {
            return Err(Error::Standby);
        } else if let Some(origin) = self.origin() {
            return if self.needs_adoption() { Err(Error::NoLeader) } else { Ok(origin) };
        }
        let origin = self.host().before(self.host().now() + TIMEOUT, self.origin.clone()).await;
        origin.and_then(Result::ok).ok_or(Error::NoLeader)
    }

    /// Returns a snapshot at a new timestamp.
    pub async fn present(&self) -> Result<Snapshot, Error> {
        self.ready().await?;
        Ok(self.client().snapshot(self.client().timestamp().await?))
    }

    /// Returns a slightly stale snapshot that reads at the nearest replica. It has each write that this gateway has
    /// answered.
    pub async fn recent(&self) -> Result<Snapshot, Error> {
        self.ready().await?;
        Ok(self.client().recent_snapshot(LOCAL_READ_AGE).await?)
    }

    /// Returns the oldest revision that may be read. If `wanted` is below the result, it must be refused as compacted.
    ///
    /// A small number such as 1 means the whole history, so only Compact refuses it. But a real revision from before
    /// the first gateway began must come from another cluster, and is refused too (E9).
    pub async fn compacted(&self, present: &Snapshot, wanted: i64) -> Result<i64, txn::Error> {
        Ok(self.oldest(records::compacted(present.get(COMPACTED).await?), wanted))
    }

    /// Returns the oldest revision that may be read, like `compacted`, if the revision of the last Compact is known
    /// already.
    pub fn oldest(&self, compacted: i64, wanted: i64) -> i64 {
        match self.origin() {
            Some(origin) if wanted >= revision::LEAST_REAL => origin.max(compacted),
            _ => compacted,
        }
    }

    /// Returns whether a revision comes from the old primary that this cluster has replaced as a standby (M19). Such a
    /// revision may be as recent as this cluster's own, but it stands for other keys.
    pub fn is_foreign(&self, revision: i64) -> bool {
        self.client().known_band().is_some_and(|band| revision::is_outside(revision, band))
    }

    /// Returns the timestamp whose snapshot shows the keys at a revision. No key was written before the first gateway
    /// began, so an older revision reads at that moment.
    pub async fn timestamp_of(&self, revision: i64) -> Result<Timestamp, Error> {
        Ok(revision::timestamp(revision.max(self.ready().await?)))
    }

    pub fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let Config { cluster, store, .. } = self.config;
        Some(ResponseHeader { cluster_id: cluster.0, member_id: store.0, revision, raft_term: TERM })
    }

    /// Returns a header with the newest known revision. Use it only for a response that shows no key and no lease: at
    /// this revision, the key or the lease may already have changed (E17).
    pub fn newest_header(&self) -> Option<ResponseHeader> {
        self.header(revision::of(self.client().newest_timestamp()))
    }
}
