//! A server that is cut off, and one that stops (E13).

use std::time::Duration;

use client::http::Method;
use futures::StreamExt;
use futures::future::{join, join_all};
use net::Security;
use proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use serde_json::json;
use tonic_prost::ProstCodec;

use super::Fronts;
use super::bounds::with;
use super::calls::{Endpoint, Wire, base64, revision, with_prefix};
use super::contention::served;
use crate::support::disks::SlowDisks;
use crate::support::wait::TIMEOUT;
use crate::support::{ClusterShape, http, run};

/// A stream without renewals, with the header of Go's client.
async fn idle_renewals(address: &str) -> tonic::Streaming<LeaseKeepAliveResponse> {
    let channel = net::grpc::connect(address, TIMEOUT, &net::Security::plain()).await.unwrap();
    let mut request = tonic::Request::new(futures::stream::pending::<LeaseKeepAliveRequest>());
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.unwrap();
    let path = "/etcdserverpb.Lease/LeaseKeepAlive".parse().unwrap();
    client.streaming(request, path, ProstCodec::default()).await.unwrap().into_inner()
}

#[test]
fn a_server_without_a_quorum_sends_renewals_away_and_tells_what_it_knows() {
    run(async {
        let mut fronts = Fronts::start(ClusterShape::default().setting("ETCD__LOCAL_READS", true), &[]).await;
        fronts.cluster.healthy().await;
        let (port, address) = (fronts.at(0), &fronts.addresses[0]);
        let written = port.put("key", "value").await;
        let strict = json!({ "key": base64("key") });
        let [local, range] = [strict.clone(), with_prefix("key")].map(|request| with(request, "serializable", true));
        served(&port, "kv/range", local.clone()).await;
        let members = served(&port, "cluster/member/list", json!({ "linearizable": true })).await;
        let mut renewals = idle_renewals(address).await;
        let checks = ["/readyz/linearizable_read", "/readyz/serializable_read", "/livez/serializable_read"];
        // A check waits for its read for longer than `http::get` waits for an answer.
        let status = async |path| {
            let answer = client::http::request(address, Method::Get, path, None, TIMEOUT, &Security::plain()).await;
            answer.unwrap().status
        };
        let statuses = || join_all(checks.map(&status));
        assert_eq!(statuses().await, [200, 200, 200]);

        fronts.cluster.stores[1..].iter_mut().for_each(|store| store.kill());
        assert_eq!(renewals.message().await.unwrap_err().message(), "etcdserver: no leader");
        let answers = join_all([local, strict, range].map(|request| port.call("kv/range", request))).await;
        assert_eq!((&answers[0]["kvs"][0]["value"], revision(&answers[0])), (&json!(base64("value")), written));
        assert!(answers[1..].iter().all(|answer| answer["code"] == 14), "{answers:?}");
        assert_eq!(served(&port, "cluster/member/list", json!({})).await["members"], members["members"]);
        assert_eq!(served(&port, "maintenance/status", json!({})).await["errors"][0], "etcdserver: no leader");
        assert_eq!(http::json(address, "/health?serializable=true").await.unwrap()["health"], "true");
        assert_eq!(statuses().await, [503, 200, 200]);
        assert_eq!(http::metric(address, "etcd_server_has_leader").await, Ok(0.0));
        assert!(http::metric(address, "process_resident_memory_bytes").await.unwrap() > 1e6);
    });
}

#[test]
fn a_stop_ends_the_streams_and_answers_each_write_that_it_has_begun() {
    run(async {
        let disks = SlowDisks::new();
        let shape = ClusterShape { stores: 1, ..ClusterShape::default() };
        let mut fronts = Fronts::start_placed(shape, &[], |process, at| disks.fit(at, process)).await;
        let port = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        let watch = port.stream("watch", &[json!({ "create_request": with_prefix("key/") })]).await;
        let mut watch = watch.skip(1);
        disks.delay(0, Duration::from_millis(50));
        let write = async |writer: usize| {
            let mut count = 0;
            let put = |count| json!({ "key": base64(format!("key/{writer}/{count}")) });
            while port.call("kv/put", put(count)).await["error"].is_null() {
                count += 1;
            }
            count
        };
        let stop = async {
            // The puts of a group come in one answer each (E6).
            for _ in 0..30 {
                assert_eq!(watch.next().await.unwrap()["events"].as_array().unwrap().len(), 1);
            }
            fronts.cluster.stores[0].stop().await
        };
        let (answered, _) = join(join_all((0..12).map(write)), stop).await;
        assert_eq!(watch.collect::<Vec<_>>().await.last().unwrap()["error"], "etcdserver: server stopped");
        disks.delay(0, Duration::ZERO);
        fronts.cluster.stores[0].start();
        assert_eq!(port.pairs("key/").await.len(), answered.iter().sum::<usize>());
    });
}
