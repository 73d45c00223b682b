//! Hands the observations to the checkers.

use types::RegionDescriptor;
use types::recovery_fence::RECOVERY_FENCE_STEP;

use super::{World, Wrong};
use crate::node::{HOME, Part};
use crate::observation::Event;

impl World {
    /// Lets the checkers look at what happened.
    pub(crate) fn look(&mut self) -> Result<(), Wrong> {
        self.recorder.take(&mut self.seen);
        observe_rivals(self);
        self.recorder.take(&mut self.seen);
        for observation in self.seen.drain(..) {
            match &observation.event {
                Event::Sent { message } if Some(message.region) != self.hosting.region => self.stirs += 1,
                Event::RegionChanged { view } => self.hosting.region_changed(view),
                _ => {}
            }
            // The answers of a single coordinator must fit those of the hosted one that follows it.
            let is_answer = matches!(observation.event, Event::Given { .. } | Event::IdsGiven { .. });
            // No answer of a failed store reaches a client.
            if is_answer && self.stores_watch.ledger().is_given_up(observation.store) {
                continue;
            }
            let watch =
                if observation.store == HOME && !is_answer { &mut self.home_watch } else { &mut self.stores_watch };
            watch.observe(&observation).map_err(|violation| violation.to_string())?;
            if let Some(transactions) = self.transactions.as_mut().filter(|_| observation.store != HOME) {
                transactions.observe(&observation, watch.ledger())?;
            }
        }
        Ok(())
    }
}

/// At the moment of an election, asks all stores for a lease of the region. Clients would seldom read just then.
fn observe_rivals(world: &World) {
    for observation in world.seen.iter().filter(|observation| observation.store != HOME) {
        let Event::RegionChanged { view } = &observation.event else { continue };
        for node in world.nodes.iter().filter(|node| node.part == Part::Store && view.role == region::Role::Leader) {
            if let Some(running) = node.running() {
                node.show(world.now);
                running.life.observe_lease(&running.stepper.handle(), view.descriptor.id);
            }
        }
        if view.role == region::Role::Leader && view.descriptor.epoch.version >= RECOVERY_FENCE_STEP {
            observe_old_owners(world, &view.descriptor);
        }
    }
}

/// At the election of a successor, asks all stores for the leases of its keys.
fn observe_old_owners(world: &World, successor: &RegionDescriptor) {
    for running in world.nodes[..world.home()].iter().filter_map(|node| node.running()) {
        let handle = running.stepper.handle();
        for old in handle.regions().iter().filter(|view| view.descriptor.range.overlaps(&successor.range)) {
            running.life.observe_lease(&handle, old.descriptor.id);
        }
    }
}
