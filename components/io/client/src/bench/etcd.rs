//! A client of etcd's API over gRPC, for etcd and for our servers.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use net::{DialError, Security};
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, DeleteRangeRequest, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use tokio::sync::RwLock;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

/// A user's password, and the token that it gave last.
struct Login {
    request: AuthenticateRequest,
    token: RwLock<AsciiMetadataValue>,
}

/// Sends each call to the next member, like etcd's own client.
pub struct EtcdClient {
    channels: Arc<[Channel]>,
    next: AtomicUsize,
    login: Option<Arc<Login>>,
    timeout: Option<Duration>,
}

impl Clone for EtcdClient {
    fn clone(&self) -> Self {
        Self {
            channels: Arc::clone(&self.channels),
            next: self.next.load(Ordering::Relaxed).into(),
            login: self.login.clone(),
            timeout: self.timeout,
        }
    }
}

impl EtcdClient {
    /// Opens a connection to each of one or more addresses. The timeout also bounds each call.
    ///
    /// # Errors
    /// When an address cannot be reached.
    pub async fn connect(addresses: &[String], timeout: Duration, security: &Security) -> Result<Self, DialError> {
        let mut channels = Vec::new();
        for address in addresses {
            channels.push(dial(address, timeout, security).await?);
        }
        Ok(Self { timeout: Some(timeout), ..Self::over(channels.into(), 0) })
    }

    /// A client without a timeout, which begins at the channel `first` of one or more.
    pub fn over(channels: Arc<[Channel]>, first: usize) -> Self {
        Self { channels, next: first.into(), login: None, timeout: None }
    }

    /// The connection to the next member, without the token.
    pub async fn ready(&self) -> Result<Grpc<Channel>, Status> {
        let channel = &self.channels[self.next.fetch_add(1, Ordering::Relaxed) % self.channels.len()];
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
        Ok(grpc)
    }

    /// Any unary call, by its path in gRPC.
    pub async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let Some(login) = &self.login else { return self.send(path, request, None).await };
        let used = login.token.read().await.clone();
        match self.send(path, request.clone(), Some(used.clone())).await {
            Err(status) if status.code() == Code::Unauthenticated => {}
            answer => return answer,
        }
        // The token has expired. One call renews it for all.
        let mut token = login.token.write().await;
        if *token == used {
            *token = self.authenticate(login.request.clone()).await?;
        }
        let renewed = token.clone();
        drop(token);
        self.send(path, request, Some(renewed)).await
    }

    async fn send<Q, A>(&self, path: &'static str, request: Q, token: Option<AsciiMetadataValue>) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path = PathAndQuery::from_static(path);
        let mut request = tonic::Request::new(request);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token);
        }
        let answer = async { self.ready().await?.unary(request, path, ProstCodec::<Q, A>::default()).await };
        let Some(limit) = self.timeout else { return Ok(answer.await?.into_inner()) };
        let late = |_| Status::deadline_exceeded(format!("no answer within {limit:?}"));
        Ok(tokio::time::timeout(limit, answer).await.map_err(late)??.into_inner())
    }

    async fn authenticate(&self, request: AuthenticateRequest) -> Result<AsciiMetadataValue, Status> {
        let answer: AuthenticateResponse = self.send("/etcdserverpb.Auth/Authenticate", request, None).await?;
        answer.token.parse().map_err(|_| Status::internal("the token fits no header"))
    }

    /// `Auth.Authenticate`. Later calls have the token.
    pub async fn log_in(&mut self, name: &str, password: &str) -> Result<(), Status> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        let token = RwLock::new(self.authenticate(request.clone()).await.map_err(login_failure)?);
        self.login = Some(Arc::new(Login { request, token }));
        Ok(())
    }

    /// `KV.Put`.
    pub async fn put(&self, key: Bytes, value: Bytes) -> Result<(), Status> {
        let request = PutRequest { key, value, ..PutRequest::default() };
        self.call::<_, PutResponse>("/etcdserverpb.KV/Put", request).await.map(drop)
    }

    /// Deletes single keys in one Txn.
    pub async fn delete_all(&self, keys: Vec<Bytes>) -> Result<(), Status> {
        let delete = |key| Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() });
        let success = keys.into_iter().map(|key| RequestOp { request: Some(delete(key)) }).collect();
        self.txn(TxnRequest { success, ..TxnRequest::default() }).await.map(drop)
    }

    /// `KV.Range`.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.call("/etcdserverpb.KV/Range", request).await
    }

    /// Puts all pairs in one Txn.
    pub async fn put_all(&self, pairs: impl IntoIterator<Item = (Bytes, Bytes)>) -> Result<(), Status> {
        let success = pairs.into_iter().map(|(key, value)| put_operation(key, value)).collect();
        self.txn(TxnRequest { success, ..TxnRequest::default() }).await.map(drop)
    }

    /// `KV.Txn`.
    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.call("/etcdserverpb.KV/Txn", request).await
    }
}

/// Boxed, so that the tasks of the connection are compiled in this crate.
fn dial<'a>(address: &'a str, limit: Duration, security: &'a Security) -> BoxFuture<'a, Result<Channel, DialError>> {
    Box::pin(net::grpc::connect(address, limit, security))
}

/// A port that demands a certificate closes the connection only after the handshake, so the login meets that. An answer
/// of the server has no source.
fn login_failure(status: Status) -> Status {
    let hint = "check whether the port needs --ca-path, or also a client's certificate";
    if status.source().is_some() { Status::new(status.code(), format!("{}; {hint}", status.message())) } else { status }
}

/// A put as a part of a Txn.
pub fn put_operation(key: Bytes, value: Bytes) -> RequestOp {
    RequestOp { request: Some(Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_login_without_an_answer_points_to_tls() {
        assert!(login_failure(Status::from_error("closed".into())).message().contains("certificate"));
        assert_eq!(login_failure(Status::unavailable("busy")).message(), "busy");
    }
}
