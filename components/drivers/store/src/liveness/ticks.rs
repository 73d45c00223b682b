//! Ticks for the regions that want them (Q1, Q5).
//!
//! A region orders one tick at a time, at the end of a round. So a sleeping region costs nothing here, and ticks never
//! pile up behind a slow poller, where a burst of them would end in a needless election.

use std::collections::{BTreeSet, VecDeque};

use parking_lot::Mutex;
use region::Pace;
use types::{Capacities, RegionId};

/// A spare tick may leave its region awake for a second or more. This bound keeps the ticks of these regions
/// affordable.
const MOST_AWAKE: usize = 16 << 10;
/// One of so many spare ticks is given even on a store that is always busy.
const LEAST_SPARE_SHARE: usize = 16;
/// Most slow ticks in one tick of a store that does not write.
const MOST_SLOW: usize = 2048;

/// The regions that wait for a tick.
pub(super) struct Ticks {
    orders: Mutex<Orders>,
    least_spare: usize,
    most_slow_under_load: usize,
}

#[derive(Default)]
struct Orders {
    awake: Vec<RegionId>,
    spare: BTreeSet<RegionId>,
    /// The regions that wait for a slow tick, each with the value of `now` at its order.
    idle: VecDeque<(u64, RegionId)>,
    /// The store's ticks so far.
    now: u64,
    /// Whether clients have written since the last tick.
    has_writes: bool,
    /// The region that got the last spare tick.
    cursor: RegionId,
}

impl Ticks {
    pub(super) fn new(capacities: &Capacities) -> Self {
        let least_spare = capacities.spare_ticks.div_ceil(LEAST_SPARE_SHARE);
        Self { orders: Mutex::default(), least_spare, most_slow_under_load: capacities.slow_ticks }
    }

    /// Orders one tick for a region.
    pub(super) fn order(&self, region: RegionId, pace: Pace) {
        match pace {
            Pace::Asleep => {}
            Pace::Idle => {
                let orders = &mut *self.orders.lock();
                orders.idle.push_back((orders.now, region));
            }
            Pace::Spare => self.wake([region]),
            Pace::Awake => self.orders.lock().awake.push(region),
        }
    }

    /// Orders a spare tick for regions that may sleep. Each region then sees for itself what has changed.
    pub(super) fn wake(&self, regions: impl IntoIterator<Item = RegionId>) {
        self.orders.lock().spare.extend(regions);
    }

    /// The regions that wait for the next tick.
    pub(super) fn awake(&self) -> Vec<RegionId> {
        self.orders.lock().awake.clone()
    }

    /// The store has applied writes of clients.
    pub(super) fn note_writes(&self) {
        self.orders.lock().has_writes = true;
    }

    /// Counts a tick, and takes the regions that have been idle for `ticks`.
    pub(super) fn take_idle(&self, ticks: u32) -> Vec<RegionId> {
        let orders = &mut *self.orders.lock();
        orders.now += 1;
        let had_writes = std::mem::take(&mut orders.has_writes);
        let most = if had_writes { self.most_slow_under_load } else { MOST_SLOW };
        let count = orders.idle.partition_point(|(since, _)| orders.now - since >= u64::from(ticks)).min(most);
        orders.idle.drain(..count).map(|(_, region)| region).collect()
    }

    /// Takes the regions that get this tick, each once. The pollers have `capacity` for so many spare ticks.
    pub(super) fn take(&self, capacity: usize) -> Vec<RegionId> {
        let mut orders = self.orders.lock();
        let mut due = std::mem::take(&mut orders.awake);
        let capacity = capacity.min(MOST_AWAKE.saturating_sub(due.len()));
        for _ in 0..capacity.max(self.least_spare) {
            let later = orders.spare.range(RegionId(orders.cursor.0.saturating_add(1))..).next();
            let Some(next) = later.or(orders.spare.first()).copied() else { break };
            orders.spare.remove(&next);
            orders.cursor = next;
            due.push(next);
        }
        drop(orders);
        due.sort_unstable();
        due.dedup();
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST_SPARE: usize = Capacities::DEFAULT.spare_ticks;

    #[test]
    fn slow_ticks_give_way_to_writes() {
        let ticks = Ticks::new(&Capacities::DEFAULT);
        (1..=1000).for_each(|region| ticks.order(RegionId(region), Pace::Idle));
        ticks.note_writes();
        assert_eq!(ticks.take_idle(1), Vec::from_iter((1..=128).map(RegionId)));
        assert_eq!(ticks.take_idle(1), Vec::from_iter((129..=1000).map(RegionId)));
    }

    #[test]
    fn a_slow_tick_comes_once_after_its_time() {
        let ticks = Ticks::new(&Capacities::DEFAULT);
        ticks.order(RegionId(7), Pace::Idle);
        assert_eq!(ticks.take_idle(2), []);
        ticks.order(RegionId(3), Pace::Idle);
        assert_eq!(ticks.take_idle(2), [RegionId(7)]);
        assert_eq!(ticks.take_idle(2), [RegionId(3)]);
        assert_eq!(ticks.take(MOST_SPARE), []);
    }

    #[test]
    fn regions_in_use_come_first_and_the_others_take_turns() {
        let ticks = Ticks::new(&Capacities::DEFAULT);
        ticks.wake((1..=33_000).map(RegionId));
        ticks.order(RegionId(30_000), Pace::Awake);
        ticks.order(RegionId(1), Pace::Awake);
        let due = ticks.take(MOST_SPARE);
        assert_eq!(due, (1..=1024).chain([30_000]).map(RegionId).collect::<Vec<_>>());
        assert_eq!(ticks.orders.lock().spare.len(), 33_000 - 1024);
        ticks.order(RegionId(1), Pace::Spare);
        assert_eq!(ticks.take(0), (1025..=1088).map(RegionId).collect::<Vec<_>>());
    }
}
