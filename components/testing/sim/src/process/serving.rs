//! A client's call arrives at a store. `node::requests` has the steps of the call.

use std::time::Duration;

use node::serve::Call;

use crate::call::CallId;
use crate::chance::Dice;
use crate::node::Running;
use crate::node::due::Due;
use crate::node::requests::begin;
use crate::observation::trace::Kind;
use crate::world::{World, Wrong};

const CALLED: Kind = Kind { name: "call", numbers: "id request region" };

/// A call has arrived at a store.
pub(super) fn serve_call(world: &mut World, at: usize, id: CallId, call: Call) -> Result<(), Wrong> {
    if world.nodes[at].running().is_none() {
        return Ok(());
    }
    let number = world.recorder.number_request();
    world.recorder.note(at as u64 + 1, CALLED, &[id.0, number, call.header.region_id.0]);
    run_request(world, at, number, |running, dice| begin(running, id, number, call, dice))
}

/// The thread of a fast read goes on.
pub(crate) fn resume_fast_read(world: &mut World, at: usize, number: u64) -> Result<(), Wrong> {
    run_request(world, at, number, |running, dice| {
        let get = running.stalled_reads.remove(&number).expect("only a stalled read is resumed");
        get.take_step(running, number, dice)
    })
}

/// Runs a part of a request. `work` returns how long the request's thread stands still afterwards, if it does.
fn run_request(
    world: &mut World,
    at: usize,
    number: u64,
    work: impl FnOnce(&mut Running, &mut Dice) -> Option<Duration>,
) -> Result<(), Wrong> {
    let mut stall = None;
    world.run(at, true, |running, dice| stall = work(running, dice).zip(Some(running.life.number)))?;
    if let Some((lasts, life)) = stall {
        world.plan_due(lasts, at, life, Due::FastRead { number });
    }
    Ok(())
}
