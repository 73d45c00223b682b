//! gRPC's clients on our connections.

use std::error::Error;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};
use types::causes::with_causes;

use crate::connection::Connection;
use crate::dial::{DialError, Protocol, authority, connect as dial};
use crate::limits;
use crate::security::Security;

/// A connection that is made now, within `limit`.
///
/// # Errors
/// See [`DialError`].
pub async fn connect(address: &str, limit: Duration, security: &Security) -> Result<Channel, DialError> {
    let endpoint = endpoint(address).ok_or_else(|| DialError::Address(address.to_owned()))?;
    endpoint.connect_with_connector(connector(address, limit, security)).await.map_err(|error| {
        let address = address.to_owned();
        let cause = with_causes(&error);
        dial_error(&error).unwrap_or(DialError::Unreachable { address, cause })
    })
}

/// The connector's own error, which the channel wraps in its.
pub fn dial_error(error: &(dyn Error + 'static)) -> Option<DialError> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<DialError>() {
            return Some(found.clone());
        }
        next = error.source();
    }
    None
}

/// A connection that is made by its first call, and again after it broke; `None` when the address is none.
pub fn connect_lazily(address: &str, limit: Duration, security: &Security) -> Option<Channel> {
    Some(endpoint(address)?.connect_with_connector_lazy(connector(address, limit, security)))
}

fn connector(address: &str, limit: Duration, security: &Security) -> Connector {
    Connector { address: address.to_owned(), limit, security: security.clone() }
}

fn endpoint(address: &str) -> Option<Endpoint> {
    // The scheme means nothing: the connector encrypts.
    let endpoint = Endpoint::from_shared(format!("http://{}", authority(address)?)).ok()?;
    let endpoint = endpoint
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(limits::PROBE_INTERVAL)
        .keep_alive_timeout(limits::PROBE_TIMEOUT)
        .keep_alive_while_idle(true);
    Some(endpoint)
}

/// Opens connections for a channel.
struct Connector {
    address: String,
    limit: Duration,
    security: Security,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = DialError;
    type Future = BoxFuture<'static, Result<Self::Response, DialError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (address, limit, security) = (self.address.clone(), self.limit, self.security.clone());
        async move { dial(&address, Protocol::Grpc, limit, &security).await.map(TokioIo::new) }.boxed()
    }
}
