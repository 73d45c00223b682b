//! The seams for time and chance: the only place that asks the operating system for either.

use std::cell::Cell;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use types::{Instant, Uptime};

/// Tells the monotonic time.
pub trait Clock: Send + Sync + 'static {
    /// This moment. Never before an earlier answer.
    fn now(&self) -> Instant;

    /// This moment by the clock of leases, which goes on while the machine is suspended (P3). By default the
    /// machine has run for a day before the process.
    fn uptime(&self) -> Uptime {
        Uptime(self.now().0) + Duration::from_secs(86_400)
    }

    /// The time of day on the same machine, as a [`WallClock`] tells it. By default it follows [`now`](Self::now) from
    /// the year 2001.
    fn wall_ms(&self) -> u64 {
        1_000_000_000_000 + self.now().0 / 1_000_000
    }

    /// The processor time that the calling thread has used. By default the thread never waits.
    fn thread_time(&self) -> Duration {
        self.now().since(Instant::ORIGIN)
    }
}

/// Tells the time of day, which may jump; for timestamps that people or other processes read, never for durations.
pub trait WallClock: Send + Sync + 'static {
    /// Milliseconds since 1970-01-01 UTC.
    fn unix_ms(&self) -> u64;
}

/// The operating system's monotonic clock, counted from the moment at which this was made.
#[derive(Clone, Copy, Debug)]
pub struct MonotonicClock {
    origin: std::time::Instant,
}

impl MonotonicClock {
    /// A clock whose origin is now.
    ///
    /// # Panics
    /// In a [simulation](simulate).
    pub fn new() -> Self {
        refuse_in_simulation("the monotonic clock");
        Self { origin: std::time::Instant::now() }
    }
}

impl Default for MonotonicClock {
    fn default() -> Self {
        Self::new()
    }
}

/// The clock that runs on while the machine sleeps. Only clients run on other systems than Linux.
#[cfg(target_os = "linux")]
const UPTIME_CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const UPTIME_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;

impl Clock for MonotonicClock {
    /// # Panics
    /// In a [simulation](simulate).
    fn now(&self) -> Instant {
        refuse_in_simulation("the monotonic clock");
        Instant::ORIGIN + self.origin.elapsed()
    }

    fn uptime(&self) -> Uptime {
        Uptime(read(UPTIME_CLOCK))
    }

    fn wall_ms(&self) -> u64 {
        SystemWallClock.unix_ms()
    }

    fn thread_time(&self) -> Duration {
        Duration::from_nanos(read(libc::CLOCK_THREAD_CPUTIME_ID))
    }
}

/// The nanoseconds of one of the system's clocks.
fn read(clock: libc::clockid_t) -> u64 {
    refuse_in_simulation("the monotonic clock");
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only the struct that it is given.
    let status = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert_eq!(status, 0, "the system lacks the clock {clock}");
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// A clock that stands still until it is advanced; clones show the same time.
#[derive(Clone, Debug, Default)]
pub struct ManualClock {
    nanos: Arc<AtomicU64>,
}

impl ManualClock {
    /// A clock that shows its origin.
    pub fn new() -> Self {
        Self::default()
    }

    /// Moves the clock on, and returns what it shows then.
    pub fn advance(&self, by: Duration) -> Instant {
        let by = u64::try_from(by.as_nanos()).expect("no clock is advanced by 584 years");
        Instant(self.nanos.fetch_add(by, Ordering::SeqCst) + by)
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Instant {
        Instant(self.nanos.load(Ordering::SeqCst))
    }
}

/// The operating system's time of day.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemWallClock;

impl WallClock for SystemWallClock {
    /// Zero on a machine whose clock stands before 1970.
    ///
    /// # Panics
    /// In a [simulation](simulate).
    fn unix_ms(&self) -> u64 {
        refuse_in_simulation("the time of day");
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

/// A time of day that is set by hand; clones show the same time. May be set back, like a real one.
#[derive(Clone, Debug, Default)]
pub struct ManualWallClock {
    millis: Arc<AtomicU64>,
}

impl ManualWallClock {
    /// A clock that shows `unix_ms`.
    pub fn new(unix_ms: u64) -> Self {
        Self { millis: Arc::new(AtomicU64::new(unix_ms)) }
    }

    /// Sets the clock.
    pub fn set(&self, unix_ms: u64) {
        self.millis.store(unix_ms, Ordering::SeqCst);
    }
}

impl WallClock for ManualWallClock {
    fn unix_ms(&self) -> u64 {
        self.millis.load(Ordering::SeqCst)
    }
}

/// An unpredictable number that is almost certainly unique: the seed of a production store, or its instance id. It
/// comes from the operating system's random numbers, through the keys of the standard library's hasher.
///
/// # Panics
/// In a [simulation](simulate).
pub fn entropy_seed() -> u64 {
    refuse_in_simulation("the machine's chance");
    RandomState::new().hash_one(SystemWallClock.unix_ms())
}

thread_local! {
    static SIMULATIONS: Cell<u32> = const { Cell::new(0) };
}

/// Marks this thread as a simulation while the guard exists. A read of the operating system's clock or random numbers
/// on it panics, because it would make two runs of one seed differ.
#[must_use = "the simulation is over when the guard is dropped"]
pub fn simulate() -> SimulationGuard {
    SIMULATIONS.set(SIMULATIONS.get() + 1);
    SimulationGuard(PhantomData)
}

/// See [`simulate`].
#[derive(Debug)]
pub struct SimulationGuard(PhantomData<*const ()>);

impl Drop for SimulationGuard {
    fn drop(&mut self) {
        SIMULATIONS.set(SIMULATIONS.get() - 1);
    }
}

/// Whether this thread runs a [simulation](simulate).
#[inline]
pub fn is_simulated() -> bool {
    SIMULATIONS.get() > 0
}

fn refuse_in_simulation(what: &str) {
    assert!(!is_simulated(), "{what} was asked for in a simulation: hand in a clock or a seed");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manual_clock_moves_when_told() {
        let clock = ManualClock::new();
        let other = clock.clone();
        assert_eq!(clock.now(), Instant::ORIGIN);
        assert_eq!(clock.advance(Duration::from_millis(3)), Instant(3_000_000));
        assert_eq!(other.now(), Instant(3_000_000));
        let wall = ManualWallClock::new(7);
        wall.clone().set(5);
        assert_eq!(wall.unix_ms(), 5);
    }

    #[test]
    fn the_monotonic_clock_does_not_go_back() {
        let clock = MonotonicClock::new();
        let readings: Vec<Instant> = (0..1000).map(|_| clock.now()).collect();
        assert!(readings.is_sorted());
    }

    #[test]
    fn seeds_differ() {
        let mut seeds: Vec<u64> = (0..1000).map(|_| entropy_seed()).collect();
        seeds.sort_unstable();
        seeds.dedup();
        assert_eq!(seeds.len(), 1000);
    }

    #[test]
    fn a_simulation_gets_neither_time_nor_chance() {
        let clock = MonotonicClock::new();
        let refused = |ask: &dyn Fn()| {
            let _guard = simulate();
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(ask)).is_err()
        };
        assert!(refused(&|| assert!(clock.now() >= Instant::ORIGIN)));
        assert!(refused(&|| assert!(MonotonicClock::new().now() >= Instant::ORIGIN)));
        assert!(refused(&|| assert!(SystemWallClock.unix_ms() > 0)));
        assert!(refused(&|| assert!(entropy_seed() > 0)));
        clock.now();
        SystemWallClock.unix_ms();
    }
}
