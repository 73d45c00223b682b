//! Asks for a *reaper slot*, and keeps it (X20).
//!
//! Each store runs a *reaper*, the task that revokes expired leases. If all of them watched the leases' TTL records
//! (`countdowns`), each grant would cost work at every store. So the region leader of the first TTL record hands out
//! three slots, and only their holders track expiry.

use std::sync::atomic::Ordering;
use std::time::Duration;

use layer::Target;
use mvcc::key;
use parking_lot::Mutex;
use proto::txn::{SeatRequest, SeatResponse};
use types::{Instant, planted};

use super::registry::Leases;

/// The pause between two requests that renew a reaper slot, or the right to revoke one lease. The leader gives either
/// away after three such periods without a request.
pub const ASKING_PERIOD: Duration = Duration::from_secs(mvcc::REAPER_SILENCE.as_secs() / 3);
/// The timeout of a request for a slot. A reaper without an answer tracks expiry, so the timeout is longer than an
/// election: otherwise each election would make all reapers do that work.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for finding the region of the first TTL record.
const LOCATE_TIMEOUT: Duration = Duration::from_millis(250);

/// Identifies a reaper in its requests about a lease. The default value means that the caller is no reaper.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Counter {
    pub reaper: u64,
    /// The cluster's epoch when the reaper began to count down the leases' TTLs. The epoch is a number that rises when
    /// the cluster changes its role between primary and standby. A leader allows no revoke to a reaper that began in an
    /// earlier epoch, because the lease's owner may have sent its keep-alives to the other cluster (M10).
    pub epoch: u64,
}

/// What one reaper knows of its slot.
pub struct ReaperSlot {
    leases: Leases,
    /// The reaper's random id, by which the leaders know it. The id is never zero, and is new at each start.
    reaper: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of the slot, from 1 on, or zero without a slot.
    number: u32,
    /// Since when the reaper has held a slot without a break. The leader prefers the longest holders.
    held_since: Option<Instant>,
    /// The number of leases in the leader's last answer.
    leases: usize,
    /// Whether the reaper's watch of the TTL records has stopped advancing.
    is_stuck: bool,
    /// The highest epoch of the cluster that a leader has reported.
    epoch: u64,
}

impl ReaperSlot {
    pub fn new(leases: &Leases) -> Self {
        let reaper = leases.client.host().executor().seed() | 1 << 63;
        Self { leases: leases.clone(), reaper, state: Mutex::default() }
    }

    /// Returns the number of the slot, from 1 on, or zero without a slot.
    pub fn number(&self) -> u32 {
        self.state.lock().number
    }

    /// Returns the reaper's id with the present epoch. The reaper calls this when it begins to count down the TTLs.
    pub fn counter(&self) -> Counter {
        Counter { reaper: self.reaper, epoch: self.state.lock().epoch }
    }

    pub fn is_held(&self) -> bool {
        self.number() > 0
    }

    /// Returns whether this reaper has the first slot, which does the work that the cluster needs only once. This is
    /// only a hint: for a while, two reapers may believe that they have it, or none.
    pub fn is_first(&self) -> bool {
        self.number() == 1
    }

    /// Returns how many leases the holders of the slots track.
    pub fn leases(&self) -> usize {
        self.state.lock().leases
    }

    /// Notes whether the reaper's watch is stuck. A stuck reaper stops asking for its slot, so the leader gives the
    /// slot to a reaper that may work. The stuck reaper acts as if it had got no answer: it goes on tracking expiry,
    /// and keeps the deadlines of its leases.
    pub fn set_stuck(&self, is_stuck: bool) {
        self.state.lock().is_stuck = is_stuck;
    }

    /// Drops the slot, until the next request for it.
    pub fn give_up(&self) {
        let mut state = self.state.lock();
        (state.number, state.held_since) = (0, None);
    }

    /// Asks the leader of the first TTL record whether this store is one of the three that track expiry. Without an
    /// answer, the store tracks expiry anyway: the leader may run a release without slots.
    pub async fn ask(&self) {
        let Leases { client, records, .. } = &self.leases;
        let host = client.host();
        let is_at_leader = self.is_at_leader().await;
        let (held_since, is_stuck) = {
            let state = self.state.lock();
            (state.held_since, state.is_stuck)
        };
        let key = records.all_countdowns().start;
        let request = SeatRequest {
            key: key.clone(),
            reaper: self.reaper,
            is_at_leader,
            counted_ms: held_since.map_or(0, |since| host.now().since(since).as_millis() as u64),
            leases: records.counted.load(Ordering::Relaxed) as u64,
        };
        let unanswered = SeatResponse { seat: if is_at_leader { 1 } else { 2 }, leases: request.leases, epoch: 0 };
        // Background requests do not count as traffic, so quiet regions still merge (T6).
        let cluster = client.cluster().in_background().with_timeout(TIMEOUT);
        let answer = if is_stuck { None } else { cluster.call(&key, request).await.ok() };
        let SeatResponse { seat: slot, leases, epoch } = answer.unwrap_or(unanswered);
        planted!("unseated-grants-unbounded", leases = 0);
        let mut state = self.state.lock();
        state.number = slot;
        state.epoch = state.epoch.max(epoch);
        state.held_since = (slot > 0).then(|| held_since.unwrap_or(host.now()));
        state.leases = leases as usize;
    }

    /// Repeats the request for the slot each second. Never returns.
    pub async fn keep(&self) {
        loop {
            self.leases.client.host().sleep(ASKING_PERIOD).await;
            self.ask().await;
        }
    }

    /// Returns whether this store leads the region of the first TTL record.
    async fn is_at_leader(&self) -> bool {
        let host = self.leases.client.host();
        let target = Target::at(key::encode(&self.leases.records.all_countdowns().start), host.now() + LOCATE_TIMEOUT);
        let Ok(region) = host.locate(&target).await else { return false };
        host.led(&region.range.start, 1).first().is_some_and(|led| led.region.id == region.id)
    }
}
