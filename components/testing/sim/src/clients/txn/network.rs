//! Messages leave and arrive, and the tasks that wait for them run.

use std::time::Duration;

use store::RegionView;
use types::{Instant, RequestError};

use super::message::{Address, Envelope, LayerCall, Message, Question, Told, WayBack};
use super::oracle::{self, NO_COORDINATOR, NO_REGION};
use crate::node::Running;
use crate::simulation::{Due, Happening, Simulation, Wrong};
use crate::world::wire::{Cargo, Endpoint, Packet};

impl Simulation {
    /// A message leaves a process some time after now.
    pub(crate) fn post(&mut self, from: Endpoint, after: Duration, envelope: Envelope) {
        let Envelope { to, delay, message } = envelope;
        let to = match to {
            Address::Store(store) => Endpoint(store.0 as usize - 1),
            Address::Oracle if self.static_cluster.is_some() => self.clients_endpoint(),
            Address::Oracle => self.entrance(),
            Address::Caller(endpoint) => endpoint,
        };
        let packet = Packet { from, to, cargo: Cargo::Txn(Box::new(message)) };
        if delay.is_zero() {
            self.send(after, packet)
        } else {
            self.plan(after + delay, Happening::Leave(Box::new(packet)))
        }
    }

    /// A message arrives. The process that it is for does not stand still.
    pub(crate) fn receive(&mut self, from: Endpoint, at: Endpoint, message: Message) -> Result<(), Wrong> {
        let is_running = self.nodes.get(at.0).and_then(|node| node.running()).is_some();
        let (number, result) = match message {
            Message::Answer(number, result) => return self.hear_answer(at, number, result),
            message if is_running => return self.run(at.0, true, |running, _| serve(running, from, message)),
            Message::Question(number, question) if at == self.clients_endpoint() => {
                (number, self.ask_own_oracle(&question))
            }
            // No process listens, so the caller knows that nothing has happened.
            Message::Question(number, _) => (number, Err(NO_COORDINATOR)),
            Message::Call(number, LayerCall { header, .. }) | Message::RawPut(number, header, _) => {
                (number, Err(RequestError::NotLeader { region: header.region_id, leader: None }))
            }
        };
        let message = Message::Answer(number, result);
        self.post(at, Duration::ZERO, Envelope { to: Address::Caller(from), delay: Duration::ZERO, message });
        Ok(())
    }

    fn hear_answer(&mut self, at: Endpoint, number: u64, result: Result<Told, RequestError>) -> Result<(), Wrong> {
        let Some(transactions) = &self.transactions else { return Ok(()) };
        let Some(caller) = transactions.shared.callers.lock().remove(&number) else { return Ok(()) };
        _ = caller.send(result);
        if at == self.clients_endpoint() { Ok(()) } else { self.run(at.0, true, |_, _| {}) }
    }

    /// Any member of a static cluster tells where a region is.
    fn ask_own_oracle(&mut self, question: &Question) -> Result<Told, RequestError> {
        let transactions = self.transactions.as_mut().expect("only such a run has questions");
        let Question::Locate { key, is_end } = question else {
            return transactions.oracle.answer(question, self.now).ok_or(NO_REGION);
        };
        let members: Vec<&Running> = self.nodes.iter().filter_map(|node| node.running()).collect();
        let member = members.get(transactions.dice.place(members.len().max(1))).ok_or(NO_REGION)?;
        let fits = |view: &RegionView| oracle::seek(key, *is_end).fits(&view.descriptor.range);
        let view = member.stepper.handle().regions().into_iter().find(fits).ok_or(NO_REGION)?;
        Ok(Told::Located((*view.descriptor).clone(), view.leader))
    }

    /// Lets a store's tasks go on, and plans their next timer.
    pub(crate) fn run_tasks(&mut self, at: usize) {
        let Some(running) = self.nodes[at].running_mut() else { return };
        let Some(server) = running.server.as_mut().filter(|_| running.life.is_alive()) else { return };
        let Some(next) = server.run().filter(|next| server.wakes_at.is_none_or(|planned| *next < planned)) else {
            return;
        };
        server.wakes_at = Some(next);
        let (after, life) = (next.since(running.life.cell.now()), running.life.number);
        self.plan_by_own_clock(after, at, life, Due::Tasks(next));
    }

    /// A timer of a store's tasks is due. An earlier one may have replaced it.
    pub(crate) fn wake_tasks(&mut self, at: usize, moment: Instant) -> Result<(), Wrong> {
        let server = self.nodes[at].running_mut().and_then(|running| running.server.as_mut());
        let planned = server.and_then(|server| server.wakes_at.take_if(|planned| *planned == moment));
        if planned.is_some() { self.run(at, true, |_, _| {}) } else { Ok(()) }
    }

    /// Lets the clients go on, after each event.
    pub(crate) fn run_clients(&mut self) -> Result<(), Wrong> {
        self.follow_race()?;
        let (now, from) = (self.now, self.clients_endpoint());
        let Some(transactions) = &mut self.transactions else { return Ok(()) };
        transactions.shared.clock.show(now);
        let is_new = |next: &Instant| transactions.wakes_at.is_none_or(|planned| planned <= now || *next < planned);
        if let Some(next) = transactions.clients.run().filter(is_new) {
            transactions.wakes_at = Some(next);
            self.schedule.plan(next, Happening::WakeClients);
        }
        let sent = std::mem::take(&mut *transactions.shared.outbox.lock());
        sent.into_iter().for_each(|envelope| self.post(from, Duration::ZERO, envelope));
        Ok(())
    }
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
