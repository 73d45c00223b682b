//! Packets that leave and arrive.

use std::sync::Arc;
use std::time::Duration;

use lease::Signal;
use node::serve;
use region::RegionMessage;
use types::{InstanceId, StoreId};

use crate::call::{Call, CallId};
use crate::node::Loss;
use crate::node::cell::note_of;
use crate::node::coordinator_node;
use crate::node::guests::Host;
use crate::node::session::{BREAK_AFTER, CONNECT_TIMEOUT, Step};
use crate::observation::Event;
use crate::observation::trace::Kind;
use crate::simulation::{Due, Happening, Simulation, Wrong};
use crate::world::wire::{Cargo, Endpoint, Ends, Packet};

const REPLIED: Kind = Kind { name: "reply", numbers: "id" };

impl Simulation {
    /// A store's messages leave for another one.
    pub(crate) fn send_frame(&mut self, at: usize, to: StoreId, messages: Vec<Arc<RegionMessage>>, after: Duration) {
        let to = to.0 as usize - 1;
        let Some(running) = self.nodes[at].running_mut() else { return };
        running.session(to).push(messages);
        self.push_session(at, to, after);
    }

    /// A liveness heartbeat or its response leaves for another store.
    pub(crate) fn send_signal(&mut self, at: usize, signal: Signal, after: Duration) {
        let to = signal.to.0 as usize - 1;
        let Some(running) = self.nodes[at].running_mut() else { return };
        running.session(to).push_signal(signal);
        self.push_session(at, to, after);
    }

    /// Does what a connection needs to get rid of what waits for it.
    pub(crate) fn push_session(&mut self, at: usize, to: usize, after: Duration) {
        let (now, own) = (self.now + after, Endpoint(at));
        let Some(running) = self.nodes[at].running_mut() else { return };
        let (life, ident) = (running.life.number, running.ident);
        let session = running.session(to);
        match session.step(now) {
            Step::Wait => {}
            Step::Send(peer) => {
                let cargo =
                    Cargo::Messages { ends: (life, peer), signals: session.take_signals(), messages: session.take() };
                self.send(after, Packet { from: own, to: Endpoint(to), cargo });
            }
            Step::Connect { attempt } => {
                let to_store = self.nodes[to].store;
                let cargo = Cargo::Hello { from: ident.store, to: to_store, instance: ident.instance, life, attempt };
                if self.resolves(at, to) {
                    self.send(after, Packet { from: own, to: Endpoint(to), cargo });
                }
                self.plan_by_own_clock(CONNECT_TIMEOUT, at, life, Due::ConnectTimeout { to, attempt });
            }
            Step::Retry(moment) => {
                let what = Happening::Node { node: at, life, due: Due::Reconnect { to } };
                self.schedule.plan(moment, what);
            }
        }
    }

    /// A connection is gone: what waited is lost, and the store is told.
    pub(crate) fn lose_connection(&mut self, at: usize, to: usize) -> Result<(), Wrong> {
        let now = self.now;
        let store = self.nodes[to].store;
        let Some(running) = self.nodes[at].running_mut() else { return Ok(()) };
        if running.session(to).close(now) {
            return self.run(at, true, |running, _| running.stepper.handle().unreachable(store));
        }
        Ok(())
    }

    /// A packet was lost on a wire that is cut: the connection's keep-alive will find out.
    pub(crate) fn notice_cut(&mut self, from: Endpoint, to: Endpoint) {
        // Only stores keep connections, to each other.
        if from.0.max(to.0) >= self.shape.stores {
            return;
        }
        let Some(running) = self.nodes[from.0].running_mut() else { return };
        let life = running.life.number;
        let session = running.session(to.0);
        if !std::mem::replace(&mut session.break_planned, true) {
            self.plan_by_own_clock(BREAK_AFTER, from.0, life, Due::Break { to: to.0 });
        }
    }

