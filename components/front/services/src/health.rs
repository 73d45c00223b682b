//! The gRPC health service, `grpc.health.v1.Health`. client-go calls it after any failed call, and does not use the
//! store again until it answers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::{self, StreamExt};
use proto::grpc::health::v1::health_check_response::ServingStatus;
use proto::grpc::health::v1::health_server::{Health, HealthServer};
use proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse};
use store::{StoreHandle, StoreState};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

/// A `Watch` call checks the health at this interval.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A function that returns whether the process serves at this moment.
type Probe = dyn Fn() -> BoxFuture<'static, bool> + Send + Sync;

/// Tells whether the services of a process serve.
#[derive(Clone)]
pub struct HealthService {
    services: &'static [&'static str],
    serves: Arc<Probe>,
}

/// Returns the health service of a store. The store is healthy while its state is [`StoreState::Serving`].
pub fn service(store: StoreHandle) -> HealthServer {
    HealthService::server(&["tikvpb.Tikv"], move || future::ready(store.state() == StoreState::Serving).boxed())
}

impl HealthService {
    /// Returns a health service that answers by `serves`, for the listed services and for the whole process (the empty
    /// name).
    pub(crate) fn server(
        services: &'static [&'static str],
        serves: impl Fn() -> BoxFuture<'static, bool> + Send + Sync + 'static,
    ) -> HealthServer {
        HealthServer::new(Self { services, serves: Arc::new(serves) })
    }

    fn knows(&self, service: &str) -> bool {
        service.is_empty() || self.services.contains(&service)
    }

    async fn status(&self, service: &str) -> ServingStatus {
        if !self.knows(service) {
            ServingStatus::ServiceUnknown
        } else if (self.serves)().await {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        }
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let service = &request.get_ref().service;
        if !self.knows(service) {
            let known = self.services;
            return Err(Status::not_found(format!("service {service:?} is not known: ask for one of {known:?}")));
        }
        Ok(Response::new(response(self.status(service).await)))
    }

    /// Streams the present health, and then each change of it.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<BoxStream<HealthCheckResponse>>, Status> {
        let service = request.into_inner().service;
        let changes = stream::unfold((self.clone(), None), move |(health, last)| {
            let service = service.clone();
            async move {
                let mut status = health.status(&service).await;
                while Some(status) == last {
                    tokio::time::sleep(LOOK_INTERVAL).await;
                    status = health.status(&service).await;
                }
                Some((Ok(response(status)), (health, Some(status))))
            }
        });
        Ok(Response::new(changes.boxed()))
    }
}
