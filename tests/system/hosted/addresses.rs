//! An address is no identity: stores swap their addresses, and a server of another cluster takes one.

use client::feed::RemoteWatch;
use proto::kvrpcpb::Context;
use proto::metapb;
use proto::txn::LayerRequest;
use proto::txn::layers_client::LayersClient;
use raftyard::connect;

use crate::support::process::Process;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http, run};

fn shape() -> ClusterShape {
    ClusterShape { split_keys: Vec::new(), ..ClusterShape::default().transactional().hosted() }
}

async fn lead(cluster: &Cluster, place: usize) {
    let store = cluster.store_id(place).await.to_string();
    let region = cluster.routes().await[0].descriptor.id.to_string();
    until("the store leads", async || cluster.ctl(&["transfer", &region, &store])).await;
}

#[test]
fn a_client_finds_two_stores_that_have_swapped_their_addresses() {
    run(async {
        let mut cluster = Cluster::start(shape()).await;
        cluster.ctl(&["scheduler", "pause", "all"]).unwrap();
        let db = connect(cluster.endpoints()).await.unwrap();
        for place in [2, 1] {
            lead(&cluster, place).await;
            until("a write", async || db.put("a", "1").await.map_err(|error| error.to_string())).await;
        }
        let [_, second, third] = &mut cluster.stores[..] else { unreachable!() };
        second.kill();
        third.kill();
        std::mem::swap(&mut second.data_dir, &mut third.data_dir);
        second.start();
        third.start();
        cluster.ready().await;
        for place in [2, 1] {
            lead(&cluster, place).await;
            until("a read", async || db.get("a").await.map_err(|error| error.to_string())).await;
        }

        // The poll of a watch of raw keys has no region, whose leader could refuse it.
        let peer = metapb::Peer { store_id: cluster.store_id(1).await, ..Default::default() };
        let context = Some(Context { peer: Some(peer), ..Default::default() });
        let mut other = LayersClient::connect(format!("http://{}", cluster.stores[2].address)).await.unwrap();
        let answer = other.call(LayerRequest { context, layer: "raw".to_owned(), ..Default::default() }).await.unwrap();
        assert!(answer.into_inner().region_error.is_some_and(|error| error.store_not_match.is_some()));
    });
}

#[test]
fn a_server_of_another_cluster_is_not_taken_for_the_store_with_its_id() {
    run(async {
        let mut cluster = Cluster::start(shape()).await;
        cluster.healthy().await;
        let lost = cluster.place(1.into()).await;
        lead(&cluster, lost).await;
        let db = connect(cluster.endpoints()).await.unwrap();
        db.put("a", "ours").await.unwrap();
        let pd = cluster.pd().await;

        let dir = tempfile::tempdir().unwrap();
        let mut foreign = Process::new("foreign", "server", dir.path()).flag("--api", "txn");
        foreign.address.clone_from(&cluster.stores[lost].address);
        foreign.status_address.clone_from(&cluster.stores[lost].status_address);
        cluster.stores[lost].kill();
        foreign.start_once_with(&["--single"]);
        foreign.ready().await;

        let read = until("a read", async || db.get("a").await.map_err(|error| error.to_string())).await;
        assert_eq!(read.unwrap(), "ours");
        let now = until("a timestamp", async || pd.timestamps(1).await.map_err(|error| error.to_string())).await;
        let mut watch = RemoteWatch::new(pd, vec![foreign.address.clone()], Default::default(), now);
        let refusal = watch.next().await.unwrap_err();
        assert!(refusal.is_retryable() && refusal.to_string().contains("another cluster"), "{refusal}");

        // The foreign address is the first seed of a new client.
        let mut seeds = cluster.endpoints();
        seeds.sort_by_key(|seed| *seed != foreign.address);
        assert_eq!(connect(&seeds).await.unwrap().get("a").await.unwrap().unwrap(), "ours");
        assert!(cluster.start_ctl(&seeds, &["get", "a"]).end().1.contains("ours"));
        assert!(!cluster.start_ctl(&seeds, &["health"]).end().0.success());
        let refusal = connect(&seeds[..2]).await.map(drop).unwrap_err().to_string();
        assert!(refusal.contains("several clusters"), "{refusal}");
        let (status, said) = cluster.start_ctl(&seeds[..2], &["put", "a", "1"]).end();
        assert!(status.code() == Some(2) && said.contains("RY-PD-009"), "{said}");

        let ours = [cluster.stores[(lost + 1) % 3].address.clone()];
        let fails = |words: &[&str]| {
            let (status, said) = cluster.start_ctl(&ours, words).end();
            assert!(!status.success(), "{said}");
            said
        };
        let health = fails(&["health"]);
        assert!(!health.contains("lead the same keys"), "{health}");
        for words in [&["log-level", "debug", "--store", "1"][..], &["compact", "1"]] {
            let said = fails(words);
            assert!(said.contains("a server of another cluster"), "{said}");
        }
        let level = http::json(&foreign.status_address, "/log-level").await.unwrap();
        assert!(!level.to_string().contains("debug"), "{level}");
    });
}
