//! The reaper for the leases of our own clients (X15).
//!
//! Its watch costs a little work all the time, and most clusters have no such lease. So it starts only when a client
//! asks for the number of the leases, or when this store has a record of one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::IterRange;
use observe::{LeaseMetrics, Registry};
use parking_lot::Mutex;
use slog::Logger;
use store::StoreHandle;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use txn::{Client, Leases, Reaper};
use types::{ColumnFamily, KeyRange};

const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// The leases below `txn.lease-prefix`.
pub struct ClientLeases {
    store: StoreHandle,
    leases: Leases,
    is_asked: AtomicBool,
    reapers: Mutex<Vec<Reaper>>,
}

impl ClientLeases {
    pub(super) fn new(store: &StoreHandle, client: &Client, prefix: &str) -> Self {
        let leases = Leases::new(client, store.ident().cluster, prefix.to_owned().into());
        Self { store: store.clone(), leases, is_asked: AtomicBool::new(false), reapers: Mutex::default() }
    }

    /// Waits until the reaper is needed, and starts it. Call it when the cluster's kind is txn.
    pub async fn start_reaper(&self, metrics: LeaseMetrics, logger: &Logger) {
        while !self.is_asked.load(Ordering::Relaxed) && !self.may_have_records(&self.leases).await {
            sleep(LOOK_PERIOD).await;
        }
        self.reapers.lock().push(self.leases.start_reaper(metrics, logger));
    }

    /// The same for an earlier value of `txn.lease-prefix`. This reaper shows no metrics.
    pub async fn start_former_reaper(&self, prefix: String, logger: &Logger) {
        let leases = Leases::new(self.leases.client(), self.store.ident().cluster, prefix.into());
        while !self.may_have_records(&leases).await {
            sleep(LOOK_PERIOD).await;
        }
        let metrics = LeaseMetrics::new(&Registry::new(), self.store.ident().store);
        self.reapers.lock().push(leases.start_reaper(metrics, logger));
    }

    /// Reads the engine, and so wakes no region. A committed record may still be a lock, if its client has died.
    async fn may_have_records(&self, leases: &Leases) -> bool {
        let KeyRange { start, end } = leases.records().all_countdowns();
        let store = self.store.clone();
        let has_any = move |family: ColumnFamily| {
            let keys = store.engines().state.iter(family.into(), IterRange::new(mvcc::key::encode_range(&start, &end)));
            keys.and_then(|mut keys| keys.seek_to_first()).unwrap_or(true)
        };
        spawn_blocking(move || has_any(ColumnFamily::Lock) || has_any(ColumnFamily::Write)).await.unwrap_or(true)
    }

    /// The prefix of the records.
    pub fn prefix(&self) -> &Bytes {
        self.leases.records().prefix()
    }

    /// Lets the reaper start, also if this store has no record.
    pub(super) fn ask_for_reaper(&self) {
        self.is_asked.store(true, Ordering::Relaxed);
    }

    /// Zero until the reaper has counted.
    pub(super) fn count(&self) -> u64 {
        self.leases.records().counted.load(Ordering::Relaxed) as u64
    }

    /// Why leases stay after their time, if they do.
    pub fn trouble(&self) -> Option<String> {
        self.reapers.lock().iter().find_map(Reaper::trouble)
    }
}
