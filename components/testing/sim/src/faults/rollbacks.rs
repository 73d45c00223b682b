//! Disks that go back: a power cut takes synced writes, or a person restores an old snapshot of a volume (H3, H4).

use engine::memory::MemDisk;

use crate::observation::Event;
use crate::world::World;

/// A node loses its power, and stays off. It will start on an earlier [copy](MemDisk::duplicate) of its disk.
pub(crate) fn roll_back(world: &mut World, at: usize, earlier: MemDisk) {
    world.kill(at, true);
    let node = &mut world.nodes[at];
    node.is_away = true;
    node.disk = earlier;
    node.cell.note_rollback();
    world.recorder.tell(at as u64 + 1, "rollback", "the disk has gone back".to_owned());
    world.recorder.observe(node.store, Event::WentBack);
}
