//! The network of a drill. Each host is a network namespace, and all of them are on one bridge with the clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs::File;
use std::rc::Rc;
use std::sync::Arc;

use crate::support::namespace::{Namespace, connect, enter_bridge};

/// The first three parts of all addresses. They exist only in the namespaces.
const SUBNET: &str = "10.87.0";

/// No interface has this hardware address, so the packets to it are lost.
const NOWHERE: &str = "02:00:00:00:00:01";

pub struct Network {
    bridge: Namespace,
    /// The last part of the newest address.
    newest: Cell<u8>,
}

impl Network {
    /// Moves the calling thread into the namespace of the clients, for good. The error says what this machine lacks.
    pub fn enter() -> Result<Self, String> {
        let bridge = enter_bridge(&format!("{SUBNET}.1"))?;
        // Some kernels have bridges, but no links between namespaces.
        connect(&bridge, "trial", &format!("{SUBNET}.254"))?;
        Ok(Self { bridge, newest: Cell::new(1) })
    }

    pub fn add_host(&self) -> Host {
        let number = self.newest.get() + 1;
        self.newest.set(number);
        let namespace = connect(&self.bridge, &format!("host-{number}"), &format!("{SUBNET}.{number}")).unwrap();
        Host(Rc::new(Interface { namespace, is_up: Cell::new(true), unreachable: RefCell::default() }))
    }
}

struct Interface {
    namespace: Namespace,
    is_up: Cell<bool>,
    /// The addresses to which the links are cut.
    unreachable: RefCell<BTreeSet<String>>,
}

impl Interface {
    fn set_unreachable(&self, address: &str, is_unreachable: bool) {
        let mut all = self.unreachable.borrow_mut();
        let is_new = if is_unreachable { all.insert(address.to_owned()) } else { all.remove(address) };
        // An interface that is down has no neighbours.
        if !is_new || !self.is_up.get() {
            return;
        }
        if is_unreachable {
            self.misdirect(address);
        } else {
            self.namespace.do_now(&format!("ip neigh del {address} dev eth0"));
        }
    }

    fn misdirect(&self, address: &str) {
        self.namespace.do_now(&format!("ip neigh replace {address} dev eth0 lladdr {NOWHERE} nud permanent"));
    }
}

/// Clones are the same host.
#[derive(Clone)]
pub struct Host(Rc<Interface>);

impl Host {
    pub fn address(&self) -> &str {
        &self.0.namespace.address
    }

    pub fn namespace(&self) -> Arc<File> {
        Arc::clone(&self.0.namespace.file)
    }

    /// A cut link loses all packets in both directions.
    pub fn set_cut(&self, other: &Self, is_cut: bool) {
        self.0.set_unreachable(other.address(), is_cut);
        other.0.set_unreachable(self.address(), is_cut);
    }

    pub fn is_cut_from(&self, other: &Self) -> bool {
        self.0.unreachable.borrow().contains(other.address())
    }

    /// Takes the host off the network, so that not even its kernel answers.
    pub fn unplug(&self) {
        self.0.namespace.do_now("ip link set eth0 down");
        self.0.is_up.set(false);
    }

    /// Brings the host back, with the cuts that it has had.
    pub fn plug_in(&self) {
        self.0.namespace.do_now("ip link set eth0 up");
        self.0.is_up.set(true);
        self.0.unreachable.borrow().iter().for_each(|address| self.0.misdirect(address));
    }
}
