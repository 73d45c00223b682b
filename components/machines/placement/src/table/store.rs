//! A store as placement sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{Instant, StoreId};

use super::location::Location;

/// A store that was silent for longer gets no new peers and no leaders.
pub const DISCONNECTED_AFTER: Duration = Duration::from_secs(20);

/// A store with fewer regions is young, and is not low on space while it has [`YOUNG_STORE_FREE_BYTES`] free. Other
/// files fill its disk, as on a laptop, and a first cluster there must be able to move regions. pd-server has such a
/// rule too.
pub const YOUNG_STORE_REGIONS: u64 = 100;

/// See [`YOUNG_STORE_REGIONS`].
pub const YOUNG_STORE_FREE_BYTES: u64 = 8 << 30;

/// Labels with which a store excludes ordinary regions.
const EXCLUSIVE_LABEL: &str = "exclusive";
const EXCLUSIVE_PREFIX: char = '$';

/// Whether these labels keep a store for the system region (C4).
pub fn is_for_coordinator(labels: &BTreeMap<String, String>) -> bool {
    labels.get(EXCLUSIVE_LABEL).is_some_and(|value| value == "coordinator")
}

/// What a store's heartbeat says of its load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreLoad {
    /// Size of its disk in bytes; zero when unknown.
    pub capacity_bytes: u64,
    /// Free on its disk, in bytes.
    pub available_bytes: u64,
    /// The size of its own files, in bytes.
    pub data_bytes: u64,
    /// How many regions have a peer on it, by its own count.
    pub region_count: u64,
    /// Snapshots that it sends.
    pub sending_snapshots: u64,
    /// Snapshots that it receives or applies.
    pub receiving_snapshots: u64,
    /// Whether it cannot keep up.
    pub is_busy: bool,
    /// Whether it is stopping.
    pub is_stopping: bool,
    /// Whether its writes wait too long (B7).
    pub is_slow: bool,
    /// The time since its restart; `None` after its first start (B10).
    pub since_restart: Option<Duration>,
}

/// A store of the cluster that was not removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreState {
    /// Its id.
    pub id: StoreId,
    /// Where it stands and what it is for.
    pub labels: BTreeMap<String, String>,
    /// Whether it was told to leave.
    pub is_leaving: bool,
    /// When it was heard of last; at the latest, when this placement began.
    pub heard: Instant,
    /// Its newest load; `None` before its first heartbeat.
    pub load: Option<StoreLoad>,
    /// Since when much of its disk has been taken by data that its regions no longer have (B5).
    pub(crate) stale_since: Option<Instant>,
    pub(crate) location: Location,
    is_exclusive: bool,
}

impl StoreState {
    /// A store that has not reported, with its location by the labels that `levels` names.
    pub(crate) fn new(id: StoreId, labels: BTreeMap<String, String>, levels: &[String], heard: Instant) -> Self {
        let location = Location::of(levels, &labels);
        let store =
            Self { id, labels, is_leaving: false, heard, load: None, stale_since: None, location, is_exclusive: false };
        let is_exclusive = store.exclusive_labels().next().is_some();
        Self { is_exclusive, ..store }
    }

    /// How long it has been silent.
    pub fn silence(&self, now: Instant) -> Duration {
        now.since(self.heard)
    }

    /// Whether it was heard of lately.
    pub fn is_connected(&self, now: Instant) -> bool {
        self.silence(now) <= DISCONNECTED_AFTER
    }

    /// Whether the store takes only the regions of rules that name its exclusive labels.
    pub fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    pub(crate) fn is_for_coordinator(&self) -> bool {
        self.is_exclusive && is_for_coordinator(&self.labels)
    }

    pub(crate) fn exclusive_labels(&self) -> impl Iterator<Item = &str> {
        self.labels
            .keys()
            .map(String::as_str)
            .filter(|key| *key == EXCLUSIVE_LABEL || key.starts_with(EXCLUSIVE_PREFIX))
    }

    /// The size of its disk; zero when unknown.
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.load.map_or(0, |load| load.capacity_bytes)
    }

    /// The part of its disk that is not free.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.load.map_or(0, |load| load.capacity_bytes.saturating_sub(load.available_bytes))
    }

    /// Whether its disk is full. It then refuses writes, and gives its leaders away (D18).
    pub(crate) fn is_full(&self) -> bool {
        self.load.is_some_and(|load| load.capacity_bytes > 0 && load.available_bytes == 0)
    }

    /// Whether so much of its disk is used, in percent, that it should get no more.
    pub fn is_low_on_space(&self, low_space_percent: u64) -> bool {
        self.is_low_on_space_with(low_space_percent, 0)
    }

    /// The same, after so many more bytes have come.
    pub fn is_low_on_space_with(&self, low_space_percent: u64, coming_bytes: u64) -> bool {
        let Some(load) = self.load.filter(|load| load.capacity_bytes > 0) else { return false };
        let available = load.available_bytes.saturating_sub(coming_bytes);
        // Then its own log takes what is left, if anything is.
        if available == 0 {
            return true;
        }
        if load.region_count < YOUNG_STORE_REGIONS && available > YOUNG_STORE_FREE_BYTES {
            return false;
        }
        let used = load.capacity_bytes.saturating_sub(available);
        u128::from(used) * 100 > u128::from(load.capacity_bytes) * u128::from(low_space_percent)
    }

    /// Its location at a level; empty when it does not say.
    pub fn label(&self, key: &str) -> &str {
        self.labels.get(key).map_or("", String::as_str)
    }
}
