//! The time of a drill. It runs faster than the machine's time, in the servers and in `ctl` too.
//!
//! All durations in the drills are in this time, unless their names say "real".

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The real length of raft's tick: the default. It stays, because the machine's threads are no faster than before.
const REAL_TICK_MS: u32 = 50;

#[derive(Clone, Copy, Debug)]
pub struct Clock {
    speed: u32,
    began: Instant,
    /// The same moment as `began`, in the form that `fast_clocks.c` takes.
    origin: Duration,
}

impl Clock {
    pub fn start(speed: u32) -> Self {
        let origin = clock_gettime(ClockId::Monotonic).try_into().unwrap();
        Self { speed, began: Instant::now(), origin }
    }

    /// The time since the start.
    pub fn now(&self) -> Duration {
        self.began.elapsed() * self.speed
    }

    pub fn real(&self, duration: Duration) -> Duration {
        duration / self.speed
    }

    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(self.real(duration)).await;
    }

    /// The value for `raftstore.tick-ms`.
    pub fn tick_ms(&self) -> u32 {
        REAL_TICK_MS * self.speed
    }

    /// What `fast_clocks.c` reads from the environment.
    pub fn variables(&self) -> [(&'static str, String); 2] {
        [("DRILL_SPEED", self.speed.to_string()), ("DRILL_ORIGIN", self.origin.as_nanos().to_string())]
    }

    /// Prints a line of the drill's story, with the time.
    pub fn tell(&self, event: impl std::fmt::Display) {
        let seconds = self.now().as_secs();
        println!("{:3}:{:02} {event}", seconds / 60, seconds % 60);
    }
}
