//! The questions of [`Hosted`] over gRPC: the service `raftyard.cluster.Cluster`, and its caller.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::discovery::{Destination, Hosted, MAX_MESSAGE_BYTES, Wire};
use layer::Reply;
use net::{DialError, Security, grpc, limits};
use parking_lot::Mutex;
use proto::cluster::cluster_client::ClusterClient;
use proto::cluster::cluster_server::{Cluster, ClusterServer};
use proto::cluster::policies_client::PoliciesClient;
use proto::cluster::{Answer, PolicyCopy, PrefixSizes, Prefixes, Question};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use types::RequestError;

/// Most connections that wait for their next question.
const MAX_IDLE: usize = 1024;

/// Carries questions to the main ports of servers.
#[derive(Clone)]
pub struct GrpcWire {
    security: Security,
    /// Only connections whose last question was answered. After a silence the address is dialled anew: another machine
    /// may have it.
    idle: Arc<Mutex<BTreeMap<String, Channel>>>,
}

impl GrpcWire {
    /// A wire whose connections have this protection.
    pub fn new(security: Security) -> Self {
        Self { security, idle: Arc::default() }
    }

    async fn channel(&self, address: &str) -> Result<Channel, DialError> {
        let known = self.idle.lock().remove(address);
        match known {
            Some(channel) => Ok(channel),
            None => grpc::connect(address, limits::CONNECT_TIMEOUT, &self.security).await,
        }
    }

    fn keep(&self, address: String, channel: Channel) {
        let mut idle = self.idle.lock();
        if idle.len() >= MAX_IDLE {
            idle.pop_first();
        }
        idle.insert(address, channel);
    }

    /// One call of a comparison of two policies (J6).
    pub(super) async fn compare(&self, address: &str, own: PolicyCopy) -> Result<PolicyCopy, Status> {
        let channel = self.channel(address).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let answer = PoliciesClient::new(channel.clone()).compare(own).await?;
        self.keep(address.to_owned(), channel);
        Ok(answer.into_inner())
    }

    /// Asks a store about the prefixes that have quotas (J21).
    pub(super) async fn measure(&self, address: &str, prefixes: Prefixes) -> Result<PrefixSizes, Status> {
        let channel = self.channel(address).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let answer = PoliciesClient::new(channel.clone()).measure(prefixes).await?;
        self.keep(address.to_owned(), channel);
        Ok(answer.into_inner())
    }
}

impl Wire for GrpcWire {
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer> {
        let address = to.address.clone();
        let wire = self.clone();
        Box::pin(async move {
            let channel = wire.channel(&address).await.map_err(not_connected)?;
            let mut stub = ClusterClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
            let answer = stub.ask(question).await.map_err(unanswered)?;
            wire.keep(address, channel);
            Ok(answer.into_inner())
        })
    }
}

fn not_connected(error: DialError) -> RequestError {
    let reason = match error {
        DialError::Distrusted { .. } => "the two sides do not accept each other's certificates",
        _ => "no program answers at the address",
    };
    RequestError::ServerIsBusy { reason }
}

fn unanswered(status: Status) -> RequestError {
    match status.code() {
        Code::Unimplemented => {
            RequestError::ServerIsBusy { reason: "the program is no server, or is of an earlier release" }
        }
        Code::PermissionDenied => RequestError::ServerIsBusy {
            reason: "permission denied: the caller's certificate may only read, or is not root; use that of a server",
        },
        _ => RequestError::Undetermined { reason: "the connection to the server broke" },
    }
}

/// Answers the questions of other servers.
pub(crate) struct ClusterService(Hosted);

impl ClusterService {
    pub(crate) fn server(hosted: Hosted) -> ClusterServer {
        ClusterServer::new(Self(hosted)).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn ask(&self, request: Request<Question>) -> Result<Response<Answer>, Status> {
        let answer = self.0.answer(request.into_inner()).await;
        answer.map(Response::new).map_err(|error| Status::unavailable(error.to_string()))
    }
}
