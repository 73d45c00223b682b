//! Serves the connections of a port with HTTP/1 and HTTP/2. All gRPC ports share this one copy of the code.
//!
//! This module also solves three problems of a plain server. Some clients send an `:authority` header that the
//! HTTP/2 library refuses. A Tokio task for each call costs more than a short call's work. And each connection must
//! count against its user's limit.
//!
//! For example, an etcd client sends 20 Gets on one connection. The connection's task reads them, begins them without
//! the router (the *shortcut*), and writes the answers together. Any other call goes to the router, in a task of its
//! own.
//!
//! Invariants:
//! - A call ends when its client resets it, when its connection ends, or at its `grpc-timeout`.
//! - Only a call that the port's [`Shortcut`] takes does work in the task of its connection (E20).
//!
//! Reading order: `authority`, `deadline`, `tasks`, `http2`, and this file.

/// The methods of an `AsyncWrite` that gives all writes to one of its fields.
macro_rules! pass_writes_to {
    ($field:ident) => {
        fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.$field).poll_write(task, bytes)
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            task: &mut Context<'_>,
            buffers: &[io::IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.$field).poll_write_vectored(task, buffers)
        }

        fn is_write_vectored(&self) -> bool {
            self.$field.is_write_vectored()
        }

        fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.$field).poll_flush(task)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.$field).poll_shutdown(task)
        }
    };
}

mod authority;
mod deadline;
mod http2;
mod tasks;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures::future::{BoxFuture, Either, FutureExt, select};
use futures::stream::{BoxStream, TryStreamExt};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net::{Connection, limits};
use tokio::sync::watch;
use tonic::codegen::Service;
use tonic::service::Routes;
use tonic::transport::server::Connected;

use self::authority::AnyAuthority;
pub(crate) use self::http2::ReceivedBytes;
pub(crate) use self::tasks::own_task;

/// A function that answers short calls without the router. It returns any other request as its error.
pub type Shortcut = Arc<dyn Fn(Request) -> Result<BoxFuture<'static, Response>, Box<Request>> + Send + Sync>;

/// A function that admits a new connection. It returns a future that completes when the connection must be closed, or
/// the reason why the connection is refused.
pub type Admission = Arc<dyn Fn(&net::Caller) -> Result<BoxFuture<'static, ()>, String> + Send + Sync>;

/// The settings that differ between ports.
#[derive(Clone)]
pub struct Settings {
    /// The HTTP/2 flow-control window of a connection. A stream gets half of it.
    pub window_bytes: u32,
    /// A connection on which nothing arrives gets a ping at this interval.
    pub ping_interval: Duration,
    /// The connection is closed if a ping has no answer within this time.
    pub ping_timeout: Duration,
    /// A connection of HTTP/1 is closed if it waits so long for the whole head of its next request.
    pub head_timeout: Duration,
    /// Serves the port's short calls in the task of their connection.
    pub shortcut: Option<Shortcut>,
    /// Decides which connections are served. With `None`, all are.
    pub admission: Option<Admission>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            window_bytes: limits::CONNECTION_WINDOW_BYTES,
            ping_interval: limits::PROBE_INTERVAL,
            ping_timeout: limits::PROBE_TIMEOUT,
            head_timeout: Duration::from_secs(30),
            shortcut: None,
            admission: None,
        }
    }
}

/// Serves `routes` until `connections` end. Then it answers the calls that are under way, and asks the clients to
/// connect anew.
pub fn serve(
    settings: Settings,
    routes: Routes,
    mut connections: BoxStream<'static, io::Result<Connection>>,
) -> BoxFuture<'static, io::Result<()>> {
    let router = routes.prepare().into_axum_router();
    Box::pin(async move {
        // Each connection holds a receiver until it ends, so `closed` below waits for all connections.
        let (stop, _) = watch::channel(());
        while let Some(connection) = connections.try_next().await? {
            let caller = connection.connect_info();
            let place = match settings.admission.as_ref().map(|admit| admit(&caller)).transpose() {
                Ok(place) => place,
                Err(reason) => {
                    tokio::spawn(net::turn_away(connection, reason));
                    continue;
                }
            };
            let task = tokio::spawn(converse(connection, caller, settings.clone(), router.clone(), stop.subscribe()));
            if let Some(place) = place {
                // `place` completes when the admission wants the connection closed. Wait for that in another task, so
                // that the connection's task does not poll it for each request.
                tokio::spawn(async move {
                    if let Either::Right(((), task)) = select(task, place).await {
                        task.abort();
                    }
                });
            }
        }
        // The listener closes first, so that no new client waits for the calls of the old ones.
        drop(connections);
        stop.send_replace(());
        stop.closed().await;
        Ok(())
    })
}

/// Serves one connection. When `stop` changes or ends, it takes no further call.
async fn converse(
    connection: Connection,
    caller: net::Caller,
    settings: Settings,
    router: Router,
    mut stop: watch::Receiver<()>,
) {
    let handle = |mut request: Request| {
        request.extensions_mut().insert(caller.clone());
        let limit = deadline::of(request.headers());
        let answer = match &settings.shortcut {
            Some(shortcut) => shortcut(request).unwrap_or_else(|request| route(router.clone(), *request)),
            None => route(router.clone(), request),
        };
        deadline::within(limit, answer)
    };
    let mut stopped = pin!(stop.changed().map(drop));
    let mut socket = AnyAuthority::new(connection);
    let is_http2 = tokio::select! {
        biased;
        is_http2 = socket.is_http2() => is_http2,
        () = &mut stopped => return,
    };
    // An error is that of a client which has gone or speaks no HTTP. Its calls learn of the end by themselves.
    match is_http2 {
        Ok(true) => http2::serve(socket, &settings, handle, stopped).await,
        Ok(false) => {
            let service = service_fn(|request: Request<Incoming>| handle(request.map(Body::new)).never_error());
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new()).header_read_timeout(settings.head_timeout);
            let mut serving = pin!(builder.serve_connection(TokioIo::new(socket), service));
            tokio::select! {
                biased;
                _ = &mut serving => return,
                () = stopped => serving.as_mut().graceful_shutdown(),
            }
            let _ = serving.await;
        }
        Err(_) => {}
    }
}

fn route(mut router: Router, request: Request) -> BoxFuture<'static, Response> {
    Box::pin(async move {
        own_task().await;
        let Ok(response) = router.call(request).await;
        response
    })
}
