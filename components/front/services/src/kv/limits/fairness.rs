//! Keeps a busy user from filling a server's queues, while another user is active (J20).
//!
//! Each user has two *lanes*: one for scans, and one for all other requests. A lane has a *window*, which limits the
//! work that runs at a time. The work is measured in *units*, and a small request is one unit. Requests beyond the
//! window wait in the lane, in their order. So the request of another user finds only one window of work ahead of it in
//! the store, and not the busy user's whole backlog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rights::Rights;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;
use tokio::time::timeout;
use types::RequestError;

use super::admission::{Admission, Ticket};
use crate::config::KvConfig;

/// A user counts as active for this time after a request.
const ACTIVE_MS: u64 = 10_000;
/// A write counts as one more unit for each 8 KiB.
const BYTES_PER_UNIT: usize = 8 << 10;
/// A scan counts as one unit for each `MS_PER_UNIT` of the mean duration of the user's last scans, and as at most
/// `MAX_SCAN_UNITS`.
const MS_PER_UNIT: u64 = 2;
const MAX_SCAN_UNITS: u64 = 32;
/// A write of a range counts as this many units.
const RANGE_UNITS: usize = 8;
/// Time is divided into periods, and a running request counts in the window for one to two of them. After that it
/// probably waits for a transaction's lock or for a raft leader, and must not block the user's other requests. In a
/// lane of scans, the period grows with the duration of the scans, up to `MAX_PERIOD_MS`.
const PERIOD_MS: u64 = 250;
const MAX_PERIOD_MS: u64 = 5000;
/// One lane takes at most this many eighths of the server's limits of requests and bytes. That holds for a user who is
/// alone too, because another user may come at any moment.
const EIGHTHS_OF_BOUNDS: usize = 3;
/// When this many users have lanes, the lanes without a request are dropped.
const MAX_USERS: usize = 4096;

