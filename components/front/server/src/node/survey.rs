//! A store's survey for a new coordinator, after the disk of the last one is lost.
//!
//! The store answers as soon as its engines are open, because the new coordinator may come before the store serves.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use net::{Bounds, Port, Security, grpc};
use observe::ConnectionMetrics;
use proto::coordinator::witness_server::{Witness, WitnessServer};
use proto::coordinator::{TestifyRequest, TestifyResponse};
use proto::metapb;
use slog::Logger;
use store::{Engines, Survey};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::address_cache::AddressCache;
use super::runtime::NodeRuntime;

/// Tells what a store knows.
#[derive(Clone)]
pub(super) struct SurveyService {
    engines: Engines,
    /// The store as it registers, but for its id.
    description: metapb::Store,
    addresses: Arc<AddressCache>,
    /// One survey of the engines at a time.
    turn: Arc<Semaphore>,
}

impl SurveyService {
    pub(super) fn new(engines: Engines, description: metapb::Store, addresses: Arc<AddressCache>) -> Self {
        Self { engines, description, addresses, turn: Arc::new(Semaphore::new(1)) }
    }

    pub(super) fn into_server(self) -> WitnessServer<Self> {
        WitnessServer::new(self)
    }

    /// Serves only the survey at the store's address, until the result is dropped. Every other call fails as unavailable.
    ///
    /// # Errors
    /// When the process has no file left for the listener.
    pub(super) fn serve_alone(
        self,
        listener: &TcpListener,
        security: Security,
        runtime: &NodeRuntime,
        logger: &Logger,
    ) -> io::Result<oneshot::Sender<()>> {
        // The store's server goes on with the same socket.
        let listener = std::net::TcpListener::from(listener.as_fd().try_clone_to_owned()?);
        let listener = TcpListener::from_std(listener)?;
        let incoming = Port::new(listener, Bounds::clients(), security, ConnectionMetrics::default(), logger.clone())
            .into_stream();
        let refuse = async || Status::unavailable("the store is starting").into_http::<axum::body::Body>();
        let routes = Routes::new(self.into_server()).into_axum_router().fallback(refuse);
        let (end, ended) = oneshot::channel();
        let ended = async {
            // Nothing is ever sent: the sender's end is the message.
            let _ = ended.await;
        };
        let server = grpc::server().add_routes(routes.into());
        runtime.spawn(async {
            let _ends_with_the_last_connection = server.serve_with_incoming_shutdown(incoming, ended).await;
        });
        Ok(end)
    }

    fn response(&self, survey: Survey) -> TestifyResponse {
        let Survey { ident, told, largest_id, regions } = survey;
        // The numbers of the states are the same.
        let state = told.unwrap_or_default().state as i32;
        TestifyResponse {
            cluster_id: ident.cluster.0,
            store: Some(metapb::Store {
                id: ident.store.0,
                state,
                kind: ident.kind.to_string(),
                ..self.description.clone()
            }),
            instance: ident.instance.0,
            bounds: told.map(|told| told.bounds.into()),
            largest_id,
            regions: regions.iter().map(metapb::Region::from).collect(),
            others: self.addresses.all(),
        }
    }
}

#[tonic::async_trait]
impl Witness for SurveyService {
    async fn testify(&self, _: Request<TestifyRequest>) -> Result<Response<TestifyResponse>, Status> {
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let engines = self.engines.clone();
        let read = move || {
            let _turn = turn;
            store::survey(&engines)
        };
        let survey = tokio::task::spawn_blocking(read).await.map_err(|error| Status::internal(error.to_string()))?;
        let survey = survey.map_err(|error| Status::internal(error.to_string()))?;
        let survey = survey.ok_or_else(|| Status::failed_precondition("no store was made here yet"))?;
        Ok(Response::new(self.response(survey)))
    }
}
