//! The shape of a cluster whose schedulers act within a run.

use super::shape::Shape;
use super::topic::Topic;
use crate::chance::Dice;

impl Shape {
    /// The same cluster with schedulers that act within a run. In a third of the runs without a topic, one more store
    /// joins.
    pub(crate) fn with_schedulers(mut self, topic: Option<Topic>, dice: &mut Dice) -> Self {
        self.placement.leader_rest_time = dice.millis(200, 4000);
        self.placement.replica_rest_time = dice.millis(500, 10_000);
        if dice.one_in(2) {
            self.placement.load_floor = dice.within(100, 1000);
        }
        // A new coordinator schedules only after it has heard all stores (C11).
        if dice.one_in(2) || topic == Some(Topic::Burial) {
            self.store_interval = dice.millis(1000, 3000);
        }
        self.has_newcomer = topic.map_or_else(|| dice.one_in(3), |topic| topic == Topic::Burial);
        if self.has_newcomer {
            self.machines += 1;
            // The race needs a store that no operator fills.
            self.placement.replica_schedule_limit = if topic.is_some() { 0 } else { 64 };
        }
        self
    }

    /// The machine that joins during the faults, and is no spare.
    pub(crate) fn newcomer(&self) -> Option<usize> {
        self.has_newcomer.then(|| self.machines - 1)
    }
}
