//! Messages of transactions arrive, and the tasks that wait for them run.

use std::time::Duration;

use store::RegionView;
use types::{Instant, RequestError};

use crate::node::txn::message::{Address, Envelope, LayerCall, Message, Question, TxnReply, WayBack};
use crate::node::txn::oracle::{self, NO_COORDINATOR, NO_REGION};
use crate::node::{Endpoint, Running};
use crate::world::{World, Wrong, sending};

/// A message arrives. The process that it is for does not stand still.
pub(crate) fn receive(world: &mut World, from: Endpoint, at: Endpoint, message: Message) -> Result<(), Wrong> {
    let is_running = world.nodes.get(at.0).and_then(|node| node.running()).is_some();
    let (number, result) = match message {
        Message::Answer(number, result) => return hear_answer(world, at, number, result),
        message if is_running => return world.run(at.0, true, |running, _| serve(running, from, message)),
        Message::Question(number, question) if at == world.clients_endpoint() => {
            (number, ask_own_oracle(world, &question))
        }
        // No process listens, so the caller knows that nothing has happened.
        Message::Question(number, _) => (number, Err(NO_COORDINATOR)),
        Message::Call(number, LayerCall { header, .. }) | Message::RawPut(number, header, _) => {
            (number, Err(RequestError::NotLeader { region: header.region_id, leader: None }))
        }
    };
    let message = Message::Answer(number, result);
    sending::post(world, at, Duration::ZERO, Envelope { to: Address::Caller(from), delay: Duration::ZERO, message });
    Ok(())
}

fn hear_answer(
    world: &mut World,
    at: Endpoint,
    number: u64,
    result: Result<TxnReply, RequestError>,
) -> Result<(), Wrong> {
    let Some(transactions) = &world.transactions else { return Ok(()) };
    let Some(caller) = transactions.shared.callers.lock().remove(&number) else { return Ok(()) };
    _ = caller.send(result);
    if at == world.clients_endpoint() { Ok(()) } else { world.run(at.0, true, |_, _| {}) }
}

/// Any member of a static cluster tells where a region is.
fn ask_own_oracle(world: &mut World, question: &Question) -> Result<TxnReply, RequestError> {
    let transactions = world.transactions.as_mut().expect("only such a run has questions");
    let Question::Locate { key, is_end } = question else {
        return transactions.oracle.answer(question, world.now).ok_or(NO_REGION);
    };
    let members: Vec<&Running> = world.nodes.iter().filter_map(|node| node.running()).collect();
    let member = members.get(transactions.dice.place(members.len().max(1))).ok_or(NO_REGION)?;
    let fits = |view: &RegionView| oracle::seek(key, *is_end).fits(&view.descriptor.range);
    let view = member.stepper.handle().regions().into_iter().find(fits).ok_or(NO_REGION)?;
    Ok(TxnReply::Located((*view.descriptor).clone(), view.leader))
}

/// A timer of a store's tasks is due. An earlier one may have replaced it.
pub(crate) fn wake_tasks(world: &mut World, at: usize, moment: Instant) -> Result<(), Wrong> {
    let server = world.nodes[at].running_mut().and_then(|running| running.server.as_mut());
    let planned = server.and_then(|server| server.wakes_at.take_if(|planned| *planned == moment));
    if planned.is_some() { world.run(at, true, |_, _| {}) } else { Ok(()) }
}

/// Hands a message to a store or to the coordinator.
fn serve(running: &Running, from: Endpoint, message: Message) {
    let back = |number| WayBack { life: running.life.clone(), to: from, number };
    match (message, &running.server, running.coordinator()) {
        (Message::Call(number, call), Some(server), _) => server.call(call, back(number)),
        (Message::RawPut(number, header, key), Some(server), _) => server.put_raw(header, key, back(number)),
        (Message::Question(number, question), _, Some(coordinator)) => {
            oracle::ask_coordinator(&coordinator, question, back(number));
        }
        (Message::Question(number, _), _, None) => back(number).answer(Err(NO_COORDINATOR)),
        (message, ..) => unreachable!("store {} does not serve {message:?}", running.ident.store),
    }
}
