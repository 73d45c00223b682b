//! How a process ends without warning.

use super::{World, Wrong};
use crate::node::cell::crash_disk;
use crate::node::{Loss, Part, Process};
use crate::observation::Event;

impl World {
    /// Ends a process without warning.
    pub(crate) fn kill(&mut self, at: usize, machine: bool) {
        let node = &mut self.nodes[at];
        if node.is_down() {
            return;
        }
        let point = crash_disk(&node.disk, machine, &mut node.dice);
        self.recorder.tell(at as u64 + 1, "crash", format!("{point:?}"));
        self.recorder.observe(self.nodes[at].store, Event::Crashed { disk: Some(point) });
        ended(self, at);
    }
}

/// Whether a process has survived its event.
pub(crate) fn take_up_end(world: &mut World, at: usize) -> Result<(), Wrong> {
    let node = &mut world.nodes[at];
    let failed = node.cell.take_failure();
    if node.cell.take_crash().is_some() {
        ended(world, at);
    } else if let Some(failed) = failed {
        if failed.is_banned && node.loss == Some(Loss::Failed) {
            // The file `BANNED` keeps it from starting.
            node.is_away = true;
        } else if !failed.is_explained {
            let store = node.store;
            world.look()?;
            return Err(format!("store {store} failed: {}", failed.error));
        }
        world.kill(at, false);
    }
    Ok(())
}

pub(crate) fn move_out(world: &mut World, at: usize) {
    if world.nodes[at].part == Part::Store {
        world.guests.moved_out(world.nodes[at].store);
    }
}

/// A process is gone and its disk has fallen back: clears up, and lets the operator start it again.
pub(crate) fn ended(world: &mut World, at: usize) {
    move_out(world, at);
    let node = &mut world.nodes[at];
    node.cell.end_life();
    (node.tasks, node.process) = (None, Process::Down);
    node.calls.clear();
    let after = node.dice.millis(5, 3000);
    world.plan_start(after, at);
}
