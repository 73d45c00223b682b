//! The stores that are away, or have only just returned (B10).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Instant, StoreId};

/// A store gets leaders again so long after its return. client-go avoids a store for up to 30 s after a failed request.
pub const RETURN_DELAY: Duration = Duration::from_secs(35);

/// The stores that other stores do not hear. These notice a failure within an election timeout, long before the
/// coordinator does.
#[derive(Clone, Debug, Default)]
pub(crate) struct Absences {
    /// The silent neighbours that each store has named last.
    named: BTreeMap<StoreId, BTreeSet<StoreId>>,
    /// For each store that is away, the stores that have lost it since its last heartbeat.
    missed_by: BTreeMap<StoreId, BTreeSet<StoreId>>,
    /// From when on each returned store may get leaders.
    leads_from: BTreeMap<StoreId, Instant>,
}

impl Absences {
    /// Takes the silent neighbours that a store names. Only a new name counts, so a lasting cut does not bar a store
    /// for ever.
    pub(crate) fn hear_neighbours(&mut self, now: Instant, witness: StoreId, silent: BTreeSet<StoreId>) {
        let before = self.named.remove(&witness).unwrap_or_default();
        // A store that was cut off itself has lost all others.
        if !self.is_away(witness) {
            for store in silent.difference(&before) {
                self.missed_by.entry(*store).or_default().insert(witness);
            }
        }
        for store in before.difference(&silent) {
            let Some(witnesses) = self.missed_by.get_mut(store) else { continue };
            witnesses.remove(&witness);
            if witnesses.is_empty() {
                self.hear(now, *store, None);
            }
        }
        self.named.insert(witness, silent);
    }

    /// Takes a sign of life of a store, and the time since its restart.
    pub(crate) fn hear(&mut self, now: Instant, store: StoreId, since_restart: Option<Duration>) {
        let was_away = self.missed_by.remove(&store).is_some();
        let since_return = if was_away { Some(Duration::ZERO) } else { since_restart };
        if let Some(left) = since_return.and_then(|since| RETURN_DELAY.checked_sub(since)) {
            let from = self.leads_from.entry(store).or_insert(now);
            *from = (now + left).max(*from);
        }
    }

    pub(crate) fn forget(&mut self, store: StoreId) {
        self.named.remove(&store);
        self.missed_by.remove(&store);
        self.leads_from.remove(&store);
    }

    pub(crate) fn is_away(&self, store: StoreId) -> bool {
        self.missed_by.contains_key(&store)
    }

    /// For how long a store that has returned should still get no leaders.
    pub(crate) fn delay_left(&self, now: Instant, store: StoreId) -> Option<Duration> {
        self.leads_from.get(&store).filter(|from| now < **from).map(|from| from.since(now))
    }
}
