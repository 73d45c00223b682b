//! The stores that say that they are slow, and when they are trusted again (B7).

use std::collections::BTreeMap;
use std::time::Duration;

use types::{Instant, StoreId};

use crate::table::ClusterState;

/// A store is trusted again after so long without the word "slow". Each relapse doubles the time.
const FIRST_RECOVERY: Duration = Duration::from_secs(60);
/// The longest recovery. A store that was trusted for as long has no relapse, and begins anew.
const LONGEST_RECOVERY: Duration = Duration::from_secs(60 * 60);

/// How a store stands with its speed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slowness {
    /// It is trusted.
    Normal,
    /// It was slow a short while ago, and gets no leaders yet.
    Recovering,
    /// It says that it is slow, and loses its leaders.
    Slow,
    /// It says that it is slow, and so do too many others. So the cause is the load, and it keeps its leaders.
    Overloaded,
}

impl Slowness {
    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Recovering => "recovering",
            Self::Slow => "slow",
            Self::Overloaded => "overloaded",
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Suspect {
    /// `None` while it says that it is slow.
    trusted_from: Option<Instant>,
    /// The length of its last recovery; zero before the first one.
    recovery: Duration,
}

/// The stores that are slow, or were so lately.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlowStores {
    suspects: BTreeMap<StoreId, Suspect>,
    /// How many connected stores say that they are slow.
    pub(crate) saying: usize,
    /// How many stores may lose their leaders for that.
    pub(crate) most: usize,
}

impl SlowStores {
    /// Takes a store's heartbeat, which the cluster has already.
    pub(crate) fn heard(&mut self, now: Instant, cluster: &ClusterState, store: StoreId, is_slow: bool) {
        let is_overload = self.is_overload();
        if is_slow {
            let new = Suspect { trusted_from: None, recovery: Duration::ZERO };
            self.suspects.entry(store).or_insert(new).trusted_from = None;
        } else if let Some(suspect) = self.suspects.get_mut(&store).filter(|suspect| suspect.trusted_from.is_none()) {
            // An overload is not the store's fault.
            if !is_overload {
                suspect.recovery = (2 * suspect.recovery).clamp(FIRST_RECOVERY, LONGEST_RECOVERY);
            }
            suspect.trusted_from = Some(if is_overload { now } else { now + suspect.recovery });
        }
        self.suspects.retain(|store, suspect| {
            cluster.store(*store).is_some()
                && suspect.trusted_from.is_none_or(|from| now.since(from) < LONGEST_RECOVERY)
        });
        let is_connected = |store: StoreId| cluster.store(store).is_some_and(|store| store.is_connected(now));
        let says_so = |(store, suspect): &(&StoreId, &Suspect)| suspect.trusted_from.is_none() && is_connected(**store);
        self.saying = self.suspects.iter().filter(says_so).count();
        self.most = (cluster.stores().len() / 10).max(1);
    }

    pub(crate) fn is_overload(&self) -> bool {
        self.saying > self.most
    }

    pub(crate) fn slowness(&self, now: Instant, store: StoreId) -> Slowness {
        match self.suspects.get(&store).map(|suspect| suspect.trusted_from) {
            Some(None) if self.is_overload() => Slowness::Overloaded,
            Some(None) => Slowness::Slow,
            Some(Some(from)) if now < from => Slowness::Recovering,
            Some(Some(_)) | None => Slowness::Normal,
        }
    }
}
