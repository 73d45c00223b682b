//! The time of day that the clocks of several stores agree on (X5).
//!
//! Example: three clocks show 12:00, 12:00 and next year. Each of the three stores then takes 12:00.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{StoreId, Uptime, planted};

/// A store's own clock counts as right within this distance from the medians. It is more exact than a time that has
/// travelled.
pub const TOLERANCE_MS: u64 = 50;

/// A store's two clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The clock of leases.
    pub uptime: Uptime,
    /// The time of day, in Unix milliseconds.
    pub wall_ms: u64,
}

/// The time of day, with its doubt. Both ends of the doubt keep keys longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Time {
    /// Keys with an end at or below this time are due.
    pub now_ms: u64,
    /// A time to live counts from this time.
    pub start_ms: u64,
}

/// The least and the largest time that some clock showed at a reading of the own clocks.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    at: Reading,
    least_ms: u64,
    most_ms: u64,
}

impl Bounds {
    /// The same at a later reading; `None` after `lifetime`. Both own clocks measure the time between, because one may
    /// have jumped.
    fn moved(self, to: Reading, lifetime: Duration) -> Option<Self> {
        let by_uptime = u64::try_from(to.uptime.since(self.at.uptime).as_millis()).ok()?;
        let by_wall = to.wall_ms.saturating_sub(self.at.wall_ms);
        let age = Duration::from_millis(by_uptime.max(to.wall_ms.abs_diff(self.at.wall_ms)));
        let least_ms = self.least_ms.saturating_add(by_uptime.min(by_wall));
        let most_ms = self.most_ms.saturating_add(by_uptime.max(by_wall));
        (age <= lifetime).then_some(Self { at: to, least_ms, most_ms })
    }
}

/// What a store knows of the clocks of its neighbours.
#[derive(Debug)]
pub struct Clocks {
    lifetime: Duration,
    others: BTreeMap<StoreId, Bounds>,
    medians: Option<Bounds>,
}

impl Clocks {
    /// Clocks whose answers count for so long.
    pub fn new(lifetime: Duration) -> Self {
        Self { lifetime, others: BTreeMap::new(), medians: None }
    }

    /// Takes the time in the response to a heartbeat that this process has `sent`.
    pub fn hear(&mut self, from: StoreId, wall_ms: u64, sent: Uptime, now: Reading) {
        let flight = now.uptime.since(sent);
        planted!("late-clock-counts", flight = Duration::ZERO);
        if flight <= self.lifetime {
            let most_ms = wall_ms.saturating_add(flight.as_millis() as u64);
            self.others.insert(from, Bounds { at: now, least_ms: wall_ms, most_ms });
        }
    }

    /// Computes the medians again. A store that has neighbours needs the clock of another store.
    pub fn update(&mut self, now: Reading, has_neighbours: bool) {
        self.others.retain(|_, bounds| bounds.moved(now, self.lifetime).is_some());
        let others = self.others.values().filter_map(|bounds| bounds.moved(now, self.lifetime));
        let both = others.map(|bounds| (bounds.least_ms, bounds.most_ms)).chain([(now.wall_ms, now.wall_ms)]);
        let (mut least, mut most): (Vec<u64>, Vec<u64>) = both.unzip();
        least.sort_unstable();
        most.sort_unstable();
        let count = least.len();
        let medians = Bounds { at: now, least_ms: least[(count - 1) / 2], most_ms: most[count / 2] };
        self.medians = (count > 1 || !has_neighbours).then_some(medians);
    }

    /// The time at a reading. `None` if too few clocks are known.
    pub fn time(&self, now: Reading) -> Option<Time> {
        let Bounds { least_ms, most_ms, .. } = self.medians?.moved(now, self.lifetime)?;
        let tolerance = TOLERANCE_MS;
        planted!("own-clock-expires", tolerance = u64::MAX);
        let choose = |median: u64| if now.wall_ms.abs_diff(median) <= tolerance { now.wall_ms } else { median };
        Some(Time { now_ms: choose(least_ms), start_ms: choose(most_ms) })
    }
}
