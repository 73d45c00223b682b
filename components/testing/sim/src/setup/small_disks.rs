//! Stores with small disks, which clients fill up, under every profile.
//!
//! In these runs, a lack of space is no excuse for a store that fails or does not start: the store must stop growing in
//! time. The one exception is a single log entry above [`Shape::headroom`].

use engine::Reserve;

use super::shape::Shape;
use super::topic::Topic;
use crate::chance::Dice;

impl Shape {
    /// The same cluster, in one run out of three with small disks.
    pub(crate) fn with_small_disks(mut self, topic: Option<Topic>, dice: &mut Dice) -> Self {
        let is_topic = topic == Some(Topic::SmallDisks);
        // The data of thirty small disks would not fit on the three that stay.
        if is_topic || topic != Some(Topic::Growth) && dice.one_in(3) {
            self.disk_bytes = dice.within(128 << 10, if is_topic { 192 << 10 } else { 768 << 10 });
            // On a disk of production the reserve lasts for many seconds of writes, while the state engine stands
            // still, too.
            self.store.reserve = Reserve { percent: dice.within(55, 80), ..Reserve::default() };
            // What waits in memory must fit beside the log into what is kept back.
            let most = self.store.reserve.of(self.disk_bytes) / 16;
            self.disk.write_buffer_bytes = self.disk.write_buffer_bytes.min(most);
        }
        self
    }

    /// The bytes that a running store can still write when its disk becomes spent (D18). The largest batch of the GC
    /// does not shrink with a simulated disk, so one such entry can be larger.
    pub(crate) fn headroom(&self) -> u64 {
        if self.has_small_disks() { self.store.reserve.of(self.disk_bytes) / 8 } else { u64::MAX }
    }

    /// Whether stores can run out of room by themselves.
    pub(crate) fn has_small_disks(&self) -> bool {
        self.disk_bytes != u64::MAX
    }
}

#[cfg(test)]
mod tests {
    use engine::{Durability, Entry, HardState, LogBatch, LogOp};
    use types::{PeerId, RegionId};

    use super::*;
    use crate::{WayIn, calm};

    #[test]
    fn only_a_single_entry_above_the_headroom_excuses_a_full_disk() {
        let _guard = runtime::clock::simulate();
        let mut shape = calm::shape(1);
        (shape.disk_bytes, shape.store.reserve) = (160_000, Reserve { percent: 50, ..Reserve::default() });
        let simulation = calm::settled(shape, WayIn::Single);
        let node = &simulation.world.nodes[0];
        let store = node.running().expect("the store runs").stepper.handle();
        node.disk.set_capacity(node.disk.used_bytes());
        let is_excused = |count, bytes| {
            let entry = |index| Entry { index, term: 1, data: vec![0; bytes].into(), ..Entry::default() };
            let entries = (1..=count).map(entry).collect();
            let hard_state = HardState { term: types::Term(1), ..HardState::default() };
            let ops = vec![LogOp::Append { region: RegionId(99), peer: PeerId(100), entries, hard_state }];
            assert!(store.engines().log.write(LogBatch { ops }, Durability::Synced).is_err());
            node.cell.has_faults()
        };
        assert!(!is_excused(3, 10_000));
        assert!(is_excused(1, 10_001));
    }
}
