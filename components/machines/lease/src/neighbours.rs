//! The state of the promises between a store and each of its neighbours.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use types::{RegionId, StoreId, Uptime, planted};

use crate::promise::{Life, Promise, PromiseNumber, Support};
use crate::reach::Reach;
use crate::room::Accounts;
use crate::signal::{LivenessHeartbeat, LivenessResponse, MAX_QUESTIONS, Question};
use crate::window::Windows;

/// After so many election timeouts without a write, the last writes say nothing about the disk.
const WRITE_MEMORY_TIMEOUTS: u64 = 60;
/// A store with a slow disk waits for as long as so many of its own writes take.
const AWAITED_WRITES: u32 = 4;

/// All times of the protocol follow from two settings.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The least time between two ticks.
    pub tick: Duration,
    /// The ticks of an election timeout.
    pub election_ticks: u32,
}

impl Timing {
    /// The ticks of a promise: 1.2 election timeouts. The promise ends one tick later, because the first tick may come
    /// at once.
    pub fn promise_ticks(self) -> u32 {
        self.election_ticks.saturating_mul(6).div_ceil(5)
    }

    /// The least time that a promise lasts after a heartbeat.
    pub fn promise(self) -> Duration {
        self.tick * self.promise_ticks()
    }

    /// A store sends no heartbeats during a round that has lasted more ticks (P8).
    pub fn stuck_ticks(self) -> u32 {
        self.promise_ticks() / 2
    }

    /// In a longer round, nothing that a store sends may keep its followers from campaigning (P8).
    pub fn mute_ticks(self) -> u32 {
        2 * self.promise_ticks()
    }

    /// The ticks from one heartbeat to the next.
    pub fn heartbeat_ticks(self) -> u32 {
        (self.election_ticks / 5).max(1)
    }
}

/// Whether a neighbour is there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Presence {
    /// The neighbour is new, or takes no heartbeats. Only raft's own messages tell whether its peers are there.
    #[default]
    Unknown,
    /// Both stores hear each other.
    Heard,
    /// The stores have not heard each other for the length of a promise.
    Silent,
}

#[derive(Debug, Default)]
struct Neighbour {
    promise: Option<Arc<Promise>>,
    /// Ticks since a heartbeat renewed the promise, or since the neighbour is known.
    silent_ticks: u32,
    /// Ticks for which the neighbour still counts as heard (P9).
    heard_for: u32,
    /// Ticks that still pass before its silence counts (P12).
    excused_for: u32,
    /// The age of this process at the last heartbeat.
    heard_at: Option<u64>,
    needs_us: bool,
    /// What its last response has said of its syncs (P12).
    is_slow: bool,
    takes_no_heartbeats: bool,
    /// The newest support, with the time of the heartbeat that renewed it last.
    support: Option<(Arc<Support>, Uptime)>,
    questions: BTreeMap<RegionId, Question>,
    reach: Reach,
    /// The state that the regions were woken for last.
    reported: (Presence, Option<PromiseNumber>, Option<PromiseNumber>),
}

/// A store's promises and supports. The ticker, the receiving threads and the regions share the object.
#[derive(Debug)]
pub struct Neighbours {
    life: Life,
    timing: Timing,
    most_questions: usize,
    ticks: AtomicU64,
    numbers: AtomicU64,
    /// Renewing and ending a promise happen under this lock (P2).
    stores: Mutex<BTreeMap<StoreId, Neighbour>>,
    /// What this store's heartbeats tell.
    reach: Mutex<Reach>,
    /// The ticks of the store's last two writes of the log, and the age of the process at the last one.
    log_writes: Mutex<([u32; 2], u64)>,
    windows: Arc<Windows>,
    accounts: Arc<Accounts>,
}

impl Neighbours {
    /// The state of a process that has just started.
    pub fn new(life: Life, timing: Timing) -> Self {
        // The numbers start at a random value, so that no earlier process has used them. The shift prevents an
        // overflow.
        let numbers = AtomicU64::new(life.0 >> 1);
        Self {
            life,
            timing,
            most_questions: MAX_QUESTIONS,
            ticks: AtomicU64::new(0),
            numbers,
            stores: Mutex::default(),
            reach: Mutex::default(),
            log_writes: Mutex::default(),
            windows: Arc::default(),
            accounts: Arc::default(),
        }
    }

    /// The same with fewer questions in a heartbeat.
    #[must_use]
    pub fn asking_at_most(self, questions: usize) -> Self {
        Self { most_questions: questions.min(MAX_QUESTIONS), ..self }
    }

    /// The accounts of space on the disks of this store and of its neighbours (D18).
    #[inline]
    pub fn accounts(&self) -> &Arc<Accounts> {
        &self.accounts
    }

    /// This process.
    pub fn life(&self) -> Life {
        self.life
    }

    /// The windows for catch-ups to the neighbours (H8).
    pub fn windows(&self) -> &Arc<Windows> {
        &self.windows
    }

    /// The times of the protocol.
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// A number that no process of this store has used.
    pub fn next_number(&self) -> PromiseNumber {
        PromiseNumber::MIN.saturating_add(self.numbers.fetch_add(1, Ordering::Relaxed))
    }

