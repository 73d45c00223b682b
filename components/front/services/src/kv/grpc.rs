//! Wraps a store's gRPC services. Before a request is decoded, the wrapper forwards it if it is for another store,
//! notes its deadline and its sender, and counts its memory. After an answer is encoded, the wrapper counts its memory
//! until it is sent.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::forward::Forwarder;
use super::limits::answers::Answers;
use super::limits::deadline;
use super::limits::intake::Intake;
use super::limits::outgoing::Outgoing;

/// A service whose messages count against the store's bounds on memory.
#[derive(Clone)]
pub(super) struct Guarded<S> {
    pub(super) service: S,
    pub(super) intake: Arc<Intake>,
    pub(super) answers: Arc<Answers>,
    /// Forwards the requests that are meant for other stores. With `None`, they are refused.
    pub(super) forwarder: Option<Arc<Forwarder>>,
}

impl<S: NamedService> NamedService for Guarded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Guarded<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible, Future: Send + 'static>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if let Some(host) = request.headers().get(client::forwarding::HOST) {
            let host = String::from_utf8_lossy(host.as_bytes()).into_owned();
            // Do not forward for a client with a read-only certificate. The target may be a store of release 0.3, which
            // ignores the header that names the original caller. It would run the request with the rights of this
            // store.
            let caller = net::Caller::at(rights::Port::Main, request.extensions());
            let is_read_only = caller.identity.certificate().is_some_and(|shown| shown.is_read_only);
            let forwarder = if is_read_only { None } else { self.forwarder.clone() };
            let answer = async move {
                match forwarder {
                    Some(forwarder) => Ok(forwarder.forward(&host, request).await),
                    None => {
                        let mut status = Status::unavailable("this store hands no requests on for this client");
                        status.metadata_mut().insert(client::forwarding::REFUSED, 1.into());
                        Ok(status.into_http())
                    }
                }
            };
            return answer.boxed();
        }
        deadline::note(&mut request);
        crate::access::note_origin(&mut request);
        let answers = Arc::clone(&self.answers);
        let answer = self.service.call(self.intake.wrap(request));
        async move { Ok(Outgoing::wrap(answer.await?, &answers)) }.boxed()
    }
}