    /// A packet arrives.
    pub(crate) fn arrive(&mut self, packet: Packet) -> Result<(), Wrong> {
        let (at, now) = (packet.to.0, self.now);
        if self.is_severed(packet.from, packet.to) {
            return Ok(());
        }
        if packet.to == self.clients_endpoint() {
            match packet.cargo {
                Cargo::Reply { id, reply } => {
                    self.recorder.note(0, REPLIED, &[id.0]);
                    self.answer_client(id, *reply);
                }
                Cargo::Txn(message) => self.receive(packet.from, packet.to, *message)?,
                _ => {}
            }
            return Ok(());
        }
        if self.nodes[at].is_paused(now) && !self.nodes[at].is_down() {
            self.schedule.plan(self.nodes[at].paused_until, Happening::Arrive(Box::new(packet)));
            return Ok(());
        }
        let packet = match packet.cargo {
            Cargo::Forwarded { origin, cargo } => Some(Packet { from: origin, to: packet.to, cargo: *cargo }),
            _ => self.forward(packet),
        };
        let Some(packet) = packet else { return Ok(()) };
        match packet.cargo {
            Cargo::Hello { from, to, instance, life, attempt } => {
                self.hello(packet.from, at, (from, to), instance, life, attempt)
            }
            Cargo::Welcome { from, instance, life, attempt } => {
                self.welcome(packet.from, at, from, instance, life, attempt)
            }
            Cargo::Refused { attempt, is_banned } => {
                let (from, by) = (packet.from.0, self.nodes[packet.from.0].store);
                let asked =
                    self.nodes[at].running_mut().is_some_and(|running| running.session(from).is_connecting(attempt));
                if asked && is_banned && self.nodes[at].loss == Some(Loss::Failed) {
                    self.run(at, true, |running, _| running.stepper.handle().hear_of_ban(by))?;
                }
                if asked { self.lose_connection(at, from) } else { Ok(()) }
            }
            Cargo::Reset { ends } => {
                let from = packet.from.0;
                let ours = |running: &mut crate::node::Running| {
                    running.life.number == ends.0 && running.session(from).is_open_to(ends.1)
                };
                let is_ours = self.nodes[at].running_mut().is_some_and(ours);
                if is_ours { self.lose_connection(at, from) } else { Ok(()) }
            }
            Cargo::Messages { ends, signals, messages } => self.messages(packet.from, at, ends, signals, messages),
            Cargo::Call { id, call } => self.called(at, id, *call),
            Cargo::ToCoordinator { what, .. }
                if self
                    .burial_race
                    .and_then(|race| race.unreported)
                    .is_some_and(|region| what.reported_region() == Some(region)) =>
            {
                Ok(())
            }
            Cargo::ToCoordinator { store, what } => self.run(at, true, |running, _| {
                if let Some(coordinator) = running.coordinator() {
                    coordinator_node::take(&coordinator, &running.life, store, *what);
                }
            }),
            Cargo::FromCoordinator(what) => self.hear_coordinator(packet.from, at, *what),
            Cargo::RemoteCall(remote_call) => self.run(at, true, |running, _| remote_call.run(&Host::of(running))),
            Cargo::Piece(piece) => self.take_piece(packet.from.0, at, *piece),
            Cargo::Txn(message) => self.receive(packet.from, packet.to, *message),
            Cargo::Exchange(exchange) => self.take_exchange(packet.from, at, *exchange),
            Cargo::Reply { .. } | Cargo::Forwarded { .. } => Ok(()),
        }
    }

    /// Whether a store is the one that is known, asked of a running store (D14). It may not survive the question.
    pub(crate) fn knows(&mut self, at: usize, store: StoreId, instance: InstanceId) -> Result<bool, Wrong> {
        if let Some(cluster) = &self.static_cluster {
            return Ok(cluster.admits(self.nodes[at].store, store, instance));
        }
        let mut known = false;
        self.run(at, true, |running, _| {
            // An error has stopped the store, or is about to: it is not known then.
            known = running.stepper.handle().remember_instance(store, instance).is_ok_and(|known| known == instance);
        })?;
        Ok(known && self.nodes[at].running().is_some())
    }

