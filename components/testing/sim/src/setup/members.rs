//! The shape of a cluster of embedded members.

use std::time::Duration;

use store::SplitConfig;

use super::shape::Shape;
use crate::chance::Dice;

/// Machines that may take the place of a member.
const SPARES: usize = 2;

impl Shape {
    /// Gives the cluster more machines, and a coordinator that moves regions within a run.
    pub(crate) fn allow_growth(&mut self, replicas: usize, joiners: usize) {
        (self.replicas, self.machines) = (replicas, self.stores + joiners + crate::setup::members::SPARES);
        (self.placement.halt_scheduling, self.placement.replica_schedule_limit) = (false, 64);
        self.store_interval = Duration::from_secs(1);
        (self.placement.leader_rest_time, self.placement.replica_rest_time) =
            (self.store_interval, self.store_interval);
    }
}

impl Shape {
    /// The same cluster in static mode: every member has every region. Regions split at a small size, and merge after a
    /// short time.
    pub(crate) fn with_static_members(mut self, dice: &mut Dice) -> Self {
        (self.replicas, self.machines) = (self.stores, self.stores + SPARES);
        let sized = SplitConfig::default().never().with_region_bytes(256 << dice.below(7));
        self.store.split = SplitConfig {
            check_interval: dice.millis(100, 1000),
            check_diff_bytes: 1,
            keys_per_split: dice.within(1, 4) as usize,
            merge_quiet_after: dice.millis(100, 1500),
            ..sized
        };
        self
    }
}
