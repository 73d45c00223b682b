//! The addresses at which clients and people find the playground's coordinator, whichever store hosts it.

use server::{CoordinatorNode, NodeError, StoreNode};
use tokio::runtime::Handle;

use super::ports;
use super::proxy::{Proxy, pass};

/// What listens at the coordinator's addresses.
pub enum Entrance {
    /// The stores host the coordinator, and each of them answers for it (C9).
    Hosted {
        /// Leads to the port of a store for clients.
        main: Proxy,
        /// The same at the default address of a server.
        server: Option<Proxy>,
        /// Leads to the status port of a store.
        status: Proxy,
    },
    /// The single coordinator of a data directory that has one.
    Single(Box<CoordinatorNode>),
}

impl Entrance {
    /// Listens for a hosted coordinator at the usual addresses, or else at any free ports, until the runtime ends.
    ///
    /// # Errors
    /// When no port is free.
    pub fn hosted(runtime: &Handle, has_example_ports: bool) -> Result<Self, NodeError> {
        let open = |usual: &str| {
            let proxy = Proxy::open(runtime, usual, pass).or_else(|_| Proxy::open(runtime, ports::ANY, pass));
            proxy.map_err(|source| NodeError::Listen { address: usual.to_owned(), source })
        };
        Ok(Self::Hosted {
            main: open(ports::COORDINATOR)?,
            server: has_example_ports.then(|| open(ports::SERVER)).transpose()?,
            status: open(ports::COORDINATOR_STATUS)?,
        })
    }

    /// The addresses: for clients and stores, and for status requests.
    pub fn addresses(&self) -> (&str, &str) {
        match self {
            Self::Hosted { main, status, .. } => (&main.address, &status.address),
            Self::Single(node) => (node.address(), node.status_address()),
        }
    }

    /// The address that stands for a single server.
    pub fn server_address(&self) -> &str {
        match self {
            Self::Hosted { main, server, .. } => &server.as_ref().unwrap_or(main).address,
            Self::Single(node) => node.address(),
        }
    }

    /// Lets new connections go to this store; without one, they end at once.
    pub fn lead_to(&self, node: Option<&StoreNode>) {
        if let Self::Hosted { main, server, status } = self {
            if let Some(server) = server {
                server.lead_to(node.map(StoreNode::address));
            }
            main.lead_to(node.map(StoreNode::address));
            status.lead_to(node.map(StoreNode::status_address));
        }
    }
}
