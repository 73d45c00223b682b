//! RangeStream: one revision in bounded pieces, and clients that stop reading (E21).

use futures::StreamExt;
use futures::future::join_all;
use serde_json::{Value, json};

use super::Fronts;
use super::bounds::{everything, with};
use super::calls::{Answers, Endpoint, Wire, merge, revision};
use super::contention::served;
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

const VALUE_BYTES: usize = 400 << 10;
/// So many large values are more than the server reads ahead and the connection takes.
const LARGE_KEYS: usize = 60;

pub async fn put_large_values(port: &Endpoint, prefix: &str) {
    let value = "v".repeat(VALUE_BYTES);
    for number in 0..LARGE_KEYS {
        port.put(&format!("{prefix}{number:02}"), &value).await;
    }
}

/// Opens a stream, and reads only its first piece.
pub async fn begin(port: &Endpoint, request: Value) -> (Value, Answers) {
    let mut rest = port.stream("kv/rangestream", &[request]).await;
    let first = rest.next().await.unwrap();
    assert!(first["range_response"]["header"].is_null() && first["error"].is_null(), "the stream has ended");
    (first, rest)
}

pub async fn finish((first, rest): (Value, Answers)) -> Vec<Value> {
    futures::stream::iter([first]).chain(rest).collect().await
}

#[test]
fn a_stream_keeps_its_revision_through_writes_splits_and_a_kill() {
    run(async {
        let mut fronts = Fronts::start(ClusterShape::default(), &["05", "06"]).await;
        let (_, leader) = fronts.cluster.route(&mvcc::key::encode(b"etcd/k/59")).await;
        let port = Endpoint::new(&fronts.addresses[(leader + 1) % 3], Wire::Grpc);
        put_large_values(&port, "").await;
        let before = served(&port, "kv/range", everything()).await;
        let stream = begin(&port, everything()).await;

        let put = port.put("59", "new").await;
        served(&port, "kv/deleterange", everything()).await;
        until("the region splits", async || fronts.cluster.ctl(&["split", "etcd/k/50"])).await;
        fronts.cluster.stores[leader].kill();

        let pieces = finish(stream).await;
        assert!(pieces.len() >= LARGE_KEYS, "each of these pairs fills a piece");
        let merged = merge(pieces);
        assert!(merged["kvs"] == before["kvs"] && merged["count"] == before["count"], "{}", merged["error"]);
        assert!((revision(&before)..put).contains(&revision(&merged)));
    });
}

#[test]
fn the_pieces_of_a_stream_make_up_the_answer_of_a_range() {
    run(async {
        let borders = ["1", "2", "3", "4", "41", "42", "5", "6", "7"];
        let fronts = Fronts::start(ClusterShape { stores: 1, ..ClusterShape::default() }, &borders).await;
        let port = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        let mut old = 0;
        for key in ["0", "00", "1", "6", "60", "61", "7", "8", "9"] {
            old = port.put(key, key).await;
        }
        port.put("61", "new").await;
        let limited = (-1..=10).map(|limit| with(everything(), "limit", limit));
        let flagged = ["keys_only", "count_only", "serializable"].map(|flag| with(everything(), flag, true));
        let others = [
            with(with(everything(), "revision", old), "limit", 6),
            with(everything(), "revision", old + (1 << 40)),
            with(everything(), "sort_order", "ASCEND"),
            with(everything(), "sort_target", "MOD"),
            json!({ "key": "Ng==" }),
            json!({ "key": "Ng==", "range_end": "Mg==" }),
            json!({}),
        ];
        for request in limited.chain(flagged).chain(others) {
            let mut answers = [port.range_stream(request.clone()).await, port.call("kv/range", request.clone()).await];
            let headers = answers.each_mut().map(|answer| answer["header"].take());
            assert_eq!((&answers[0], &headers[0]["member_id"]), (&answers[1], &headers[1]["member_id"]), "{request}");
        }
        for (request, words) in [
            (with(everything(), "sort_order", "DESCEND"), "custom sort orders"),
            (with(everything(), "min_mod_revision", 1), "revision filters"),
        ] {
            let refusal = json!({ "code": 12, "error": format!("RangeStream does not support {words}") });
            assert_eq!(port.range_stream(request).await, refusal);
        }
    });
}

#[test]
fn streams_that_are_not_read_give_their_memory_to_other_lists() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default().setting("SERVER__MAX_ANSWER_BYTES", "8MiB")).await;
        let connect = || Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        let healthy = connect();
        put_large_values(&healthy, "").await;
        let unread = join_all((0..2).map(async |_| begin(&connect(), everything()).await)).await;
        assert_eq!(healthy.range_stream(everything()).await["count"], LARGE_KEYS.to_string());
        let ends = join_all(unread.into_iter().map(async |stream| merge(finish(stream).await)["code"].take())).await;
        assert!(ends.contains(&json!(14)), "no stream has ended as unavailable: {ends:?}");
    });
}

#[test]
fn a_stream_that_is_not_read_keeps_no_old_versions() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default().setting("GC__LIFE_TIME", "2s")).await;
        let port = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        put_large_values(&port, "").await;
        let stream = begin(&port, everything()).await;
        served(&port, "kv/deleterange", everything()).await;
        served(&port, "kv/compaction", json!({ "revision": port.put("last", "v").await })).await;
        until("GC removes the keys", async || {
            let swept = fronts.cluster.metric(0, "raftyard_txn_swept_keys_total").await as usize;
            if swept >= LARGE_KEYS { Ok(()) } else { Err(format!("it has removed {swept}")) }
        })
        .await;
        let end = merge(finish(stream).await)["error"].take();
        assert_eq!(end, "etcdserver: mvcc: required revision has been compacted");
    });
}
