//! A network of real interfaces: each process of the cluster sits in a network namespace of its own, all of them and
//! the test on one bridge.
//!
//! Nothing of it has a name outside of the test: the test's thread leaves the machine's namespace for one without a
//! name, in which the bridge is, and holds the others by open files. When the test and its processes have ended, in any
//! way, the kernel takes all of it down.
//!
//! - A *cut* gives the receiver a hardware address on the sender's side that no interface has: packets leave and are
//!   lost.
//! - *Isolating* takes the link down.
//! - *Slow* is a token bucket that delays packets, and drops them where the queue is too long. Not every kernel has it.

use std::sync::Arc;

use super::network::Network;
use super::plan::{Abilities, Party};
use crate::support::namespace::{Namespace, connect, enter_bridge};
use crate::support::process::Process;

/// The first three parts of all addresses. They are seen in the namespaces alone.
const SUBNET: &str = "10.87.0";
const NOBODYS_HARDWARE_ADDRESS: &str = "02:00:00:00:00:01";
const PORT: u16 = 20_160;
const STATUS_PORT: u16 = 20_180;
const FURTHER_PORT: u16 = 20_190;
/// What a slow party's interface does. About a tenth of what a busy store sends fits.
const SLOW: &str = "tbf rate 1mbit burst 8kb latency 200ms";

/// The namespaces of a cluster and its clients.
pub struct Namespaces {
    /// The clients' first, with the bridge in it.
    all: Vec<(Party, Namespace)>,
    can_be_slow: bool,
}

impl Namespaces {
    /// Moves the calling thread, and those that it starts from now on, into a namespace of its own, and makes another
    /// for each process. The thread cannot go back: it should be one that ends with the test.
    ///
    /// # Errors
    /// What is missing on this machine, or must not be done here.
    pub fn enter(stores: usize) -> Result<Self, String> {
        let mut all = vec![(Party::Clients, enter_bridge(&format!("{SUBNET}.1"))?)];
        let parties = (0..stores).map(Party::Store).chain([Party::Coordinator]);
        for (number, party) in parties.enumerate() {
            let namespace = connect(&all[0].1, &party.to_string(), &format!("{SUBNET}.{}", number + 2))?;
            all.push((party, namespace));
        }
        let can_be_slow = all[1].1.run(&format!("tc qdisc add dev eth0 root {SLOW}")).is_ok();
        if can_be_slow {
            all[1].1.run("tc qdisc del dev eth0 root")?;
        }
        Ok(Self { all, can_be_slow })
    }

    fn of(&self, party: Party) -> &Namespace {
        &self.all.iter().find(|(of, _)| *of == party).expect("every party has a namespace").1
    }
}

impl Network for Namespaces {
    fn abilities(&self) -> Abilities {
        Abilities { slow: self.can_be_slow, reset: false }
    }

    fn place(&mut self, party: Party, process: Process) -> Process {
        let namespace = self.of(party);
        let at = |port: u16| format!("{}:{port}", namespace.address);
        process.inside(Arc::clone(&namespace.file), at(PORT), at(STATUS_PORT))
    }

    fn further_port(&mut self, party: Party, _: &Process) -> [String; 2] {
        let address = format!("{}:{FURTHER_PORT}", self.of(party).address);
        [address.clone(), address]
    }

    fn set_cut(&mut self, from: Party, to: Party, is_cut: bool) {
        let (sender, receiver) = (self.of(from), &self.of(to).address);
        let neighbour = format!("{receiver} dev {}", sender.interface);
        if is_cut {
            sender.do_now(&format!("ip neigh replace {neighbour} lladdr {NOBODYS_HARDWARE_ADDRESS} nud permanent"));
        } else {
            sender.do_now(&format!("ip neigh del {neighbour}"));
        }
    }

    fn set_isolated(&mut self, party: Party, is_isolated: bool) {
        let state = if is_isolated { "down" } else { "up" };
        self.of(Party::Clients).do_now(&format!("ip link set {party} {state}"));
    }

    fn set_slow(&mut self, party: Party, is_slow: bool) {
        let namespace = self.of(party);
        if is_slow {
            namespace.do_now(&format!("tc qdisc replace dev eth0 root {SLOW}"));
        } else {
            namespace.do_now("tc qdisc del dev eth0 root");
        }
    }

    fn reset(&mut self, party: Party) {
        unreachable!("{party}: a reset was drawn for a network that cannot do it");
    }
}
