//! The kind of the cluster, and the keys that each kind takes (T21).

use proto::coordinator::DecideKindRequest;
use proto::pdpb::*;
use serde_json::{Value, json};
use tonic::Code;
use types::ClusterKind;

use super::common::{CLUSTER, Port, header, put_store, refused_as, soon, store};
use super::http::{call, get};

/// The encoded forms of the keys `80` and `90`.
const BORDERS: [&str; 2] = ["8000000000000000F8", "9000000000000000F8"];

async fn decide(port: &Port, wanted: &str) -> Result<String, Code> {
    let request = DecideKindRequest { cluster_id: CLUSTER, wish: wanted.to_owned() };
    let answer = soon(port.births().await.decide_kind(request)).await;
    answer.map(|answer| answer.into_inner().kind).map_err(|status| status.code())
}

async fn kind(port: &Port) -> Value {
    get(port, "/cluster").await["kind"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_wanted_kind_holds() {
    let port = Port::of_kind(ClusterKind::Open).await;
    for (wanted, answer) in [
        ("", Err(Code::InvalidArgument)),
        ("queue", Err(Code::FailedPrecondition)),
        ("open", Ok("open")),
        ("txn", Ok("txn")),
        ("raw", Ok("txn")),
    ] {
        assert_eq!(decide(&port, wanted).await, answer.map(str::to_owned), "{wanted}");
    }
    assert_eq!(kind(&port.restart().await).await, "txn");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_of_an_earlier_release_is_raw() {
    let port = Port::of_kind(ClusterKind::Open).await;
    put_store(&mut port.client().await, store(1)).await.unwrap();
    assert_eq!(kind(&port).await, "raw");
    let port = Port::of_kind(ClusterKind::TXN).await;
    let refusal = put_store(&mut port.client().await, store(1)).await.unwrap_err();
    assert!(refusal.message.starts_with("the cluster is of kind txn"), "{refusal:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_at_a_plain_key_makes_an_open_cluster_raw() {
    let port = Port::of_kind(ClusterKind::Open).await;
    let region = get(&port, "/region/key/90?format=hex").await["id"].take();
    for (key, after) in [(BORDERS[1], "open"), ("90", "raw")] {
        call(&port, "POST", "/operators", &json!({ "name": "split", "region_id": region, "keys": [key] }).to_string())
            .await;
        assert_eq!(kind(&port).await, after);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_for_transactions_encodes_the_keys_of_people() {
    let port = Port::of_kind(ClusterKind::TXN).await;
    for key in ["80", BORDERS[0]] {
        assert_eq!(get(&port, &format!("/region/key/{key}?format=hex")).await["start_key"], BORDERS[0]);
        assert_eq!(get(&port, &format!("/regions?key={key}")).await["count"], 1);
    }
    let rule = json!([{ "id": "a", "start_key": BORDERS[0], "end_key": "90", "replicas": 3 }]);
    assert_eq!(call(&port, "POST", "/balance/rules", &rule.to_string()).await.0, 200);
    let rule = get(&port, "/balance/rules").await[0].take();
    assert_eq!([&rule["start_key"], &rule["end_key"]], BORDERS);

    // Clients encode by themselves, so a plain key comes from a raw client.
    let request = SplitRegionsRequest { header: header(), split_keys: vec!["m".into()], ..Default::default() };
    let answer = soon(port.client().await.split_regions(request)).await.unwrap().into_inner();
    assert_eq!(refused_as(answer.header), ErrorType::InvalidValue);
}
