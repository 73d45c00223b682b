//! Opening connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::connection::Connection;
use crate::security::Security;
use crate::{explain, limits, names};

/// What will be spoken on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/2 with gRPC.
    Grpc,
    /// HTTP/1.
    Http,
    /// What our own stores speak.
    Frames,
}

impl Protocol {
    /// As it is told while the encryption is agreed on.
    fn names(self) -> Vec<Vec<u8>> {
        match self {
            Self::Grpc => vec![b"h2".to_vec()],
            Self::Http => vec![b"http/1.1".to_vec()],
            Self::Frames => Vec::new(),
        }
    }
}

/// Why there is no connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// What was given is no address.
    #[error("{0:?} is not an address: write it as host:port")]
    Address(String),
    /// The address asks for encryption, and there is none here.
    #[error("{0} asks for TLS: give the paths of an authority, a certificate and its key")]
    Unprotected(String),
    /// No program listens there, or the name is not known.
    #[error("no program listens at {address}: {cause}")]
    Unreachable {
        /// Where.
        address: String,
        /// What went wrong.
        cause: String,
    },
    /// The two sides do not trust each other.
    #[error("no encrypted connection to {address}: {cause}")]
    Distrusted {
        /// Where.
        address: String,
        /// What is wrong with which certificate.
        cause: String,
    },
    /// A program has taken the connection, and has ended it or stays silent. It may be starting or stopping.
    #[error("no encrypted connection to {address}: {cause}")]
    Unanswered {
        /// Where.
        address: String,
        /// What went wrong.
        cause: String,
    },
    /// It takes too long.
    #[error("no connection to {address} within {limit:?}")]
    Late {
        /// Where.
        address: String,
        /// How long was waited.
        limit: Duration,
    },
}

/// Host and port of an address: `host:port`, with a scheme of HTTP or without one.
pub fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let address = address.strip_prefix("http://").or_else(|| address.strip_prefix("https://")).unwrap_or(address);
    let (host, port) = address.trim_end_matches('/').rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_name = !host.is_empty() && !host.contains(['/', '@', ' ', '[', ']']);
    is_name.then_some((host, port.parse().ok()?))
}

/// The same as HTTP names a server: `host:port`, with brackets around an address of IPv6.
pub fn authority(address: &str) -> Option<String> {
    let (host, port) = host_and_port(address)?;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// Opens a connection to `host:port` within a limit, encrypted when `security` says so. The lookup of a host
/// name comes before that, and has [its own limit](limits::LOOKUP_TIMEOUT).
///
/// # Errors
/// See [`DialError`].
pub async fn connect(
    address: &str,
    protocol: Protocol,
    limit: Duration,
    security: &Security,
) -> Result<Connection, DialError> {
    let (host, port) = host_and_port(address).ok_or_else(|| DialError::Address(address.to_owned()))?;
    if address.starts_with("https:") && !security.is_encrypted() {
        return Err(DialError::Unprotected(address.to_owned()));
    }
    let unreachable = |cause: String| DialError::Unreachable { address: address.to_owned(), cause };
    let addresses = names::SYSTEM.addresses(host, port).await.map_err(unreachable)?;
    let deadline = Instant::now() + limit;
    let late = |_| DialError::Late { address: address.to_owned(), limit };
    let stream = timeout_at(deadline, first_to_answer(&addresses, limit)).await.map_err(late)?;
    let stream = stream.map_err(|error| unreachable(error.to_string()))?;
    // Small messages leave at once.
    stream.set_nodelay(true).map_err(|error| unreachable(error.to_string()))?;
    let silent =
        |_| DialError::Unanswered { address: address.to_owned(), cause: format!("no answer within {limit:?}") };
    timeout_at(deadline, encrypt(stream, address, host, protocol, security)).await.map_err(silent)?
}

/// Tries the addresses in their order. A silent address does not hold up the next one: all have begun within half of
/// `limit`.
async fn first_to_answer(addresses: &[SocketAddr], limit: Duration) -> io::Result<TcpStream> {
    let delay = limits::ATTEMPT_DELAY.min(limit.div_f64(2.0 * addresses.len().max(1) as f64));
    let mut waiting = addresses.iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        attempts.extend(waiting.next().map(|address| TcpStream::connect(*address)));
        tokio::select! {
            attempt = attempts.next() => match attempt {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = sleep(delay), if waiting.len() > 0 => {}
        }
    }
}

async fn encrypt(
    stream: TcpStream,
    address: &str,
    host: &str,
    protocol: Protocol,
    security: &Security,
) -> Result<Connection, DialError> {
    let Some(certificates) = security.certificates() else {
        return Ok(Connection::plain(stream, security.clone()));
    };
    let name = ServerName::try_from(host.to_owned()).map_err(|_| DialError::Address(address.to_owned()))?;
    let mut config = ClientConfig::clone(&certificates.configs().client);
    config.alpn_protocols = protocol.names();
    let encrypted = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    let stream = encrypted.map_err(|error| {
        let address = address.to_owned();
        let cause = explain::tls(&error, &certificates.files);
        match explain::verdict(&error) {
            Some(_) => DialError::Distrusted { address, cause },
            None => DialError::Unanswered { address, cause },
        }
    })?;
    Ok(Connection::encrypted(TlsStream::Client(stream), security.clone()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn silent_and_refusing_addresses_do_not_hide_a_good_one() {
        // Linux does not answer for a listener whose queue is full.
        let full = TcpSocket::new_v4().unwrap();
        let closed = TcpSocket::new_v4().unwrap();
        for socket in [&full, &closed] {
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        }
        let full = full.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let refusing = closed.local_addr().unwrap();
        let mut queued = Vec::new();
        while let Ok(stream) = timeout(limits::ATTEMPT_DELAY, TcpStream::connect(silent)).await {
            queued.push(stream.unwrap());
        }
        let good = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [silent, refusing, silent, good.local_addr().unwrap()];
        let connected = timeout(Duration::from_secs(30), first_to_answer(&addresses, limits::CONNECT_TIMEOUT)).await;
        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), addresses[3]);

        let refused = first_to_answer(&[refusing, refusing], limits::CONNECT_TIMEOUT).await;
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for (address, expected) in [
            ("host:1", Some(("host", 1))),
            ("http://10.0.0.1:20160/", Some(("10.0.0.1", 20160))),
            ("https://[::1]:2379", Some(("::1", 2379))),
            ("", None),
            ("host", None),
            ("host:", None),
            (":80", None),
            ("host:port", None),
            ("host:80/path", None),
            ("ftp://host:80", None),
            ("me@host:80", None),
        ] {
            assert_eq!(host_and_port(address), expected, "{address:?}");
        }
    }
}
