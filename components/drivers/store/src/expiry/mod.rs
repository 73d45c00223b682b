//! Raw keys that expire: whether TTL is on, the time, and the entries that delete keys (X3 to X7).
//!
//! Invariants:
//! - Only an entry of the log deletes a key, and apply compares the stored end. So all that is read here is only a
//!   hint.
//! - No entry with a time is proposed before all stores are ready for it.
//! - A store that is not ready pays one flag for each tick, and one for each read.
//!
//! Reading order: `switch`, this file, `due`; then `reads/unexpired.rs` and `passes.rs`.

mod due;
mod switch;

use std::collections::BTreeSet;
use std::sync::Arc;

use lease::{Clocks, Readiness, Reading, Time, Timing};
use parking_lot::RwLock;
use proto::log::{Command, TimedWrite, command};
use types::{RequestError, StoreId, Uptime};

use self::switch::Switch;
use crate::env::Env;
use crate::error::StoreError;
use crate::regions::Regions;
use crate::regions::flow::Counters;

pub(crate) use self::due::DueKeys;
pub use self::switch::{Census, TtlState};

/// The clock of a neighbour counts for so many liveness heartbeats.
const CLOCK_HEARTBEATS: u32 = 10;

/// The refusal of a request that needs the time.
pub(crate) const NO_TIME: RequestError =
    RequestError::ServerIsBusy { reason: "the store hears the clock of no other store, and needs one for a TTL" };

/// What a store knows about keys that expire.
pub(crate) struct Expiry {
    env: Arc<Env>,
    regions: Arc<Regions>,
    pub(crate) switch: Switch,
    clocks: RwLock<Clocks>,
}

impl Expiry {
    pub(crate) fn new(env: &Arc<Env>, regions: &Arc<Regions>) -> Result<Self, StoreError> {
        let timing = Timing { tick: env.config.tick, election_ticks: env.config.region.election_ticks };
        let clocks = RwLock::new(Clocks::new(timing.tick * timing.heartbeat_ticks() * CLOCK_HEARTBEATS));
        Ok(Self { env: Arc::clone(env), regions: Arc::clone(regions), switch: Switch::open(env)?, clocks })
    }

    /// One tick of a store that is ready.
    pub(crate) fn tick(&self) {
        let hosts: BTreeSet<StoreId> = self.regions.table().hosts();
        let has_neighbours = hosts.iter().any(|store| *store != self.env.ident.store);
        self.clocks.write().update(self.reading(), has_neighbours);
        self.switch.decide(hosts);
        self.env.metrics.clock_offset.set(self.clock_offset_ms().unwrap_or(0) as f64 / 1000.0);
    }

    /// What the store says in its responses to liveness heartbeats.
    pub(crate) fn readiness(&self) -> Option<Readiness> {
        self.switch.is_ready().then(|| Readiness { wall_ms: self.env.clock.wall_ms(), is_ttl_on: self.switch.is_on() })
    }

    /// Takes the same from another store, in the response to a heartbeat that this process has `sent`.
    pub(crate) fn hear(&self, from: StoreId, readiness: Readiness, sent: Uptime) {
        self.switch.hear(from, readiness.is_ttl_on);
        if self.switch.is_ready() {
            self.clocks.write().hear(from, readiness.wall_ms, sent, self.reading());
        }
    }

    /// The time of day by the clocks of this store and its neighbours (X5).
    pub(crate) fn time(&self) -> Option<Time> {
        self.clocks.read().time(self.reading())
    }

    /// How far the store's own clock is ahead of that time. Negative if it is behind.
    pub(crate) fn clock_offset_ms(&self) -> Option<i64> {
        let own = self.reading();
        let Time { now_ms, start_ms } = self.clocks.read().time(own)?;
        let distance = |to: u64| i64::try_from(own.wall_ms.abs_diff(to)).unwrap_or(i64::MAX);
        Some(if own.wall_ms > now_ms { distance(now_ms) } else { -distance(start_ms) })
    }

    /// False if no key of the store has an end.
    #[inline]
    pub(crate) fn has_ends(&self) -> bool {
        self.switch.has_family && self.env.engines.state.has_ends()
    }

    /// The present time, if a key of a region may be due (X6).
    pub(crate) fn due_time(&self, region: &Counters) -> Option<u64> {
        let earliest_ms = Some(region.ends.earliest_ms()).filter(|end| *end < u64::MAX)?;
        self.time().map(|time| time.now_ms).filter(|now_ms| earliest_ms <= *now_ms)
    }

    /// Writes the time into a checked command that needs it (X4).
    #[inline]
    pub(crate) fn stamp(&self, command: &mut Command) -> Result<(), RequestError> {
        match &mut command.kind {
            Some(command::Kind::Timed(timed)) => return self.stamp_ends(timed),
            Some(command::Kind::CompareAndSwap(_) | command::Kind::Guarded(_)) if self.has_ends() => {
                if let Some(Time { now_ms, .. }) = self.time() {
                    let write = Some(Box::new(std::mem::take(command)));
                    command.kind =
                        Some(command::Kind::Timed(Box::new(TimedWrite { write, now_ms, ..TimedWrite::default() })));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn stamp_ends(&self, timed: &mut TimedWrite) -> Result<(), RequestError> {
        self.switch.check()?;
        let time = self.time().ok_or(NO_TIME)?;
        timed.now_ms = time.now_ms;
        if !timed.ttls_ms.is_empty() {
            timed.ends_ms = std::mem::take(&mut timed.ttls_ms);
            timed.ends_ms.iter_mut().filter(|ttl| **ttl > 0).for_each(|ttl| *ttl = ttl.saturating_add(time.start_ms));
        }
        Ok(())
    }

    fn reading(&self) -> Reading {
        Reading { uptime: self.env.clock.uptime(), wall_ms: self.env.clock.wall_ms() }
    }
}
