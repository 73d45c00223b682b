//! The service as a gRPC server takes it, with what happens to requests before their messages are read and to answers behind that.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::answers::Answers;
use super::deadline;
use super::forward::{self, Forwarder};
use super::intake::Intake;
use super::outgoing::Outgoing;
use super::service::TikvService;
use proto::tikvpb::tikv_server::TikvServer;

/// `tikvpb.Tikv`, ready to be added to a gRPC server.
#[derive(Clone)]
pub struct TikvGrpc {
    service: TikvServer<TikvService>,
    intake: Arc<Intake>,
    answers: Arc<Answers>,
    forwarder: Option<Arc<Forwarder>>,
}

impl TikvGrpc {
    pub(super) fn new(service: TikvServer<TikvService>, intake: Arc<Intake>, answers: Arc<Answers>) -> Self {
        Self { service, intake, answers, forwarder: None }
    }

    /// Hands requests for other stores on.
    pub fn forwarding(self, forwarder: Forwarder) -> Self {
        Self { forwarder: Some(Arc::new(forwarder)), ..self }
    }
}

impl NamedService for TikvGrpc {
    const NAME: &'static str = <TikvServer<TikvService> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for TikvGrpc {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if let Some(host) = request.headers().get(forward::HEADER) {
            let host = String::from_utf8_lossy(host.as_bytes()).into_owned();
            let forwarder = self.forwarder.clone();
            let answer = async move {
                match forwarder {
                    Some(forwarder) => Ok(forwarder.forward(&host, request).await),
                    None => Ok(Status::unavailable("this store hands no requests on").into_http()),
                }
            };
            return answer.boxed();
        }
        deadline::note(&mut request);
        let (answers, answer) = (Arc::clone(&self.answers), self.service.call(self.intake.wrap(request)));
        async move { Ok(Outgoing::wrap(answer.await?, &answers)) }.boxed()
    }
}
