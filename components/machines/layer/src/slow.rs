//! Where a request spends its time, for the slow log.
//!
//! The code that knows a phase lies many calls below the code that knows the request. So phases travel in variables of
//! the thread, and only within one call: of a responder ([`Phases::hand_over`]), or of a future's `poll` ([`during`]).
//! Nothing here wakes a task, or changes an outcome.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use types::{Instant, RegionId};

/// The default threshold.
pub const THRESHOLD: Duration = Duration::from_millis(500);
/// The lowest threshold, and the unit of the log.
pub const RESOLUTION: Duration = Duration::from_millis(1);
/// A longer key or error is cut in the log.
pub const MAX_TEXT_BYTES: usize = 256;

/// At most the first `max` bytes. Text stays text, because no character is divided.
pub fn cut(bytes: &[u8], max: usize) -> &[u8] {
    if bytes.len() <= max {
        return bytes;
    }
    &bytes[..(max.saturating_sub(3)..=max).rfind(|at| bytes[*at] & 0xC0 != 0x80).unwrap_or(max)]
}

/// What a request does, or waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// A timestamp, a safe point or a route.
    Coordinator,
    /// A region's leader that serves, or the confirmation of its leadership.
    Leader,
    /// Earlier writes of the same keys, or a worker.
    Queue,
    /// The state engine.
    Read,
    /// Another transaction's lock.
    Lock,
    /// From a proposal until it is applied.
    Replicate,
    /// An inner request, which its store logs.
    Store,
    /// The pause before a transaction's next run.
    Conflict,
    /// None of these.
    Other,
}

const NAMES: [&str; Phase::Other as usize + 1] =
    ["coordinator", "leader", "queue", "read", "lock", "replicate", "store", "conflict", "other"];

thread_local! {
    static HANDED: Cell<Option<Phases>> = const { Cell::new(None) };
    static AWAITED: Cell<Option<Phase>> = const { Cell::new(None) };
    static OBSTACLES: Cell<u64> = const { Cell::new(0) };
    static LOSSES: Cell<u64> = const { Cell::new(0) };
    static OBSTACLE: Cell<Option<Vec<u8>>> = const { Cell::new(None) };
}

/// The nanoseconds of each phase.
#[derive(Clone, Copy, Debug, Default)]
pub struct Phases([u64; NAMES.len()]);

impl Phases {
    /// Adds time to a phase.
    #[must_use]
    pub fn with(mut self, phase: Phase, time: Duration) -> Self {
        self.0[phase as usize] += time.as_nanos() as u64;
        self
    }

    /// Gives a phase the part of `total` that no phase has.
    #[must_use]
    pub fn filled(self, phase: Phase, total: Duration) -> Self {
        self.with(phase, total.saturating_sub(Duration::from_nanos(self.0.iter().sum())))
    }

    /// The names and milliseconds of the phases that have any, the longest first.
    pub fn named(&self) -> Vec<(&'static str, u64)> {
        let mut named = Vec::from_iter(NAMES.into_iter().zip(self.0.map(|nanos| nanos / 1_000_000)));
        named.retain(|(_, ms)| *ms > 0);
        named.sort_by_key(|(_, ms)| std::cmp::Reverse(*ms));
        named
    }

    /// Calls a responder, which may [`take`](Self::take) the phases.
    pub fn hand_over(self, respond: impl FnOnce()) {
        HANDED.set(Some(self));
        respond();
        HANDED.set(None);
    }

    /// The phases of the request that this thread is answering.
    pub fn take() -> Self {
        HANDED.take().unwrap_or_default()
    }
}

/// The phases of a request on its way.
pub struct Trace {
    phases: Phases,
    phase: Phase,
    since: Instant,
}

impl Trace {
    /// Begins the first phase.
    #[inline]
    pub fn new(phase: Phase, now: Instant) -> Self {
        Self { phases: Phases::default(), phase, since: now }
    }

    /// Ends the present phase, and begins the next one.
    #[inline]
    pub fn enter(&mut self, phase: Phase, now: Instant) {
        self.phases.0[self.phase as usize] += now.0.saturating_sub(self.since.0);
        self.phase = phase;
        self.since = now;
    }

    /// The phases up to now.
    pub fn phases(&self, now: Instant) -> Phases {
        self.phases.with(self.phase, now.since(self.since))
    }
}

/// A request that has taken long.
#[derive(Default)]
pub struct Slow<'a> {
    /// Such as `prewrite`.
    pub kind: &'a str,
    /// Empty for an inner request, and inside a program.
    pub client: &'a str,
    /// Its first key.
    pub key: &'a [u8],
    /// Zero if it names none.
    pub region: RegionId,
    /// Those of the request and its answer, as far as they are known.
    pub bytes: usize,
    /// From its arrival to its end.
    pub total: Duration,
    /// The parts of `total`.
    pub phases: Phases,
    /// How often it has run again after a conflict.
    pub conflicts: u64,
    /// The last key at which it has met a lock or a conflict.
    pub obstacle: Option<&'a [u8]>,
    /// Why it was not served.
    pub error: Option<String>,
}

