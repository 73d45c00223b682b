//! The addresses at which clients and people find the playground's coordinator, whichever store hosts it.

use std::io;

use server::{CoordinatorNode, NodeError, StoreNode};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::ports;

/// What listens at the coordinator's addresses.
pub enum Entrance {
    /// The stores host the coordinator, and each of them answers for it (C9).
    Hosted {
        /// Leads to the port of a store for clients.
        main: Proxy,
        /// Leads to the status port of a store.
        status: Proxy,
    },
    /// The single coordinator of a data directory that has one.
    Single(Box<CoordinatorNode>),
}

impl Entrance {
    /// Listens for a hosted coordinator, until the runtime ends.
    ///
    /// # Errors
    /// When no port is free.
    pub fn hosted(runtime: &Handle) -> Result<Self, NodeError> {
        let open = |usual: &str| {
            Proxy::open(runtime, usual).map_err(|source| NodeError::Listen { address: usual.to_owned(), source })
        };
        Ok(Self::Hosted { main: open(ports::COORDINATOR)?, status: open(ports::COORDINATOR_STATUS)? })
    }

    /// The addresses: for clients and stores, and for status requests.
    pub fn addresses(&self) -> (&str, &str) {
        match self {
            Self::Hosted { main, status } => (&main.address, &status.address),
            Self::Single(node) => (node.address(), node.status_address()),
        }
    }

    /// Lets new connections go to this store; without one, they end at once.
    pub fn lead_to(&self, node: Option<&StoreNode>) {
        if let Self::Hosted { main, status } = self {
            main.target.send_replace(node.map(|node| node.address().to_owned()));
            status.target.send_replace(node.map(|node| node.status_address().to_owned()));
        }
    }
}

/// A socket that passes each connection on to another address.
pub struct Proxy {
    address: String,
    target: watch::Sender<Option<String>>,
}

impl Proxy {
    /// Listens at the usual address, or else at any free port.
    fn open(runtime: &Handle, usual: &str) -> io::Result<Self> {
        let bound = runtime.block_on(TcpListener::bind(usual));
        let listener = bound.or_else(|_| runtime.block_on(TcpListener::bind(ports::ANY)))?;
        let (address, (target, targets)) = (listener.local_addr()?.to_string(), watch::channel(None));
        runtime.spawn(async move {
            loop {
                // A caller may be gone before it is accepted.
                let Ok((caller, _)) = listener.accept().await else { continue };
                let Some(target) = targets.borrow().clone() else { continue };
                // Both ends learn of a failure by their own sockets.
                tokio::spawn(pass(caller, target));
            }
        });
        Ok(Self { address, target })
    }
}

async fn pass(mut caller: TcpStream, target: String) -> io::Result<()> {
    let mut target = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    target.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut caller, &mut target).await.map(drop)
}
