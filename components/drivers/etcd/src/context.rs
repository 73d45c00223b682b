//! What all requests of a front (an etcd gateway) share: its client, its settings, and the bounds of its history.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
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
/// The locks of a dead server stop all watches until they expire (E6).
const LOCK_TTL: Duration = Duration::from_secs(1);
/// A local read shows each write that has returned so long before.
const LOCAL_READ_AGE: Duration = Duration::from_millis(100);
/// Some clients take a server with a lower term for a stale one. No front is stale, so all name one term for ever.
const TERM: u64 = 1;

/// The identity and the bounds of a front.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The cluster.
    pub cluster: ClusterId,
    /// The store of the front. Clients see it as the member's id.
    pub store: StoreId,
    /// Where clients reach the front.
    pub url: String,
    /// The largest write, and the size of a fragment of a watch.
    pub max_request_bytes: usize,
    /// The most compares of a Txn, and the most operations in each of its branches.
    pub max_txn_operations: usize,
    /// The most watches of all streams.
    pub max_watchers: usize,
    /// The memory for recent events. Watches that are further behind share as much again.
    pub ring_bytes: usize,
    /// Whether a `serializable` Range may be stale, and reads at the nearest replica (E4).
    pub has_local_reads: bool,
    /// How often the front moves the history point (E15), and sweeps the lists of leases (X19). It must be well below
    /// the life time of old versions.
    pub history_period: Duration,
    /// The level that the cluster is known to have reached (C17).
    pub level: Arc<AtomicU32>,
    /// Whether the front asks for the cluster's role, and serves nothing in a standby (M10).
    pub checks_role: bool,
    /// The ranges of keys that the front reads for its watches.
    pub spans: SpanBounds,
}

/// The bounds of a front's spans (E18).
#[derive(Clone, Copy, Debug)]
pub struct SpanBounds {
    /// The most spans, at least one. Each has its own rounds of polls.
    pub most: usize,
    /// A span stays so long after its last watch, and spans shrink so often.
    pub period: Duration,
}

impl Default for SpanBounds {
    fn default() -> Self {
        Self { most: 4, period: Duration::from_secs(30) }
    }
}

impl Config {
    pub(crate) fn has_tickets(&self) -> bool {
        self.level.load(Ordering::Relaxed) >= level::TICKETS
    }

    /// The most memory for the events of one revision. A single put always fits, with its previous value.
    pub(crate) fn max_revision_bytes(&self) -> usize {
        4 * self.ring_bytes.max(self.max_request_bytes)
    }
}

pub struct Context {
    pub config: Config,
    pub metrics: EtcdMetrics,
    pub leases: Leases,
    /// Under a leader of release 0.3, the writers of one key wait here.
    pub writers: Turns<Bytes>,
    /// How many keys follow the last pages that were given out, the newest first (E4).
    pub counts: Mutex<VecDeque<(Timestamp, KeyRange, i64)>>,
    /// Each caller of a lock holds a clone, until it has won or its key has gone (E12).
    pub candidates: Arc<()>,
    /// The revision at which the first front began. It comes when this front may serve (E9).
    origin: Shared<oneshot::Receiver<i64>>,
}

impl Context {
    pub fn new(client: &Client, config: Config, metrics: EtcdMetrics, origin: oneshot::Receiver<i64>) -> Self {
        let client = if config.checks_role { client.only_in_primary() } else { client.with_unique_commits() };
        let leases = Leases::new(&client, config.cluster, LEASES).with_credit().with_sweep(config.history_period);
        Self {
            config,
            metrics,
            leases,
            writers: Turns::new(),
            counts: Mutex::default(),
            candidates: Arc::default(),
            origin: origin.shared(),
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
        self.origin().is_some()
    }

    pub fn origin(&self) -> Option<i64> {
        self.origin.peek().copied().or_else(|| self.origin.clone().now_or_never())?.ok()
    }

    /// Waits until the front may serve. Gives the revision at which the first front began.
    pub async fn ready(&self) -> Result<i64, Error> {
        if self.client().is_standby() {
            return Err(Error::Standby);
        } else if let Some(origin) = self.origin() {
            return Ok(origin);
        }
        let origin = self.host().before(self.host().now() + TIMEOUT, self.origin.clone()).await;
        origin.and_then(Result::ok).ok_or(Error::NoLeader)
    }

    /// The data at a new timestamp.
    pub async fn present(&self) -> Result<Snapshot, Error> {
        self.ready().await?;
        Ok(self.client().snapshot(self.client().timestamp().await?))
    }

    /// Recent data at the nearest replica. They have each write that this front has answered.
    pub async fn recent(&self) -> Result<Snapshot, Error> {
        self.ready().await?;
        Ok(self.client().recent_snapshot(LOCAL_READ_AGE).await?)
    }

    /// A request for a revision below the result is refused as compacted. A small number still means the whole history,
    /// but a real revision from before the first front is one of another cluster (E9).
    pub async fn compacted(&self, present: &Snapshot, wanted: i64) -> Result<i64, txn::Error> {
        Ok(self.oldest(records::compacted(present.get(COMPACTED).await?), wanted))
    }

    /// The same for a record of Compact that is read already.
    pub fn oldest(&self, compacted: i64, wanted: i64) -> i64 {
        match self.origin() {
            Some(origin) if wanted >= revision::LEAST_REAL => origin.max(compacted),
            _ => compacted,
        }
    }

    /// The timestamp that shows the keys at a revision. No key was written before the first front began, so an older
    /// revision is as good as that moment.
    pub async fn timestamp_of(&self, revision: i64) -> Result<Timestamp, Error> {
        Ok(revision::timestamp(revision.max(self.ready().await?)))
    }

    pub fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let Config { cluster, store, .. } = self.config;
        Some(ResponseHeader { cluster_id: cluster.0, member_id: store.0, revision, raft_term: TERM })
    }

    /// Only for an answer that shows no key and no lease: other requests may have raised this revision since (E17).
    pub fn newest_header(&self) -> Option<ResponseHeader> {
        self.header(revision::of(self.client().newest_timestamp()))
    }
}