/// Returns the time in milliseconds, by a coarse clock that is cheap to read. It moves in steps of a few milliseconds.
#[inline]
fn now_ms() -> u64 {
    let now = clock_gettime(ClockId::MonotonicCoarse);
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

/// The class of a request, which decides its lane and its units.
#[derive(Clone, Copy)]
pub(crate) enum Cost {
    /// The request never waits here. It ends a transaction, keeps something alive, or is meant to wait elsewhere.
    Free,
    /// The request reads or writes single keys.
    Keys,
    /// The request may write, and covers a range.
    Range,
    /// The request reads a range.
    Scan,
}

/// The lanes of all users.
pub(crate) struct Fairness {
    admission: Arc<Admission>,
    config: KvConfig,
    users: Arc<Mutex<Users>>,
}

#[derive(Default)]
struct Users {
    lanes: BTreeMap<Arc<str>, [Arc<Lane>; 2]>,
    /// The user of the last request, with its lanes.
    last: Option<(Arc<str>, [Arc<Lane>; 2])>,
    /// The time until which the user in `last` is active. The next field has that time for all other users.
    last_active_until: u64,
    other_active_until: u64,
}

struct Lane {
    load: Mutex<Load>,
    /// The first waiting request holds this mutex, and the others wait for the mutex in order.
    first: tokio::sync::Mutex<()>,
    freed: Notify,
}

#[derive(Default)]
struct Load {
    /// The units of the running requests: first of those that began in this period, then of those that began in the
    /// period before.
    running: [usize; 2],
    period: u64,
    period_end: u64,
    waiting: usize,
    /// The number of requests that wait or run. `bytes` is what they write.
    requests: usize,
    bytes: usize,
    /// The moving average of the duration of scans. It is `None` in the lane for other requests.
    scan_ms: Option<u64>,
}

/// A running request's slot in the window. Dropping it frees the slot.
pub(crate) struct WindowSlot {
    lane: Arc<Lane>,
    units: usize,
    bytes: usize,
    period: u64,
    began: u64,
}

/// A waiting request's place in the queue of its lane. Dropping it leaves the queue.
pub(crate) struct Waiter {
    lane: Arc<Lane>,
    users: Arc<Mutex<Users>>,
    user: Arc<str>,
    window: usize,
    cost: Cost,
    bytes: usize,
    _ticket: Ticket,
}

/// Says whether a request may begin now, must wait, or is refused.
pub(crate) enum Entry {
    Now(Option<WindowSlot>),
    Later(Box<Waiter>),
    Never(RequestError),
}

impl Fairness {
    pub(crate) fn new(admission: &Arc<Admission>, config: KvConfig) -> Self {
        Self { admission: Arc::clone(admission), config, users: Arc::default() }
    }

    /// Decides when a request that writes `bytes` may begin. The user root has no window, but its requests make it an
    /// active user, so that the windows of the others apply.
    #[inline]
    pub(crate) fn enter(&self, rights: &Rights, cost: Cost, bytes: usize) -> Entry {
        match rights.shared_user() {
            Some(user) => self.enter_user(user, if rights.is_root() { Cost::Free } else { cost }, bytes, now_ms()),
            None => Entry::Now(None),
        }
    }

    fn enter_user(&self, user: &Arc<str>, cost: Cost, bytes: usize, now: u64) -> Entry {
        let mut users = self.users.lock();
        let lanes = users.note(user, now);
        if matches!(cost, Cost::Free) {
            return Entry::Now(None);
        }
        let lane = Arc::clone(&lanes[usize::from(matches!(cost, Cost::Scan))]);
        let is_shared = now < users.other_active_until;
        drop(users);
        let window = self.config.user_requests;
        let mut load = lane.load.lock();
        let has_room = load.requests < self.config.max_requests / 8 * EIGHTHS_OF_BOUNDS
            && load.bytes + bytes <= self.config.max_write_bytes / 8 * EIGHTHS_OF_BOUNDS;
        if load.requests > 0 && !has_room {
            return Entry::Never(RequestError::ServerIsBusy {
                reason: "the store works on too many requests of this user",
            });
        }
        if load.waiting == 0
            && let Some(units) = load.begin(cost, bytes, is_shared.then_some(window), now)
        {
            let period = load.period;
            drop(load);
            return Entry::Now(Some(WindowSlot { lane, units, bytes, period, began: now }));
        }
        let ticket = match self.admission.admit(bytes) {
            Ok(ticket) => ticket,
            Err(busy) => return Entry::Never(busy),
        };
        load.waiting += 1;
        load.requests += 1;
        load.bytes += bytes;
        drop(load);
        let (users, user) = (Arc::clone(&self.users), Arc::clone(user));
        Entry::Later(Box::new(Waiter { lane, users, user, window, cost, bytes, _ticket: ticket }))
    }
}

impl Users {
    /// Records that the user is active, and returns its lanes.
    #[inline]
    fn note(&mut self, user: &Arc<str>, now: u64) -> &[Arc<Lane>; 2] {
        if !self.is_last(user) {
            self.other_active_until = self.last_active_until;
            self.last = None;
        }
        self.last_active_until = now + ACTIVE_MS;
        &self.last.get_or_insert_with(|| (Arc::clone(user), lanes_of(&mut self.lanes, user))).1
    }

    #[inline]
    fn is_last(&self, user: &Arc<str>) -> bool {
        self.last.as_ref().is_some_and(|(last, _)| Arc::ptr_eq(last, user) || last == user)
    }

    fn has_active_beside(&self, user: &Arc<str>, now: u64) -> bool {
        now < if self.is_last(user) { self.other_active_until } else { self.last_active_until }
    }
}

fn lanes_of(all: &mut BTreeMap<Arc<str>, [Arc<Lane>; 2]>, user: &Arc<str>) -> [Arc<Lane>; 2] {
    if let Some(lanes) = all.get(user) {
        return lanes.clone();
    }
    if all.len() >= MAX_USERS {
        all.retain(|_, lanes| lanes.iter().any(|lane| Arc::strong_count(lane) > 1));
    }
    // The duration of a new user's scans is unknown, so the first ones count as long.
    let lanes = [None, Some(MAX_SCAN_UNITS * MS_PER_UNIT)].map(|scan_ms| {
        let load = Mutex::new(Load { scan_ms, ..Load::default() });
        Arc::new(Lane { load, first: tokio::sync::Mutex::default(), freed: Notify::new() })
    });
    all.entry(Arc::clone(user)).or_insert(lanes).clone()
}

impl Load {
    /// Counts a request as running and returns its units, if it fits the window. A request always fits an empty window.
    #[inline]
    fn begin(&mut self, cost: Cost, bytes: usize, window: Option<usize>, now: u64) -> Option<usize> {
        if now >= self.period_end {
            let length = self.scan_ms.map_or(PERIOD_MS, |time| (4 * time).clamp(PERIOD_MS, MAX_PERIOD_MS));
            let has_skipped = now >= self.period_end + length;
            self.running = [0, if has_skipped { 0 } else { self.running[0] }];
            self.period += 1 + u64::from(has_skipped);
            self.period_end = now + length;
        }
        let units = match (self.scan_ms, cost) {
            (Some(time), _) => (time / MS_PER_UNIT).clamp(1, MAX_SCAN_UNITS) as usize,
            (None, Cost::Range) => RANGE_UNITS + bytes / BYTES_PER_UNIT,
            (None, _) => 1 + bytes / BYTES_PER_UNIT,
        };
        let running = self.running[0] + self.running[1];
        if running > 0 && window.is_some_and(|window| running + units > window) {
            return None;
        }
        self.running[0] += units;
        self.requests += 1;
        self.bytes += bytes;
        Some(units)
    }
}

impl Waiter {
    pub(crate) async fn slot(self) -> WindowSlot {
        let lane = &self.lane;
        let _first = lane.first.lock().await;
        loop {
            let now = now_ms();
            let window = self.users.lock().has_active_beside(&self.user, now).then_some(self.window);
            let period_end = {
                let mut load = lane.load.lock();
                if let Some(units) = load.begin(self.cost, self.bytes, window, now) {
                    return WindowSlot {
                        lane: Arc::clone(lane),
                        units,
                        bytes: self.bytes,
                        period: load.period,
                        began: now,
                    };
                }
                load.period_end
            };
            let _either_may_give_room = timeout(Duration::from_millis(period_end - now), lane.freed.notified()).await;
        }
    }

    /// Waits for a window slot in a new task of the current runtime, and then calls `go_on`.
    pub(crate) fn then(self, go_on: Box<dyn FnOnce(Option<WindowSlot>) + Send>) {
        tokio::spawn(async move { go_on(Some(self.slot().await)) });
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut load = self.lane.load.lock();
        load.waiting -= 1;
        load.requests -= 1;
        load.bytes -= self.bytes;
    }
}

impl Drop for WindowSlot {
    fn drop(&mut self) {
        let mut load = self.lane.load.lock();
        load.requests -= 1;
        load.bytes -= self.bytes;
        let age = (load.period - self.period) as usize;
        if let Some(running) = load.running.get_mut(age) {
            assert!(*running >= self.units, "a running request counts in the period in which it began");
            *running -= self.units;
        }
        if let Some(mean) = &mut load.scan_ms {
            *mean = (3 * *mean + now_ms().saturating_sub(self.began)) / 4;
        }
        if load.waiting > 0 {
            self.lane.freed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::FutureExt;

    use super::*;

    /// A server whose clock stands still at `now`.
    struct Server {
        fairness: Fairness,
        now: u64,
    }

    impl Server {
        fn at(now: u64) -> Self {
            let config = KvConfig { max_requests: 4096, ..KvConfig::default() };
            Self { fairness: Fairness::new(&Arc::new(Admission::new(&config)), config), now }
        }

        fn enter(&self, user: &str, cost: Cost, bytes: usize) -> Entry {
            self.fairness.enter_user(&user.into(), cost, bytes, self.now)
        }

        fn be_active(&self, user: &str) {
            assert!(matches!(self.enter(user, Cost::Free, 0), Entry::Now(None)));
        }

        /// Begins requests until one must wait.
        fn fill(&self, user: &str, cost: Cost, bytes: usize) -> (Vec<WindowSlot>, Option<Box<Waiter>>) {
            let mut slots = Vec::new();
            for _ in 0..1000 {
                match self.enter(user, cost, bytes) {
                    Entry::Now(slot) => slots.extend(slot),
                    Entry::Later(waiter) => return (slots, Some(waiter)),
                    Entry::Never(error) => panic!("{error}"),
                }
            }
            (slots, None)
        }

        fn window(&self, cost: Cost, bytes: usize) -> usize {
            self.fill("shop", cost, bytes).0.len()
        }
    }

    #[test]
    fn a_user_has_a_window_only_beside_an_active_user() {
        let mut server = Server::at(now_ms());
        assert_eq!(server.window(Cost::Keys, 0), 1000);
        server.be_active("blog");
        assert_eq!([0, 100_000, 8 << 20].map(|bytes| server.window(Cost::Keys, bytes)), [64, 4, 1]);
        assert_eq!([Cost::Range, Cost::Scan].map(|cost| server.window(cost, 0)), [8, 2]);
        server.now += ACTIVE_MS;
        assert_eq!(server.window(Cost::Keys, 0), 1000);
    }

    #[tokio::test]
    async fn a_full_lane_holds_up_no_other_lane_and_keeps_its_order() {
        // The time lies an hour ahead, so that no period ends during the test.
        let server = Server::at(now_ms() + 3_600_000);
        server.be_active("blog");
        let (mut slots, first) = server.fill("shop", Cost::Keys, 0);
        assert_eq!(server.fill("blog", Cost::Keys, 0).0.len(), 64);
        assert_eq!(server.window(Cost::Scan, 0), 2);
        server.be_active("shop");
        let mut first = Box::pin(first.unwrap().slot());
        assert!((&mut first).now_or_never().is_none());
        slots.pop();
        // A new request does not pass one that waits.
        let others = [(); 3].map(|()| server.enter("shop", Cost::Keys, 0));
        assert!(others.iter().all(|entry| matches!(entry, Entry::Later(_))));
        assert!(first.now_or_never().is_some());
        drop(others);
        assert_eq!(server.window(Cost::Keys, 0), 1);
    }

    #[test]
    fn a_user_leaves_most_of_the_bounds_also_while_it_is_alone() {
        let server = Server::at(now_ms());
        for (bytes, most) in [(0, 1536), (1 << 20, 192), (1 << 30, 1)] {
            let entries = Vec::from_iter((0..2000).map(|_| server.enter("shop", Cost::Keys, bytes)));
            assert_eq!(entries.iter().position(|entry| matches!(entry, Entry::Never(_))), Some(most));
        }
    }

    #[tokio::test]
    async fn requests_that_hang_leave_the_window() {
        let server = Server::at(now_ms());
        server.be_active("blog");
        let (hanging, waiter) = server.fill("shop", Cost::Keys, 0);
        let _slot = timeout(Duration::from_millis(ACTIVE_MS / 2), waiter.unwrap().slot()).await.unwrap();
        assert!(now_ms() >= server.now + PERIOD_MS);
        drop(hanging);
        assert_eq!(server.window(Cost::Keys, 0), 63);
    }

    #[test]
    fn short_scans_widen_the_window_and_long_ones_narrow_it() {
        // The scans begin in the future, so their measured duration is zero.
        let mut server = Server::at(now_ms() + 3_600_000);
        (0..20).for_each(|_| drop(server.enter("shop", Cost::Scan, 0)));
        server.be_active("blog");
        assert_eq!(server.window(Cost::Scan, 0), 64);
        server.now = now_ms() - 1000;
        drop(server.enter("shop", Cost::Scan, 0));
        assert_eq!(server.window(Cost::Scan, 0), 2);
    }
}
