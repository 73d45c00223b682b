//! Who makes a request (J1, J2).

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A certificate whose common name begins with this may only read, with all settings.
pub const READ_ONLY_PREFIX: &str = "raftyard-read-only:";

/// A port of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Port {
    /// For TiKV's clients, ours, and other stores.
    #[default]
    Main,
    /// For probes, Prometheus and the page.
    Status,
    /// For etcd's clients.
    Etcd,
}

/// What a connection proves about its other side.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Identity {
    /// The port has no TLS.
    Plain,
    /// The other side has no certificate, or one whose name is not allowed.
    #[default]
    Anonymous,
    /// A certificate of one of the authorities.
    Certificate(Certificate),
}

/// The facts of a certificate that was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The whole common name.
    pub name: Arc<str>,
    /// By [`READ_ONLY_PREFIX`], or by `security.cert-read-only-cn`.
    pub is_read_only: bool,
    /// It allows `serverAuth`, and `security.cert-server-cn` has its name (J2).
    pub is_store: bool,
}

impl Identity {
    /// The certificate, if there is one.
    pub fn certificate(&self) -> Option<&Certificate> {
        if let Self::Certificate(certificate) = self { Some(certificate) } else { None }
    }

    /// Whether the main port takes the other side for a store. Without TLS it must trust all callers.
    pub fn is_store(&self) -> bool {
        *self == Self::Plain || self.certificate().is_some_and(|certificate| certificate.is_store)
    }
}

/// The origin of a request. A stream keeps this, and never a verdict (J7).
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Caller {
    /// Where the request has arrived. Only the main port forwards.
    #[serde(skip)]
    pub port: Port,
    /// The proof of its connection.
    pub identity: Identity,
    /// The token of a login, at the etcd port.
    #[serde(skip)]
    pub token: Option<Bytes>,
    /// The other end of its connection.
    pub address: Option<SocketAddr>,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.certificate().map_or("(no certificate)", |certificate| &certificate.name))
    }
}
