//! Stores with small disks, which clients fill up, under every profile.
//!
//! In these runs, a lack of space is no excuse for a store that fails or does not start: the store must stop growing in
//! time.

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

    /// Whether stores can run out of room by themselves.
    pub(crate) fn has_small_disks(&self) -> bool {
        self.disk_bytes != u64::MAX
    }
}
