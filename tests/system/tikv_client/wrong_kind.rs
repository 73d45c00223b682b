//! A transactional client at a raw cluster whose borders it cannot decode (T26).

use client::PdClient;
use proto::pdpb::pd_client::PdClient as Stub;
use proto::pdpb::{GetRegionRequest, RequestHeader, TsoRequest};
use tikv_client::{CheckLevel, Timestamp, TransactionClient, TransactionOptions};
use tonic::transport::Endpoint;

use crate::support::{Cluster, ClusterShape, run};

const KEYS: [&str; 3] = ["a", "user/77", "z"];

#[test]
fn no_commit_succeeds_between_plain_borders() {
    run(async {
        let cluster = Cluster::start(ClusterShape::default().hosted()).await;
        let optimistic = TransactionOptions::new_optimistic().drop_check(CheckLevel::None);
        for options in [optimistic.clone(), optimistic.clone().use_async_commit(), optimistic.clone().try_one_pc()] {
            for key in KEYS {
                // A new client has no region in its cache.
                let client = TransactionClient::new(cluster.endpoints()).await.unwrap();
                let mut transaction = client.begin_with_options(options.clone()).await.unwrap();
                transaction.put(key.to_owned(), "value").await.unwrap();
                let outcome = format!("{:?}", transaction.commit().await);
                assert!(outcome.starts_with("Err") && outcome.contains("kind raw"), "{key}: {outcome}");
            }
        }
        let pd = cluster.pd().await;
        for store in &cluster.stores {
            only_both_signs_together_change_an_answer(&store.address, &pd).await;
        }

        let neighbour = TransactionClient::new(cluster.endpoints()).await.unwrap();
        neighbour.current_timestamp().await.unwrap();

        // Like a client that has lost its connection, this one looks a key up before it asks for a timestamp.
        let client = TransactionClient::new(cluster.endpoints()).await.unwrap();
        let mut snapshot = client.snapshot(Timestamp { physical: 1, ..Timestamp::default() }, optimistic);
        snapshot.get(KEYS[1].to_owned()).await.unwrap_err();
        client.current_timestamp().await.unwrap_err();
        let reconnected = TransactionClient::new(cluster.endpoints()).await.unwrap();
        reconnected.current_timestamp().await.unwrap_err();
        neighbour.current_timestamp().await.unwrap();

        pd.timestamps(1).await.unwrap();
        let raw = cluster.tikv_client().await;
        let encoded = mvcc::key::encode(KEYS[1].as_bytes()).to_vec();
        raw.put(encoded.clone(), "raw").await.unwrap();
        assert_eq!(raw.get(encoded).await.unwrap().unwrap(), b"raw");
        cluster.assert_no_panic();
    });
}

/// At each server, so that look-ups are forwarded too.
async fn only_both_signs_together_change_an_answer(address: &str, pd: &PdClient) {
    let header = Some(RequestHeader { cluster_id: pd.cluster_id().0, ..Default::default() });
    let encoded = mvcc::key::encode(KEYS[1].as_bytes());
    for (agent, has_timestamps, key, start) in [
        (None, true, encoded.clone(), ""),
        (None, false, encoded.clone(), "r"),
        (None, true, KEYS[1].into(), "r"),
        (Some("grpc-go/1"), true, encoded, "r"),
    ] {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let endpoint = agent.into_iter().fold(endpoint, |endpoint, agent| endpoint.user_agent(agent).unwrap());
        let mut stub = Stub::new(endpoint.connect().await.unwrap());
        if has_timestamps {
            let request = TsoRequest { header: header.clone(), count: 1, ..Default::default() };
            stub.tso(futures::stream::iter([request])).await.unwrap().into_inner().message().await.unwrap();
        }
        let request = GetRegionRequest { header: header.clone(), region_key: key, ..Default::default() };
        let region = stub.get_region(request).await.unwrap().into_inner().region.unwrap();
        assert_eq!(region.start_key, start, "{agent:?}, {has_timestamps}");
    }
}
