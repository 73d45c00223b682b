//! Serves a port. All ports of gRPC share this one copy of the code for HTTP/1 and HTTP/2.

mod authority;

use std::io;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, TryStreamExt};
use net::Connection;
use tonic::service::Routes;
use tonic::transport::Server;

use self::authority::AnyAuthority;

/// Serves `routes` until `connections` end. Then it answers the calls that are under way, and asks the clients to
/// connect anew. `window_bytes` replaces the default window of a connection, of which a stream gets half.
pub fn serve(
    server: Server,
    routes: Routes,
    connections: BoxStream<'static, io::Result<Connection>>,
    window_bytes: Option<u32>,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    let mut server = server.accept_http1(true);
    if let Some(bytes) = window_bytes {
        server = server.initial_connection_window_size(bytes).initial_stream_window_size(bytes / 2);
    }
    // Only a server with a signal closes its connections in order.
    Box::pin(
        server
            .add_routes(routes)
            .serve_with_incoming_shutdown(connections.map_ok(AnyAuthority::new), std::future::pending()),
    )
}
