//! Keep-alives, short leases, and one mutex.

use std::sync::Arc;

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::future::try_join_all;
use proto::etcdserverpb as pb;
use tokio::sync::Mutex;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::{Cluster, Layout, Turns, words};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::sample::Sample;
use crate::sides::etcd_client::EtcdClient;

/// Longer than a turn.
const TTL_SECONDS: i64 = 600;

pub fn renewals(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| run(cluster, 64, Renewer::open, options))?;
    turns.report("lease keep-alives/s", Sample::rate, Goal::AtLeast(1.0), report);
    Ok(())
}

pub fn grants(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| run(cluster, 64, async |client| Ok(Granter(client)), options))?;
    turns.report("leases/s with a grant, a put and a revoke", Sample::rate, Goal::None, report);
    Ok(())
}

pub(super) fn mutex(layout: Layout, options: &Options, report: &mut Report) -> Result<(), String> {
    let open = async |client| Ok(Locker { lease: grant(&client).await?, client });
    let turns = Turns::take_with(layout, options, |cluster| run(cluster, 32, open, options))?;
    turns.report("locks/s of one mutex", Sample::rate, Goal::AtLeast(0.8), report);
    Ok(())
}

fn run<C: Client>(
    cluster: &Cluster,
    writers: usize,
    open: impl AsyncFn(EtcdClient) -> Result<C, Status>,
    options: &Options,
) -> Result<Sample, String> {
    let opened = try_join_all(cluster.spread().take(writers).map(|client| open(client)));
    let clients = cluster.runtime.block_on(opened).map_err(words)?;
    let load = Load { writers, regions: 16, value_bytes: 256, rate: None };
    clients::run(&cluster.runtime, &clients, cluster.processes(), load, options)
}

async fn grant(client: &EtcdClient) -> Result<i64, Status> {
    let request = pb::LeaseGrantRequest { ttl: TTL_SECONDS, id: 0 };
    let answer: pb::LeaseGrantResponse = client.call("/etcdserverpb.Lease/LeaseGrant", request).await?;
    Ok(answer.id)
}

/// Renews one lease, on a stream of its own.
#[derive(Clone)]
struct Renewer {
    request: pb::LeaseKeepAliveRequest,
    requests: UnboundedSender<pb::LeaseKeepAliveRequest>,
    answers: Arc<Mutex<Streaming<pb::LeaseKeepAliveResponse>>>,
}

impl Renewer {
    async fn open(client: EtcdClient) -> Result<Self, Status> {
        let request = pb::LeaseKeepAliveRequest { id: grant(&client).await? };
        let (requests, stream) = unbounded();
        // Before the call, because etcd sends its headers only with the first answer.
        requests.unbounded_send(request).expect("the stream is still here");
        let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
        let call = client.ready().await?.streaming(Request::new(stream), path, ProstCodec::default()).await?;
        let mut answers = call.into_inner();
        answers.message().await?;
        Ok(Self { request, requests, answers: Arc::new(Mutex::new(answers)) })
    }
}

impl Client for Renewer {
    async fn request(&self, _: Bytes, _: Bytes) -> bool {
        self.requests.unbounded_send(self.request).is_ok()
            && matches!(self.answers.lock().await.message().await, Ok(Some(answer)) if answer.ttl > 0)
    }
}

#[derive(Clone)]
struct Granter(EtcdClient);

impl Client for Granter {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        let Ok(id) = grant(&self.0).await else { return false };
        let put = pb::PutRequest { key, value, lease: id, ..Default::default() };
        let revoke = pb::LeaseRevokeRequest { id };
        self.0.call::<_, pb::PutResponse>("/etcdserverpb.KV/Put", put).await.is_ok()
            && self.0.call::<_, pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", revoke).await.is_ok()
    }
}

/// Takes the mutex by the service `Lock`, and gives it back at once.
#[derive(Clone)]
struct Locker {
    client: EtcdClient,
    lease: i64,
}

impl Client for Locker {
    async fn request(&self, _: Bytes, _: Bytes) -> bool {
        // After a split, this name lies in another region than the leases.
        let lock = pb::LockRequest { name: "/mutex".into(), lease: self.lease };
        let Ok(pb::LockResponse { key, .. }) = self.client.call("/v3lockpb.Lock/Lock", lock).await else {
            return false;
        };
        self.client.call::<_, ()>("/v3lockpb.Lock/Unlock", pb::UnlockRequest { key }).await.is_ok()
    }
}
