//! What keys that expire must survive: one wrong clock (X5), and stores that get the setting one by one (X7).

use std::sync::atomic::Ordering;

use store::TtlState;

use super::hosted::YEAR_MS;
use crate::chance::Dice;
use crate::world::{World, Wrong};

/// The name of the checker.
pub(crate) const NAME: &str = "expiry";

/// Gives all stores the setting, before any store starts. No store is of an earlier release then.
pub(crate) fn enable(world: &mut World) {
    world.shape.old_store = None;
    world.nodes.iter().for_each(|node| node.cell.old_store.store(0, Ordering::Relaxed));
    world.nodes[..world.shape.machines].iter_mut().for_each(|node| node.keeps_ends = true);
}

/// The same, but some of the first stores begin without the setting.
pub(crate) fn enable_some(world: &mut World, mut dice: Dice) {
    enable(world);
    world.nodes[..world.shape.stores].iter_mut().for_each(|node| node.keeps_ends = !dice.one_in(4));
}

/// Plans the restarts of those stores with the setting, and the jumps of one store's time of day.
pub(crate) fn plan(world: &mut World, mut dice: Dice) {
    for at in 0..world.shape.stores {
        world.plan_action(dice.millis(0, 1500), move |world| restart_with_setting(world, at));
    }
    plan_jump(world, dice);
}

/// Restarts a store with the setting, unless it has it. TTL must not be on before that.
pub(crate) fn restart_with_setting(world: &mut World, at: usize) -> Result<(), Wrong> {
    let late = &world.nodes[at];
    if late.keeps_ends {
        return Ok(());
    }
    let handles = world.nodes.iter().filter_map(|node| Some((node.store, node.running()?.stepper.handle())));
    let mut early = handles.filter(|(_, handle)| late.is_expected() && handle.expiry().state == TtlState::On);
    if let Some((store, _)) = early.next() {
        return Err(format!("{NAME}: store {store} has TTL on, and store {} is not ready", late.store));
    }
    world.nodes[at].keeps_ends = true;
    world.kill(at, false);
    Ok(())
}

fn plan_jump(world: &mut World, mut dice: Dice) {
    world.plan_action(dice.millis(100, 3000), move |world| {
        if world.heals > 0 {
            return Ok(());
        }
        // A coordinator in a store takes its timestamps from this clock, and has a fault of its own for a year.
        let has_coordinator = world.hosting.is_on() || world.static_cluster.is_some();
        let by_ms = match dice.below(4) {
            0 => 0,
            1 => dice.within(1, 200) as i64,
            2 if !has_coordinator => YEAR_MS,
            _ => dice.within(200, 20_000) as i64,
        };
        let by_ms = if dice.one_in(3) { -by_ms } else { by_ms };
        let at = world.hosting.wrong_clock;
        world.recorder.tell(at as u64 + 1, "fault", format!("the time of day is off by {by_ms} ms"));
        world.nodes[at].time.set_wall_offset(by_ms);
        plan_jump(world, dice);
        Ok(())
    });
}