    fn hello(
        &mut self,
        from: Endpoint,
        at: usize,
        (store, meant_for): (StoreId, StoreId),
        instance: InstanceId,
        life: u64,
        attempt: u64,
    ) -> Result<(), Wrong> {
        let is_meant = self.nodes[at].store == meant_for && self.nodes[at].running().is_some();
        let accepted = is_meant && self.knows(at, store, instance)?;
        let cargo = match self.nodes[at].running_mut() {
            Some(running) if accepted => {
                running.accepted.insert(from.0, (life, instance));
                let own = running.ident;
                Cargo::Welcome { from: own.store, instance: own.instance, life: running.life.number, attempt }
            }
            running => Cargo::Refused { attempt, is_banned: running.is_some_and(|running| running.has_banned(store)) },
        };
        self.send(Duration::ZERO, Packet { from: Endpoint(at), to: from, cargo });
        Ok(())
    }

    fn welcome(
        &mut self,
        from: Endpoint,
        at: usize,
        store: StoreId,
        instance: InstanceId,
        life: u64,
        attempt: u64,
    ) -> Result<(), Wrong> {
        let right = self.nodes[from.0].store == store;
        let asked = |running: &mut crate::node::Running| running.session(from.0).is_connecting(attempt);
        if !right || !self.nodes[at].running_mut().is_some_and(asked) {
            return Ok(());
        }
        if !self.knows(at, store, instance)? {
            return self.lose_connection(at, from.0);
        }
        if let Some(running) = self.nodes[at].running_mut() {
            running.session(from.0).open(life);
            self.met.insert((at.min(from.0), at.max(from.0)));
        }
        self.push_session(at, from.0, Duration::ZERO);
        Ok(())
    }

    fn messages(
        &mut self,
        from: Endpoint,
        at: usize,
        ends: Ends,
        signals: Vec<Signal>,
        mut messages: Vec<Arc<RegionMessage>>,
    ) -> Result<(), Wrong> {
        messages.retain(|message| self.unheard != Some((message.region, message.to.store_id)));
        if let Some(passes) = &self.sieve {
            messages.retain_mut(|message| passes(Arc::make_mut(message)));
        }
        let sender = self.nodes[from.0].store;
        let running = self.nodes[at].running().filter(|running| running.life.number == ends.1);
        // The streams of a banned store end (U3).
        let running = running.filter(|running| !running.has_banned(sender));
        let accepted = running.and_then(|running| running.accepted.get(&from.0)).filter(|(life, _)| *life == ends.0);
        let Some((_, instance)) = accepted.copied() else {
            self.send(Duration::ZERO, Packet { from: Endpoint(at), to: from, cargo: Cargo::Reset { ends } });
            return Ok(());
        };
        self.run(at, true, |running, _| {
            let (handle, life) = (running.stepper.handle(), &running.life);
            signals.into_iter().for_each(|signal| handle.receive_signal(signal));
            for message in messages {
                let (name, numbers) = note_of(&message);
                let kind = Kind { name, numbers: "got:region from-to-reject term log-term index commit entries" };
                life.note(kind, &numbers);
                life.observe(|| Event::Received { message: Arc::clone(&message), instance });
                handle.receive(Arc::unwrap_or_clone(message));
            }
        })
    }

    fn called(&mut self, at: usize, id: CallId, call: Call) -> Result<(), Wrong> {
        let Call::Region { header, request, replica_read, .. } = call else {
            return self.run(at, true, |running, _| {
                if let Some(coordinator) = running.coordinator() {
                    coordinator_node::call(&coordinator, &running.life, id, call);
                }
            });
        };
        self.serve_call(at, id, serve::Call { replica_read, ..serve::Call::new(header, request) })
    }
}
