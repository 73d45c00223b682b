//! Addresses fall silent, come and go, and change their owners.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::layer::{GrpcLinks, wire};
use client::{ClientConfig, PdClient, PdConfig};
use proto::kvrpcpb::{RawCasRequest, RawCasResponse};
use proto::tikvpb::tikv_server::{Tikv, TikvServer};
use proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use proto::txn::layers_server::{Layers, LayersServer};
use proto::txn::{HelloRequest, HelloResponse, LayerRequest, LayerResponse};
use runtime::clock::MonotonicClock;
use testkit::wait::eventually;
use tokio::net::TcpListener;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::{RequestError, StoreId};

use crate::common::{CLUSTER, Member, MockCluster, MockState, Server, soon};

const HOUR: Duration = Duration::from_secs(3600);

async fn members<const N: usize>(state: &MockState) -> [Member; N] {
    let members = futures::future::join_all((0..N).map(|_| Member::start(state.clone()))).await;
    members.try_into().ok().unwrap()
}

async fn connect(config: PdConfig) -> PdClient {
    soon(PdClient::connect(config, observe::discard_logger())).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_first_address_delays_no_search() {
    let [leader] = members(&MockState::default()).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = [silent.local_addr().unwrap().to_string(), leader.server.address.clone()];
    let config = PdConfig { attempt_timeout: HOUR, connect_timeout: HOUR, ..PdConfig::new(endpoints) };
    let pd = PdClient::of_cluster(config, CLUSTER.into(), observe::discard_logger());
    soon(pd.timestamps(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_outlasts_the_caller_that_has_begun_it() {
    let [leader] = members(&MockState::default()).await;
    let pd = PdClient::of_cluster(PdConfig::new([&leader.server.address]), CLUSTER.into(), observe::discard_logger());
    testkit::park::ends_within(1, Box::pin(pd.alloc_id()).as_mut()).await;
    eventually("the leader is asked", || leader.own().searches == 1).await;
    pd.alloc_id().await.unwrap();
    assert_eq!(leader.own().searches, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_client_goes_to_the_new_leader_although_the_old_one_answers() {
    let [mut old, new] = members(&MockState::default()).await;
    let refresh_period = Duration::from_millis(20);
    let pd = connect(PdConfig { refresh_period, ..PdConfig::new([&old.server.address]) }).await;
    pd.timestamps(1).await.unwrap();
    old.own().leader_url = Some(new.url());
    eventually("the client asks the new leader", || new.own().searches > 0).await;
    pd.timestamps(1).await.unwrap();
    assert_eq!((old.own().last_timestamp, new.own().last_timestamp), (1, 1), "no stream to the old one is used");
    old.server.kill();
    soon(pd.timestamps(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_store_names_the_leader_when_all_known_members_are_gone() {
    let state = MockState::default();
    let [mut old, new] = members(&state).await;
    old.own().is_hosted = true;
    let pd =
        connect(PdConfig { refresh_period: Duration::from_millis(20), ..PdConfig::new([&old.server.address]) }).await;
    state.lock().addresses.insert(StoreId(4), new.server.address.clone());
    let seen = old.own().searches;
    eventually("a whole refresh", || old.own().searches >= seen + 2).await;
    old.server.kill();
    soon(pd.timestamps(1)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_the_leader_may_go_to_another_cluster() {
    let [first, second] = members(&MockState::default()).await;
    let pd = connect(PdConfig::new([&first.server.address, &second.server.address])).await;
    first.own().cluster_id = CLUSTER + 1;
    soon(pd.alloc_id()).await.unwrap();
    assert_eq!((first.own().last_id, second.own().last_id), (0, 1));
}

/// A store of another cluster, with the words of a real one.
struct Foreign;

fn foreign() -> Status {
    Status::invalid_argument("request for cluster 77 reached cluster 78: check the addresses of the coordinator")
}

#[tonic::async_trait]
impl Tikv for Foreign {
    async fn raw_compare_and_swap(&self, _: Request<RawCasRequest>) -> Result<Response<RawCasResponse>, Status> {
        Err(foreign())
    }

    async fn batch_commands(
        &self,
        _: Request<Streaming<BatchCommandsRequest>>,
    ) -> Result<Response<BoxStream<BatchCommandsResponse>>, Status> {
        Err(foreign())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raw_client_leaves_a_store_of_another_cluster() {
    let cluster = MockCluster::start().await;
    let foreign = Server::serve(tonic::transport::Server::builder().add_service(TikvServer::new(Foreign))).await;
    for batch_commands in [false, true] {
        let own = cluster.state.lock().addresses.insert(StoreId(2), foreign.address.clone()).unwrap();
        let raw =
            cluster.client(ClientConfig { batch_commands, repeat_unknown_writes: false, ..Default::default() }).await;
        let write = async {
            if batch_commands { raw.put("h", "1").await } else { raw.compare_and_swap("h", None, "1").await.map(drop) }
        };
        let moves = async {
            eventually("another peer is asked", || !cluster.state.lock().asked.is_empty()).await;
            cluster.state.lock().addresses.insert(StoreId(2), own);
        };
        soon(async { tokio::join!(write, moves) }).await.0.unwrap();
        cluster.state.lock().asked.clear();
    }
    assert_eq!(cluster.state.lock().writes, 2);
}

/// A store that answers each call of a layer with its id, unless the call names another store.
struct Echo(u64);

#[tonic::async_trait]
impl Layers for Echo {
    async fn call(&self, request: Request<LayerRequest>) -> Result<Response<LayerResponse>, Status> {
        let named = request.into_inner().context.unwrap().peer.map_or(self.0, |peer| peer.store_id);
        let other = RequestError::StoreNotMatch { requested: named.into(), actual: self.0.into() };
        let outcome = if named == self.0 { Ok(self.0.to_string().into()) } else { Err(other) };
        Ok(Response::new(wire::response(outcome)))
    }

    async fn hello(&self, _: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        Ok(Response::new(HelloResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_without_a_peer_reaches_only_its_store() {
    let cluster = MockCluster::start().await;
    let echo =
        async |id| Server::serve(tonic::transport::Server::builder().add_service(LayersServer::new(Echo(id)))).await;
    let [one, two] = [echo(1).await, echo(2).await];
    // Another store, and a process without the service.
    for owner in [&two.address, &cluster.pd.server.address] {
        let links = GrpcLinks::new(cluster.pd_client().await, Arc::new(MonotonicClock::new()));
        let poll = async || links.poll_notices(StoreId(1), Bytes::new()).await;
        let publish = |address: &String| cluster.state.lock().addresses.insert(StoreId(1), address.clone());
        publish(owner);
        poll().await.unwrap_err();
        publish(&one.address);
        let answer = soon(async {
            loop {
                if let Ok(answer) = poll().await {
                    return answer;
                }
            }
        });
        assert_eq!(answer.await, "1");
    }
}
