//! The administrator moves the single coordinator into the stores.

use coordinator::discovery::{Decision, deliver};
use metadata::{Change, FirstRecords, Reply};

use crate::process::hosted_tasks;
use crate::world::{World, Wrong, hosting};

/// The administrator's next step in a move-in. The first one comes at any moment of the faults, or after them.
pub(super) fn move_in(world: &mut World) -> Result<(), Wrong> {
    let home = world.home();
    let is_due = world.faults_are_over || world.is_born() && world.hosting.dice.one_in(10);
    world.hosting.moves_in |= is_due;
    let single = world.nodes[home].running().and_then(|running| running.coordinator());
    let Some(single) = single.filter(|_| world.hosting.moves_in && !world.nodes[home].is_paused(world.now)) else {
        return Ok(());
    };
    let Some(first) = single.sealed() else {
        return world.run(home, true, |_, _| single.request(Change::Seal { reply: Reply::new(drop) }));
    };
    drop(single);
    if world.hosting.seeds.contains(&world.nodes[home].address) {
        world.recorder.tell(0, "sealed", String::new());
        world.hosting.seeds = hosting::first_addresses(world);
    }

    // Each process of the sealed coordinator delivers the decision once.
    if world.nodes[home].tasks.is_none() {
        let decision = Decision::from(FirstRecords::clone(&first));
        let tasks = hosted_tasks::new_tasks(world, home, &world.nodes[home].life().cloned().expect("the process runs"));
        let (wire, executor) = (tasks.wire(), tasks.executor());
        tasks.spawn(async move { _ = deliver(&*wire, &*executor, &decision, &observe::discard_logger()).await });
        world.nodes[home].tasks = Some(tasks);
        return world.run(home, true, |_, _| {});
    }

    let mut stores = world.nodes[..home].iter().filter(|node| node.is_expected());
    let is_needless = stores.all(|node| node.hosted().is_some_and(|hosted| hosted.leader().is_some()));
    if is_needless && !world.hosting.keeps_home {
        world.kill(home, false);
        world.nodes[home].is_in_service = false;
    }
    Ok(())
}
