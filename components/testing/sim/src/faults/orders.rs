//! What a move or a race asks of a region's leader.

use std::time::Duration;

use store::RegionView;
use types::limits::MAX_SPLIT_REGIONS;
use types::{RegionId, Responder};

use crate::node::coordinator_node::ToCoordinator;
use crate::node::direct_moves::{Wanted, WantedMove, keys_in};
use crate::world::{World, Wrong, agent_calls};

/// A number, of which each use takes a part.
pub(crate) struct Choice(pub(crate) u64);

impl Choice {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let bound = bound.max(1) as u64;
        let taken = self.0 % bound;
        self.0 /= bound;
        taken as usize
    }

    pub(crate) fn pick<T: Copy>(&mut self, of: &[T]) -> Option<T> {
        of.get(self.below(of.len())).copied()
    }
}

pub(super) fn pick_led(world: &World, choice: &mut Choice) -> Option<(usize, RegionView)> {
    let led = world.led();
    led.get(choice.below(led.len())).cloned()
}

/// Has a leader end its region in a neighbour.
pub(crate) fn merge_this(world: &mut World, at: usize, source: &RegionView, into: RegionId) -> Result<(), Wrong> {
    let (region, epoch) = (source.descriptor.id, source.descriptor.epoch);
    world.run(at, true, |running, _| running.stepper.handle().merge(region, epoch, into, Responder::new(|_| {})))
}

/// Has a leader cut its region at so many of its keys.
pub(super) fn split_this(
    world: &mut World,
    at: usize,
    view: &RegionView,
    mut choice: Choice,
    cuts: u64,
    right_derive: bool,
) -> Result<(), Wrong> {
    let mut keys = Vec::new();
    world.run(at, true, |running, _| keys = keys_in(&running.stepper.handle(), &view.descriptor))?;
    let mut chosen = Vec::new();
    for _ in 0..cuts.min(MAX_SPLIT_REGIONS as u64) {
        if let Some(key) = keys.get(choice.below(keys.len())) {
            chosen.push(key.clone());
        }
        choice.0 = choice.0.rotate_left(17) ^ 0x9e37_79b9_7f4a_7c15;
    }
    chosen.sort_unstable();
    chosen.dedup();
    if !chosen.is_empty() {
        let region = Box::new((*view.descriptor).clone());
        ask_for_ids(world, at, WantedMove::Split { region, keys: chosen, right_derive });
    }
    Ok(())
}

/// Has a leader change its region's members, as soon as the coordinator has given ids for the new peers.
pub(super) fn ask_members(world: &mut World, at: usize, view: &RegionView, changes: Vec<Wanted>) {
    ask_for_ids(world, at, WantedMove::Members { region: view.descriptor.id, epoch: view.descriptor.epoch, changes });
}

fn ask_for_ids(world: &mut World, at: usize, wanted: WantedMove) {
    if world.nodes[at].running().is_some() {
        agent_calls::tell_coordinator(world, at, Duration::ZERO, ToCoordinator::Move(wanted));
    }
}