    /// The ticks since the start of the process.
    pub fn age(&self) -> u64 {
        self.ticks.load(Ordering::Acquire)
    }

    /// A write of the store's log has ended.
    pub fn note_log_write(&self, took: Duration) {
        let mut writes = self.log_writes.lock();
        *writes = ([writes.0[1], took.div_duration_f32(self.timing.tick) as u32], self.age());
    }

    /// For how many ticks the store bears with slow answers: for some of its own writes of the log, if the last two
    /// have both stopped the heartbeats (P12). Otherwise zero.
    pub fn grace_ticks(&self) -> u32 {
        let ([before, last], at) = *self.log_writes.lock();
        let is_recent = self.age() - at < u64::from(self.timing.election_ticks) * WRITE_MEMORY_TIMEOUTS;
        let ticks = before.min(last);
        if is_recent && ticks >= self.timing.stuck_ticks() { ticks.saturating_mul(AWAITED_WRITES) } else { 0 }
    }

    /// Whether a promise of the store's previous process may still last (P6).
    pub fn is_young(&self) -> bool {
        self.age() <= self.timing.promise_ticks().into()
    }

    /// Counts a tick, and ends the promises whose time is over (P1). Returns whether heartbeats are due.
    pub fn tick(&self) -> bool {
        for neighbour in self.stores.lock().values_mut() {
            if neighbour.excused_for > 0 {
                neighbour.excused_for -= 1;
                continue;
            }
            neighbour.silent_ticks = neighbour.silent_ticks.saturating_add(1);
            neighbour.heard_for = neighbour.heard_for.saturating_sub(1);
            if neighbour.silent_ticks <= self.timing.promise_ticks() {
                continue;
            }
            if let Some(promise) = neighbour.promise.take() {
                // Under the lock, so that no heartbeat renews a promise whose end a peer has seen (P2).
                promise.end();
            }
        }
        self.ticks.fetch_add(1, Ordering::AcqRel).is_multiple_of(self.timing.heartbeat_ticks().into())
    }

    /// The heartbeats to send now. `needed` are the other stores on which the regions of this store have members.
    /// With `only_slow`, a neighbour with a quick disk gets none (P12). The caller adds its position and its window.
    pub fn heartbeats(
        &self,
        only_slow: bool,
        needed: &BTreeSet<StoreId>,
        now: Uptime,
    ) -> Vec<(StoreId, LivenessHeartbeat)> {
        let mut stores = self.stores.lock();
        stores.retain(|store, neighbour| {
            needed.contains(store) || neighbour.heard_for > 0 || neighbour.promise.is_some()
        });
        for store in needed {
            stores.entry(*store).or_default();
        }
        let mut heartbeats = Vec::new();
        for (store, neighbour) in stores.iter_mut().filter(|(_, neighbour)| neighbour.is_slow || !only_slow) {
            let needs_you = needed.contains(store);
            let hears_you = neighbour.heard_for > 0;
            planted!("deaf-store-beats", hears_you = true);
            let questions = std::mem::take(&mut neighbour.questions).into_values().collect();
            let heartbeat = LivenessHeartbeat {
                life: self.life,
                sent: now,
                hears_you,
                needs_you,
                questions,
                reach: self.reach(),
                synced_to: 0,
                window_bytes: 0,
                room: None,
            };
            if needs_you || neighbour.needs_us {
                heartbeats.push((*store, heartbeat));
            }
        }
        heartbeats
    }

    /// Notes whether heartbeats can reach a store at all. An earlier release takes no heartbeats, so its silence means
    /// nothing.
    pub fn set_knows_liveness(&self, store: StoreId, knows_liveness: bool) {
        if let Some(neighbour) = self.stores.lock().get_mut(&store) {
            neighbour.takes_no_heartbeats = !knows_liveness;
        }
    }

    /// Takes a heartbeat, and gives or renews the promise if the rules allow that. The caller adds the denials and its
    /// readiness.
    pub fn on_heartbeat(&self, from: StoreId, heartbeat: &LivenessHeartbeat) -> Option<LivenessResponse> {
        self.windows.set_bytes(from, heartbeat.window_bytes);
        self.accounts.set_share(from, heartbeat.room);
        let mut stores = self.stores.lock();
        let neighbour = stores.entry(from).or_default();
        (neighbour.heard_for, neighbour.needs_us) = (self.timing.promise_ticks() / 2 + 1, heartbeat.needs_you);
        neighbour.heard_at = Some(self.age());
        neighbour.reach.clone_from(&heartbeat.reach);
        if !heartbeat.hears_you {
            return None;
        }
        let promise =
            neighbour.promise.get_or_insert_with(|| Arc::new(Promise::new(self.next_number(), heartbeat.life)));
        // Either process may be the newer one. The dead one sends no more heartbeats, so its promise ends soon, and
        // that end wakes the followers of its leaders.
        if promise.to != heartbeat.life {
            return None;
        }
        neighbour.silent_ticks = 0;
        let grace_ticks = self.grace_ticks();
        // The neighbour's disk may be as slow as ours, and its heartbeats have gaps until it knows of ours (P12).
        neighbour.excused_for = (grace_ticks / 2).min(self.timing.mute_ticks());
        let number = promise.number;
        let lasts = self.timing.promise();
        Some(LivenessResponse {
            life: heartbeat.life,
            sent: heartbeat.sent,
            number,
            lasts,
            denials: Vec::new(),
            readiness: None,
            is_slow: grace_ticks > 0,
        })
    }

