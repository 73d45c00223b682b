//! The main port of a store that does not serve yet.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use axum::Json;
use axum::http::{StatusCode, Uri, Version};
use axum::response::IntoResponse;
use futures::stream;
use net::{Bounds, Port};
use observe::ConnectionMetrics;
use serde_json::json;
use services::access::{Authorizer, guard};
use services::port::Settings;
use slog::Logger;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tonic::Status;
use tonic::service::Routes;
use types::ClusterId;

use super::runtime::NodeRuntime;

const STARTING: &str = "the store is starting";

/// Serves `routes` at the store's address, until the result is dropped. Every other call fails as unavailable. Calls
/// that are under way at the end get their answers.
///
/// # Errors
/// When the process has no file left for the listener.
pub(super) fn serve(
    routes: Routes,
    cluster: Option<ClusterId>,
    listener: &TcpListener,
    authorizer: &Authorizer,
    runtime: &NodeRuntime,
    logger: &Logger,
) -> io::Result<oneshot::Sender<()>> {
    // The store's server goes on with the same socket.
    let listener = std::net::TcpListener::from(listener.as_fd().try_clone_to_owned()?);
    let listener = TcpListener::from_std(listener)?;
    let port = Port::new(
        listener,
        Bounds::clients(),
        authorizer.security().clone(),
        ConnectionMetrics::default(),
        logger.clone(),
    );
    // Another store would read an answer in HTTP as a huge frame. It connects again.
    let port = port.diverting(transport::PREFACE, Arc::new(|_, _| Box::pin(async {})));
    let (end, ended) = oneshot::channel();
    // The stream drops the port at its end. Otherwise a connection that the port still greets would stay open without
    // an answer.
    let incoming = stream::unfold((port, ended), async |(mut port, mut ended)| {
        let (connection, _) = tokio::select! {
            // Nothing is ever sent: the sender's end is the message.
            _ = &mut ended => return None,
            accepted = port.next() => accepted,
        };
        Some((io::Result::Ok(connection), (port, ended)))
    });
    let refuse = move |version: Version, uri: Uri| async move {
        match (version, cluster) {
            (Version::HTTP_2, _) => Status::unavailable(STARTING).into_http(),
            // A new client chooses its cluster by this path.
            (_, Some(cluster)) if uri.path() == "/raftyard/coordinator" => {
                let answer = json!({ "error": STARTING, "cluster_id": cluster.0 });
                (StatusCode::SERVICE_UNAVAILABLE, Json(answer)).into_response()
            }
            _ => (StatusCode::SERVICE_UNAVAILABLE, Json(STARTING)).into_response(),
        }
    };
    let routes = routes.into_axum_router().fallback(refuse);
    let admission = Some(authorizer.admission(rights::Port::Main, Bounds::clients().connections));
    let settings = Settings { admission, ..Settings::default() };
    let serving = services::port::serve(settings, guard(routes.into(), authorizer), Box::pin(incoming));
    runtime.spawn(async {
        let _ends_with_the_last_connection = serving.await;
    });
    Ok(end)
}
