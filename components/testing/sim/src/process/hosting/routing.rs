//! How agents and clients reach the coordinator. This stands for the client in a server, and for the forwarding of C9.

use std::time::Duration;

use coordinator::discovery::Hosted;
use types::Term;

use super::WayIn;
use crate::node::cell::Outgoing;
use crate::node::coordinator_node::ToCoordinator;
use crate::node::{Loss, Node};
use crate::simulation::{Due, Simulation, Wrong};
use crate::world::wire::{Cargo, Endpoint, Packet};

/// The pause between two tries to open the stream of heartbeats.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);

/// The stream of heartbeats to a hosted coordinator in a term. It is newer than each stream to a single coordinator.
pub(crate) fn stream_of(term: Term) -> u64 {
    (1 << 32) + term.0
}

impl Simulation {
    /// Where a store sends its calls and reports: to the leader that it knows, or else to any seed.
    pub(crate) fn way_to_coordinator(&mut self, at: usize) -> Option<Endpoint> {
        let Some(hosted) = self.nodes[at].hosted() else { return Some(Endpoint(self.home())) };
        let address = match hosted.leader() {
            Some(leader) => leader.address,
            None => self.hosting.dice.pick(&self.hosting.seeds).clone(),
        };
        self.listener(&address).map(Endpoint)
    }

    /// Where a client sends its next question for the coordinator. Some clients stay with a coordinator that has moved in.
    pub(crate) fn entrance(&mut self) -> Endpoint {
        let home = self.home();
        let is_hosted = self.hosting.leader.is_some() || self.hosting.way == WayIn::Init;
        if let Some(entrance) = self.hosting.entrance.or((!is_hosted).then_some(home)) {
            return Endpoint(entrance);
        }
        // A lost coordinator that returns gives old timestamps, until its store hears of its ban.
        let listens = |node: &Node| node.running().is_some() && node.loss != Some(Loss::Failed);
        let listeners: Vec<usize> = (0..=home).filter(|at| listens(&self.nodes[*at])).collect();
        Endpoint(listeners.get(self.hosting.dice.place(listeners.len().max(1))).copied().unwrap_or(home))
    }

    /// Passes a message for the coordinator on, if its store knows another leader. Returns each other packet.
    pub(crate) fn forward(&mut self, packet: Packet) -> Option<Packet> {
        let node = &self.nodes[packet.to.0];
        let leader = node.hosted().filter(|_| packet.cargo.is_for_coordinator()).and_then(Hosted::leader);
        let Some(leader) = leader.filter(|leader| leader.store != node.store) else { return Some(packet) };
        let Some(to) = self.listener(&leader.address) else { return Some(packet) };
        let cargo = Cargo::Forwarded { origin: packet.from, cargo: Box::new(packet.cargo) };
        self.send(Duration::ZERO, Packet { from: packet.to, to: Endpoint(to), cargo });
        None
    }

    /// Whether a new store finds a coordinator: at its seeds, or through a member that has met it.
    pub(crate) fn finds_coordinator(&self, at: usize) -> bool {
        let knows_leader = |at: usize| self.nodes[at].hosted().and_then(Hosted::leader).is_some();
        let mut seeds = self.hosting.seeds.iter().filter_map(|address| self.listener(address));
        knows_leader(at) || seeds.any(|seed| seed == self.home() || knows_leader(seed))
    }

    /// From now on a store opens a stream of heartbeats to each new leader.
    pub(crate) fn follow_leaders(&mut self, at: usize) -> Result<(), Wrong> {
        let Some(life) = self.nodes[at].life().cloned() else { return Ok(()) };
        self.with_hosted(at, |hosted, tasks| {
            let hosted = hosted.clone();
            tasks.spawn(async move {
                let mut known = None;
                loop {
                    known = Some(hosted.next_leader(known).await);
                    life.give(Outgoing::Due(Due::OpenReports));
                }
            });
        })
    }

    /// Asks for the stream of heartbeats, until it is open to the leader that the store knows.
    pub(crate) fn open_reports(&mut self, at: usize, life: u64) {
        let Some(leader) = self.nodes[at].hosted().and_then(Hosted::leader) else { return };
        if self.report_stream(at).is_some_and(|stream| stream < stream_of(leader.term)) {
            self.tell_coordinator(at, Duration::ZERO, ToCoordinator::OpenStream);
            self.plan_by_own_clock(REOPEN_PAUSE, at, life, Due::OpenReports);
        }
    }

    /// Whether a store has left the coordinator at this endpoint for another one (C12).
    pub(crate) fn has_left_coordinator(&self, at: usize, coordinator: Endpoint) -> bool {
        let leader = self.nodes[at].hosted().and_then(Hosted::leader);
        leader.is_some_and(|leader| leader.store != self.nodes[coordinator.0].store)
    }
}
