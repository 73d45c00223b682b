//! The other side of an accepted connection, as the services of gRPC see it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use rights::{Identity, Port};
use tonic::Extensions;

/// Stands in the extensions of each request of a connection.
#[derive(Clone, Debug)]
pub struct Caller {
    pub(crate) address: Option<SocketAddr>,
    pub(crate) identity: Identity,
    pub(crate) notes: Arc<Mutex<Extensions>>,
}

impl Caller {
    /// The caller of a request, as the authorizer takes it.
    pub fn at(port: Port, extensions: &Extensions) -> rights::Caller {
        let unknown = || rights::Caller { port, identity: Identity::default(), token: None, address: None };
        extensions.get::<Self>().map_or_else(unknown, |caller| caller.at_port(port))
    }

    /// The same for a connection without a request.
    pub fn at_port(&self, port: Port) -> rights::Caller {
        rights::Caller { port, identity: self.identity.clone(), token: None, address: self.address }
    }

    /// What the connection proves.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The address of a request's caller, for messages.
    pub fn address_in(extensions: &Extensions) -> String {
        let address = extensions.get::<Self>().and_then(|caller| caller.address);
        address.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string())
    }

    /// The machine from which the connection comes.
    pub fn ip(&self) -> Option<IpAddr> {
        self.address.map(|address| address.ip())
    }

    /// What a service notes about the connection. All requests of the connection share one value of each type.
    pub fn notes<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        Arc::clone(self.notes.lock().get_or_insert_default::<Arc<T>>())
    }
}
