//! Faults that only a cluster with a hosted coordinator has.

use std::time::Duration;

use metadata::{Reply, Request};
use placement::AdminRequest;
use types::Responder;

use crate::faults::Undo;
use crate::faults::moves::Choice;
use crate::node::Loss;
use crate::simulation::{Simulation, Wrong};

const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// A fault. Nodes are given by their index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HostingFault {
    /// The leader of the system region hands over to a member.
    Transfer { choice: u64 },
    /// A person moves a voter of the system region to another store.
    MoveVoter { choice: u64 },
    /// The stores whose bits are set start again at other addresses: new ones, or those of each other. Stores of another cluster
    /// may get the old ones.
    NewAddresses { nodes: u64, swaps: bool, to_strangers: bool },
    /// The time of day of one store is a year off.
    WrongClock { is_ahead: bool, lasts: Duration },
    /// The tasks of a process get no turn, while its store goes on.
    RestTasks { node: usize, lasts: Duration },
}

impl Simulation {
    pub(crate) fn carry_out_hosting(&mut self, fault: HostingFault) -> Result<(), Wrong> {
        let Some(system) = self.system_region().cloned() else { return Ok(()) };
        match fault {
            HostingFault::Transfer { choice } => {
                let to = Choice(choice).pick(&system.peers).expect("a region has members");
                return self.transfer_coordinator(to.store_id.0 as usize - 1);
            }
            HostingFault::MoveVoter { choice } => {
                let mut choice = Choice(choice);
                let Some((from, to)) = choice.pick(&system.peers).zip(choice.pick(&self.homes())) else {
                    return Ok(());
                };
                let admin_request = Box::new(AdminRequest::MovePeer { from: from.store_id, to });
                let request = Request::Admin { region: system.id, admin_request, reply: Reply::new(drop) };
                return self.tell_operator(|coordinator| coordinator.request(request));
            }
            HostingFault::NewAddresses { nodes, swaps, to_strangers } => self.move_stores(nodes, swaps, to_strangers),
            // A lone voter has no other clock to compare its own with.
            HostingFault::WrongClock { .. }
                if system.peers.iter().filter(|peer| peer.role.voted_before()).count() < 2 => {}
            HostingFault::WrongClock { is_ahead, lasts } => {
                let at = self.hosting.wrong_clock;
                self.set_clock_off(at, is_ahead);
                self.plan_end(lasts, Undo::Clock(at));
            }
            HostingFault::RestTasks { node, lasts } => self.rest_tasks(node, lasts),
        }
        Ok(())
    }

    /// Asks the leader of the system region to hand over to a node.
    pub(crate) fn transfer_coordinator(&mut self, to: usize) -> Result<(), Wrong> {
        let (at, to) = (self.coordinator_node(), self.nodes[to].store);
        let region = self.system_region().map(|region| region.id);
        let Some(region) = region.filter(|_| at != self.home() && !self.nodes[at].is_paused(self.now)) else {
            return Ok(());
        };
        self.run(at, true, |running, _| running.stepper.handle().transfer_leader(region, to, Responder::new(|_| {})))
    }

    /// Sets a node's time of day a year ahead or back.
    pub(crate) fn set_clock_off(&mut self, at: usize, is_ahead: bool) {
        self.nodes[at].time.set_wall_offset(if is_ahead { YEAR_MS } else { -YEAR_MS });
    }

    /// The tasks of a node's process get no turn for a while.
    pub(crate) fn rest_tasks(&mut self, at: usize, lasts: Duration) {
        let node = &mut self.nodes[at];
        node.show(self.now);
        node.tasks.iter_mut().for_each(|tasks| tasks.rest(lasts));
    }

    fn move_stores(&mut self, nodes: u64, swaps: bool, to_strangers: bool) {
        // A decision names the addresses of its voters, and a new store's address is its own only when the store has joined.
        let has_roster = |at: &usize| {
            let node = &self.nodes[*at];
            node.loss.is_none()
                && node.running().is_some()
                && node.hosted().and_then(|hosted| hosted.roster()).is_some()
        };
        let moved: Vec<usize> = (0..self.home()).filter(|at| nodes >> at & 1 == 1).filter(has_roster).collect();
        let old: Vec<String> = moved.iter().map(|at| self.nodes[*at].address.clone()).collect();
        let mut new = old.clone();
        if swaps && moved.len() > 1 {
            new.rotate_left(1);
        } else {
            new.fill_with(|| format!("host-{:08x}:20160", self.hosting.dice.number() as u32));
            self.hosting.strangers.extend(old.iter().filter(|_| to_strangers).cloned());
        }
        for seed in &mut self.hosting.seeds {
            if let Some(place) = old.iter().position(|address| address == seed) {
                seed.clone_from(&new[place]);
            }
        }
        for (at, address) in moved.into_iter().zip(new) {
            self.kill(at, true);
            self.nodes[at].address = address;
        }
    }

    /// A store that is down starts without its disk. It gets a new id (C8), so a spare machine stands for it.
    pub(crate) fn replace_disk(&mut self, at: usize) {
        self.nodes[at].loss = Some(Loss::Scrapped);
        self.buy_at(self.nodes[at].address.clone());
    }

    /// Turns a spare store on at an address.
    pub(crate) fn buy_at(&mut self, address: String) {
        let spare = self.spares().next();
        if let Some(spare) = spare {
            self.nodes[spare].address = address;
            self.buy(Duration::ZERO);
        }
    }
}