    /// Takes the answer to a heartbeat (P3).
    pub fn on_response(&self, from: StoreId, response: &LivenessResponse, now: Uptime) {
        // The time of another process says nothing on this clock.
        if response.life != self.life || response.sent > now {
            return;
        }
        let mut stores = self.stores.lock();
        let Some(neighbour) = stores.get_mut(&from) else { return };
        neighbour.is_slow = response.is_slow;
        let begin = response.sent;
        planted!("lease-from-answer", begin = now);
        let end = begin + response.lasts.min(self.timing.promise()) / 3 * 2;
        match &mut neighbour.support {
            Some((_, renewed)) if response.sent < *renewed => {}
            Some((support, renewed)) if support.number == response.number => {
                support.extend(end);
                *renewed = response.sent;
            }
            other => *other = Some((Arc::new(Support::new(response.number, end)), response.sent)),
        }
    }

    /// The stores whose presence, promise or support is another one than at the last call, with their presence. Their
    /// regions must be woken (Q3).
    pub fn take_changed(&self) -> BTreeMap<StoreId, Presence> {
        let mut changed = BTreeMap::new();
        for (store, neighbour) in self.stores.lock().iter_mut() {
            let promise = neighbour.promise.as_ref().map(|promise| promise.number);
            let support = neighbour.support.as_ref().map(|(support, _)| support.number);
            let state = (self.presence_of(neighbour), promise, support);
            if std::mem::replace(&mut neighbour.reported, state) != state {
                changed.insert(*store, state.0);
            }
        }
        changed
    }

    /// Puts a question into the next heartbeat to a store.
    pub fn ask(&self, store: StoreId, mut question: Question) {
        if planted!("no-question") {
            return;
        }
        if let Some(Neighbour { questions, .. }) = self.stores.lock().get_mut(&store)
            && questions.len() < self.most_questions
        {
            question.wants_heartbeat |= questions.get(&question.region).is_some_and(|earlier| earlier.wants_heartbeat);
            questions.insert(question.region, question);
        }
    }

    /// The present promise to a store.
    pub fn promise_to(&self, store: StoreId) -> Option<Arc<Promise>> {
        self.stores.lock().get(&store)?.promise.clone()
    }

    /// The newest support from a store that is heard. The support may have lapsed.
    pub fn support_from(&self, store: StoreId) -> Option<Arc<Support>> {
        let stores = self.stores.lock();
        let neighbour = stores.get(&store).filter(|neighbour| neighbour.promise.is_some())?;
        neighbour.support.as_ref().map(|(support, _)| Arc::clone(support))
    }

    /// For how many ticks a store has been silent; `None` unless its presence is [`Presence::Silent`].
    pub fn silence(&self, store: StoreId) -> Option<u32> {
        let stores = self.stores.lock();
        let silent = stores.get(&store).filter(|neighbour| self.presence_of(neighbour) == Presence::Silent);
        silent.map(|neighbour| neighbour.silent_ticks)
    }

    /// The stores whose presence is [`Presence::Silent`], ordered by id.
    pub fn silent(&self) -> Vec<StoreId> {
        let stores = self.stores.lock();
        let silent = stores.iter().filter(|(_, neighbour)| self.presence_of(neighbour) == Presence::Silent);
        silent.map(|(store, _)| *store).collect()
    }

    /// What the heartbeats tell about this store's links.
    pub fn reach(&self) -> Reach {
        self.reach.lock().clone()
    }

    /// Changes that.
    pub fn set_reach(&self, reach: Reach) {
        *self.reach.lock() = reach;
    }

    /// The stores whose presence is [`Presence::Heard`], with what they tell about their links.
    pub fn heard(&self) -> BTreeMap<StoreId, Reach> {
        let stores = self.stores.lock();
        let heard = stores.iter().filter(|(_, neighbour)| self.presence_of(neighbour) == Presence::Heard);
        heard.map(|(store, neighbour)| (*store, neighbour.reach.clone())).collect()
    }

    /// The time since a store's last heartbeat, or less; `None` if this process knows of no heartbeat.
    pub fn since_heartbeat(&self, store: StoreId) -> Option<Duration> {
        let heard_at = self.stores.lock().get(&store)?.heard_at?;
        Some(self.timing.tick * u32::try_from(self.age() - heard_at).unwrap_or(u32::MAX))
    }

    fn presence_of(&self, neighbour: &Neighbour) -> Presence {
        if neighbour.promise.is_some() {
            Presence::Heard
        } else if neighbour.takes_no_heartbeats || neighbour.silent_ticks <= self.timing.promise_ticks() {
            Presence::Unknown
        } else {
            Presence::Silent
        }
    }
}
