//! The server's side of a call.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use prost::Message;
use tonic::body::Body;
use tonic::codegen::{BoxStream, Service, http};
use tonic::server::Grpc;
use tonic::{Request, Status, Streaming};

use super::codec::{self, Erased};
use super::{Answer, BoxFuture};

/// Declares the server of a service. `route` hands a [`Call`] to the method of its path.
macro_rules! server {
    ($name:ident, $service:ident, $full_name:literal, $route:ident) => {
        #[derive(Clone)]
        pub struct $name($crate::rpc::Server);

        impl $name {
            pub fn new(service: impl $service) -> Self {
                Self($crate::rpc::Server::new(service, $route))
            }

            /// Bounds a request, in bytes. The default is 4 MiB.
            #[must_use]
            pub fn max_decoding_message_size(mut self, limit: usize) -> Self {
                self.0.max_request_bytes = limit;
                self
            }
        }

        impl tonic::server::NamedService for $name {
            const NAME: &'static str = $full_name;
        }

        impl tonic::codegen::Service<tonic::codegen::http::Request<tonic::body::Body>> for $name {
            type Response = tonic::codegen::http::Response<tonic::body::Body>;
            type Error = std::convert::Infallible;
            type Future = $crate::rpc::Reply;

            fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
                std::task::Poll::Ready(Ok(()))
            }

            fn call(&mut self, request: tonic::codegen::http::Request<tonic::body::Body>) -> Self::Future {
                self.0.serve(request)
            }
        }
    };
}
pub(crate) use server;

pub(crate) type Reply = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

type Method<T, Q, A> = fn(&T, Request<Q>) -> BoxFuture<'_, Answer<A>>;

#[derive(Clone)]
pub(crate) struct Server {
    route: Arc<dyn Fn(Call) -> Reply + Send + Sync>,
    pub(crate) max_request_bytes: usize,
}

impl Server {
    pub(crate) fn new<T: Send + Sync + 'static>(service: T, route: fn(Arc<T>, Call) -> Reply) -> Self {
        let service = Arc::new(service);
        Self { route: Arc::new(move |call| route(Arc::clone(&service), call)), max_request_bytes: 4 << 20 }
    }

    pub(crate) fn serve(&self, request: http::Request<Body>) -> Reply {
        (self.route)(Call { request, max_request_bytes: self.max_request_bytes })
    }
}

/// A call whose messages are not read yet.
pub(crate) struct Call {
    request: http::Request<Body>,
    max_request_bytes: usize,
}

impl Call {
    pub(crate) fn path(&self) -> &str {
        self.request.uri().path()
    }

    pub(crate) fn unknown(self) -> Reply {
        Box::pin(async { Ok(Status::unimplemented("").into_http()) })
    }

    fn grpc<C: tonic::codec::Codec>(&self, codec: C) -> Grpc<C> {
        Grpc::new(codec).max_decoding_message_size(self.max_request_bytes)
    }

    fn erased(self, handler: Handler<Bytes, Erased>) -> Reply {
        Box::pin(async move { Ok(self.grpc(codec::erased()).unary(handler, self.request).await) })
    }

    pub(crate) fn unary<T, Q, A>(self, service: Arc<T>, method: Method<T, Q, A>) -> Reply
    where
        T: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
    {
        self.erased(Handler(Some(Box::new(move |request| {
            Box::pin(async move {
                let (metadata, extensions, bytes) = request.into_parts();
                let request = Request::from_parts(metadata, extensions, codec::decode(bytes)?);
                Ok(method(&service, request).await?.map(codec::erase))
            })
        }))))
    }

    pub(crate) fn server_streaming<T, Q, A>(self, service: Arc<T>, method: Method<T, Q, BoxStream<A>>) -> Reply
    where
        T: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
    {
        let handler = Handler::of(service, method);
        Box::pin(async move { Ok(self.grpc(codec::typed()).server_streaming(handler, self.request).await) })
    }

    pub(crate) fn client_streaming<T, Q, A>(self, service: Arc<T>, method: Method<T, Streaming<Q>, A>) -> Reply
    where
        T: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
    {
        let handler = Handler::of(service, method);
        Box::pin(async move { Ok(self.grpc(codec::typed()).client_streaming(handler, self.request).await) })
    }

    pub(crate) fn streaming<T, Q, A>(self, service: Arc<T>, method: Method<T, Streaming<Q>, BoxStream<A>>) -> Reply
    where
        T: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
    {
        let handler = Handler::of(service, method);
        Box::pin(async move { Ok(self.grpc(codec::typed()).streaming(handler, self.request).await) })
    }
}

type Handle<Q, A> = dyn FnOnce(Request<Q>) -> BoxFuture<'static, Answer<A>> + Send;

/// The method of one call, as tonic takes it.
struct Handler<Q, A>(Option<Box<Handle<Q, A>>>);

impl<Q: Send + 'static, A: 'static> Handler<Q, A> {
    fn of<T: Send + Sync + 'static>(service: Arc<T>, method: Method<T, Q, A>) -> Self {
        Self(Some(Box::new(move |request| Box::pin(async move { method(&service, request).await }))))
    }
}

impl<Q, A> Service<Request<Q>> for Handler<Q, A> {
    type Response = tonic::Response<A>;
    type Error = Status;
    type Future = BoxFuture<'static, Answer<A>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        self.0.take().expect("a call has one request, or one stream of them")(request)
    }
}
