//! A reaper's side of the seats (X20). Only the holder of a seat watches the leases and counts their time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use layer::Target;
use mvcc::key;
use parking_lot::Mutex;
use proto::txn::{SeatRequest, SeatResponse};
use types::{Instant, planted};

use super::registry::Leases;

/// The pause between two questions: a third of the silence after which the leader gives a seat or a turn away.
pub const ASKING_PERIOD: Duration = Duration::from_secs(mvcc::REAPER_SILENCE.as_secs() / 3);
/// Longer than an election, so that an election does not make all reapers count.
const TIMEOUT: Duration = Duration::from_secs(5);
const LOCATE_TIMEOUT: Duration = Duration::from_millis(250);

/// A reaper, with the cluster's epoch at the beginning of its count (M10). The default is no reaper.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Counter {
    pub reaper: u64,
    pub epoch: u64,
}

/// What one reaper knows of its seat.
pub struct Seat {
    leases: Leases,
    /// Names the reaper at the leaders. It is never zero, and new at each start.
    reaper: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// From 1 on, or zero without a seat.
    number: u32,
    held_since: Option<Instant>,
    /// The number of leases in the leader's last answer.
    leases: usize,
    is_stuck: bool,
    /// The highest epoch that a leader has named.
    epoch: u64,
}

impl Seat {
    pub fn new(leases: &Leases) -> Self {
        let reaper = leases.client.host().executor().seed() | 1 << 63;
        Self { leases: leases.clone(), reaper, state: Mutex::default() }
    }

    /// From 1 on, or zero without a seat.
    pub fn number(&self) -> u32 {
        self.state.lock().number
    }

    /// Names a count that begins now.
    pub fn counter(&self) -> Counter {
        Counter { reaper: self.reaper, epoch: self.state.lock().epoch }
    }

    pub fn is_held(&self) -> bool {
        self.number() > 0
    }

    /// For work that the cluster needs only once. This is advice: two reapers may believe it for a while, or none.
    pub fn is_first(&self) -> bool {
        self.number() == 1
    }

    /// How many leases the holders count.
    pub fn leases(&self) -> usize {
        self.state.lock().leases
    }

    /// A reaper whose watch is stuck does not ask. So it keeps its counts, and leaves its seat to one that may work.
    pub fn set_stuck(&self, is_stuck: bool) {
        self.state.lock().is_stuck = is_stuck;
    }

    /// Asks the first leader of the countdowns for a seat. Without an answer each reaper counts: the leader may be of a
    /// release without seats.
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
        // These questions are no traffic, so quiet regions still merge (T6).
        let cluster = client.cluster().in_background().with_timeout(TIMEOUT);
        let answer = if is_stuck { None } else { cluster.call(&key, request).await.ok() };
        let SeatResponse { seat, leases, epoch } = answer.unwrap_or(unanswered);
        planted!("unseated-grants-unbounded", leases = 0);
        let mut state = self.state.lock();
        state.number = seat;
        state.epoch = state.epoch.max(epoch);
        state.held_since = (seat > 0).then(|| held_since.unwrap_or(host.now()));
        state.leases = leases as usize;
    }

    /// Keeps the seat for ever.
    pub async fn keep(&self) {
        loop {
            self.leases.client.host().sleep(ASKING_PERIOD).await;
            self.ask().await;
        }
    }

    /// Whether this store leads the first region of the countdowns.
    async fn is_at_leader(&self) -> bool {
        let host = self.leases.client.host();
        let target = Target::at(key::encode(&self.leases.records.all_countdowns().start), host.now() + LOCATE_TIMEOUT);
        let Ok(region) = host.locate(&target).await else { return false };
        host.led(&region.range.start, 1).first().is_some_and(|led| led.region.id == region.id)
    }
}
