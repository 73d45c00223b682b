//! What a store tells of the collection of old versions: its safe points, and the locks that they have passed.

use std::sync::Arc;
use std::time::Duration;

use ::region::Role;
use engine::{EngineError, IterRange};
use mvcc::Mvcc;
use mvcc::record::Lock;
use overview::collection::{Collection, StaleLocks};
use overview::watches::Watches;
use parking_lot::Mutex;
use services::kv::Transactions;
use slog::{Logger, warn};
use store::{LayerHandle, StoreHandle};
use tokio::time::sleep;
use types::{ClusterKind, ColumnFamily, Instant, KeyRange, RegionId, Timestamp};

use super::MAX_IDS;

/// The longest pause between two searches for locks. A short life time makes the pause shorter.
const PAUSE: Duration = Duration::from_secs(60);

/// Most locks that one search reads.
const MAX_LOCKS: usize = 1 << 20;

/// Watches the collection at one store. Cheap to clone.
#[derive(Clone)]
pub struct CollectionStatus {
    store: StoreHandle,
    transactions: Transactions,
    front: Option<etcd::Front>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    /// When the store was first seen to serve transactions.
    since: Option<Instant>,
    stale_locks: StaleLocks,
}

impl CollectionStatus {
    /// For a store that serves transactions, or may come to serve them.
    pub fn new(store: StoreHandle, transactions: Transactions) -> Self {
        Self { store, transactions, front: None, seen: Arc::default() }
    }

    /// Also tells the troubles of the store's etcd front.
    #[must_use]
    pub(crate) fn with(self, front: Option<etcd::Front>) -> Self {
        Self { front, ..self }
    }

    /// Searches for locks below the GC safe point, again and again. Reads the engine and the memory directly, and so
    /// wakes no region.
    pub async fn watch(self, logger: Logger) {
        while self.store.kind() != ClusterKind::Raw {
            let Some((config, tasks)) = self.transactions.tasks() else {
                sleep(Duration::from_secs(1)).await;
                continue;
            };
            self.seen.lock().since.get_or_insert(self.store.now());
            let status = self.clone();
            let safe_point = tasks.gc_status().safe_points.gc;
            match tokio::task::spawn_blocking(move || {
                stale_locks(&status.store, status.transactions.layer(), safe_point)
            })
            .await
            {
                Ok(Ok(found)) => self.seen.lock().stale_locks = found,
                Ok(Err(error)) => warn!(logger, "the search for old locks failed"; "reason" => %error),
                Err(_runtime_ends) => return,
            }
            sleep(PAUSE.min(config.life_time / 4)).await;
        }
    }

    /// `None` without a stream of a watch.
    pub(super) fn watches(&self) -> Option<Watches> {
        self.transactions.streams().status()
    }

    /// `None` until the store serves transactions.
    pub(super) fn now(&self) -> Option<Collection> {
        let (config, tasks) = self.transactions.tasks()?;
        let status = tasks.gc_status();
        let seen = self.seen.lock();
        let leases = self.transactions.leases();
        Some(Collection {
            gc_safe_point: status.safe_points.gc.get(),
            txn_safe_point: status.safe_points.txn.get(),
            age_seconds: status.age.map(|age| age.as_secs()),
            serving_seconds: seen.since.map_or(0, |since| self.store.now().since(since).as_secs()),
            life_time_seconds: config.life_time.as_secs(),
            walks: config.walks,
            is_held_back: tasks.is_held_back(),
            last_error: status.trouble,
            last_gc_error: tasks.last_gc_error(),
            stale_locks: seen.stale_locks.clone(),
            lease_trouble: self.front.as_ref().and_then(etcd::Front::lease_trouble).or_else(|| leases.trouble()),
            lease_prefix: Some(String::from_utf8_lossy(leases.prefix()).into_owned()),
            etcd_trouble: self.front.as_ref().and_then(etcd::Front::trouble),
        })
    }
}

fn stale_locks(
    store: &StoreHandle,
    layer: &LayerHandle<Mvcc>,
    safe_point: Timestamp,
) -> Result<StaleLocks, EngineError> {
    let is_stale = |lock: &[u8]| Lock::decode(lock).is_ok_and(|lock| lock.start_ts < safe_point);
    let mut found = StaleLocks::default();
    let mut note = |region: RegionId| {
        found.count += 1;
        if found.regions.len() < MAX_IDS {
            found.regions.insert(region.0);
        }
    };
    let range = IterRange { skip_cache: true, ..IterRange::new(KeyRange::all()) };
    let mut locks = store.engines().state.iter(ColumnFamily::Lock.into(), range)?;
    let mut read = 0;
    let mut is_on_lock = locks.seek_to_first()?;
    while is_on_lock && read < MAX_LOCKS {
        // A follower may not have applied the end of a lock yet.
        if is_stale(locks.value())
            && let Some(led) = store.region_at(locks.key()).filter(|view| view.role == Role::Leader)
        {
            note(led.descriptor.id);
        }
        read += 1;
        is_on_lock = locks.next()?;
    }
    for (region, memory) in layer.memories() {
        memory.unstored_locks().iter().filter(|(_, lock)| is_stale(lock)).for_each(|_| note(region));
    }
    Ok(found)
}
