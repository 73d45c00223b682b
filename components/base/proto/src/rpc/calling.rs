//! The client's side of a call.

use bytes::Bytes;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{IntoRequest, IntoStreamingRequest, Request, Response, Status, Streaming};

use super::codec::{self, Erased};
use super::{Answer, BoxFuture};

/// Declares the client of a service, without its calls.
macro_rules! client {
    ($name:ident) => {
        #[derive(Clone, Debug)]
        pub struct $name($crate::rpc::Client);

        impl $name {
            pub fn new(channel: tonic::transport::Channel) -> Self {
                Self($crate::rpc::Client(tonic::client::Grpc::new(channel)))
            }

            /// Connects with tonic's defaults, and without TLS.
            pub async fn connect(url: impl Into<String>) -> Result<Self, tonic::transport::Error> {
                tonic::transport::Endpoint::new(url.into())?.connect().await.map(Self::new)
            }

            /// Bounds an answer, in bytes. The default is 4 MiB.
            #[must_use]
            pub fn max_decoding_message_size(self, limit: usize) -> Self {
                Self($crate::rpc::Client(self.0.0.max_decoding_message_size(limit)))
            }
        }
    };
}
pub(crate) use client;

#[derive(Clone, Debug)]
pub(crate) struct Client(pub(crate) Grpc<Channel>);

impl Client {
    async fn ready(&mut self) -> Result<&mut Grpc<Channel>, Status> {
        self.0.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
        Ok(&mut self.0)
    }

    /// In a box, because each calling crate would compile an `async fn` again.
    fn erased(&mut self, path: &'static str, request: Request<Erased>) -> BoxFuture<'_, Answer<Bytes>> {
        let path = PathAndQuery::from_static(path);
        Box::pin(async move { self.ready().await?.unary(request, path, codec::erased()).await })
    }

    pub(crate) async fn unary<Q: Message + 'static, A: Message + Default>(
        &mut self,
        path: &'static str,
        request: impl IntoRequest<Q>,
    ) -> Answer<A> {
        let answer = self.erased(path, request.into_request().map(codec::erase)).await?;
        let (metadata, bytes, extensions) = answer.into_parts();
        Ok(Response::from_parts(metadata, codec::decode(bytes)?, extensions))
    }

    pub(crate) async fn server_streaming<Q: Message + 'static, A: Message + Default + 'static>(
        &mut self,
        path: &'static str,
        request: impl IntoRequest<Q>,
    ) -> Answer<Streaming<A>> {
        let path = PathAndQuery::from_static(path);
        self.ready().await?.server_streaming(request.into_request(), path, codec::typed()).await
    }

    pub(crate) async fn client_streaming<Q: Message + 'static, A: Message + Default + 'static>(
        &mut self,
        path: &'static str,
        requests: impl IntoStreamingRequest<Message = Q>,
    ) -> Answer<A> {
        let path = PathAndQuery::from_static(path);
        self.ready().await?.client_streaming(requests.into_streaming_request(), path, codec::typed()).await
    }

    pub(crate) async fn streaming<Q: Message + 'static, A: Message + Default + 'static>(
        &mut self,
        path: &'static str,
        requests: impl IntoStreamingRequest<Message = Q>,
    ) -> Answer<Streaming<A>> {
        let path = PathAndQuery::from_static(path);
        self.ready().await?.streaming(requests.into_streaming_request(), path, codec::typed()).await
    }
}