type Sink = Box<dyn Fn(&Slow<'_>, Instant) + Send + Sync>;

/// Takes the slow requests of a store or a program.
pub struct SlowLog {
    threshold: Duration,
    clock: Box<dyn Fn() -> Instant + Send + Sync>,
    sink: Sink,
}

impl SlowLog {
    /// With a threshold of zero, no request is slow. `sink` runs on the threads of requests, and must not block.
    pub fn new(
        threshold: Duration,
        clock: impl Fn() -> Instant + Send + Sync + 'static,
        sink: impl Fn(&Slow<'_>, Instant) + Send + Sync + 'static,
    ) -> Self {
        let threshold = if threshold.is_zero() { Duration::MAX } else { threshold.max(RESOLUTION) };
        Self { threshold, clock: Box::new(clock), sink: Box::new(sink) }
    }

    /// This moment.
    pub fn now(&self) -> Instant {
        (self.clock)()
    }

    /// Whether a request of this duration belongs in the log.
    #[inline]
    pub fn is_slow(&self, total: Duration) -> bool {
        total >= self.threshold
    }

    /// Logs a request.
    #[cold]
    pub fn tell(&self, slow: &Slow<'_>) {
        (self.sink)(slow, self.now());
    }
}

/// See [`during`].
pub struct During<F>(Phase, F);

/// Names the phase in which a request awaits a future. Of nested names, the outer one counts.
pub fn during<F>(phase: Phase, future: F) -> During<F> {
    During(phase, future)
}

impl<F: Future + Unpin> Future for During<F> {
    type Output = F::Output;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let poll = Pin::new(&mut self.1).poll(context);
        if poll.is_pending() {
            AWAITED.set(Some(self.0));
        }
        poll
    }
}

/// Names the phase of this poll, unless it has a name.
pub(crate) fn suggest(phase: Phase) {
    AWAITED.set(AWAITED.get().or(Some(phase)));
}

/// Notes that the polled request has met another transaction at a key, and whether it must run again.
pub fn note_obstacle(key: &[u8], has_lost: bool) {
    OBSTACLES.set(OBSTACLES.get() + 1);
    LOSSES.set(LOSSES.get() + u64::from(has_lost));
    let _the_thread_may_end = OBSTACLE.try_with(|obstacle| obstacle.set(Some(key.to_vec())));
}

/// The trace of a request that is a future.
pub struct Waits<'a> {
    log: &'a SlowLog,
    began: Instant,
    trace: Trace,
    conflicts: u64,
    obstacle: Option<Vec<u8>>,
    is_pending: bool,
}

impl<'a> Waits<'a> {
    /// For a request that begins now.
    #[inline]
    pub fn new(log: &'a SlowLog) -> Self {
        let began = log.now();
        Self { log, began, trace: Trace::new(Phase::Other, began), conflicts: 0, obstacle: None, is_pending: false }
    }

    /// Polls the request. Only a new phase costs a reading of the clock.
    pub fn poll<F: Future + Unpin>(&mut self, future: &mut F, context: &mut Context<'_>) -> Poll<F::Output> {
        // First: a future without a trace may have left its notes.
        AWAITED.set(None);
        let (obstacles, losses) = (OBSTACLES.get(), LOSSES.get());
        let poll = Pin::new(future).poll(context);
        if OBSTACLES.get() != obstacles {
            self.conflicts += LOSSES.get() - losses;
            self.obstacle = OBSTACLE.try_with(Cell::take).ok().flatten().or(self.obstacle.take());
        }
        self.is_pending = poll.is_pending();
        let phase = AWAITED.get().unwrap_or(Phase::Other);
        if self.is_pending && phase != self.trace.phase {
            self.trace.enter(phase, self.log.now());
        }
        poll
    }

    /// The request's time up to now.
    #[inline]
    pub fn elapsed(&self) -> Duration {
        self.log.now().since(self.began)
    }

    /// The last key at which the request has met another transaction.
    pub fn obstacle(&self) -> Option<&[u8]> {
        self.obstacle.as_deref()
    }

    /// The times of a request that has ended after `total`, or is dropped then.
    pub fn end(&self, total: Duration) -> Slow<'_> {
        Slow {
            total,
            phases: self.trace.phases(self.began + total),
            conflicts: self.conflicts,
            obstacle: self.obstacle.as_deref(),
            error: self.is_pending.then(|| "the client has stopped waiting".to_owned()),
            ..Slow::default()
        }
    }
}

/// See [`logged`].
pub struct Logged<'a, F> {
    waits: Option<Waits<'a>>,
    kind: &'static str,
    key: &'a [u8],
    future: F,
}

/// Logs a future if it is slow, also if it is dropped before its end.
pub fn logged<'a, F>(log: Option<&'a SlowLog>, kind: &'static str, key: &'a [u8], future: F) -> Logged<'a, F> {
    Logged { waits: log.map(Waits::new), kind, key, future }
}

impl<F: Future + Unpin> Future for Logged<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        match &mut this.waits {
            Some(waits) => waits.poll(&mut this.future, context),
            None => Pin::new(&mut this.future).poll(context),
        }
    }
}

impl<F> Drop for Logged<'_, F> {
    fn drop(&mut self) {
        let Some(waits) = &self.waits else { return };
        let total = waits.elapsed();
        if waits.log.is_slow(total) {
            waits.log.tell(&Slow { kind: self.kind, key: self.key, ..waits.end(total) });
        }
    }
}
