//! The memory of answers: streams that are not read, revisions that are too large, and lists that must wait.

use futures::StreamExt;
use futures::future::join_all;
use serde_json::{Value, json};

use super::Fronts;
use super::bounds::{everything, with};
use super::calls::{Answers, Endpoint, Wire, base64, number, revision};
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

const VALUE_BYTES: usize = 500 << 10;

/// The answers of watches have 2 MiB, and a revision may have 8 MiB.
async fn small_front() -> Fronts {
    Fronts::single(ClusterShape::default().setting("SERVER__MEMORY_USAGE_LIMIT", "128MiB")).await
}

/// A stream whose watches are created.
pub async fn watch(endpoint: &Endpoint, watches: &[Value]) -> Answers {
    let requests: Vec<Value> = watches.iter().map(|watch| json!({ "create_request": watch })).collect();
    let mut stream = endpoint.stream("watch", &requests).await;
    for _ in watches {
        assert_eq!(stream.next().await.unwrap()["created"], true);
    }
    stream
}

pub fn key(key: &str) -> Value {
    json!({ "key": base64(key) })
}

pub fn revisions(answer: &Value) -> Vec<i64> {
    let events = answer["events"].as_array().unwrap_or_else(|| panic!("{answer}"));
    events.iter().map(|event| number(&event["kv"]["mod_revision"])).collect()
}

#[test]
fn streams_that_are_not_read_make_way() {
    const STREAMS: usize = 64;
    run(async {
        let fronts = small_front().await;
        let [stalled, healthy] = [(); 2].map(|()| Endpoint::new(&fronts.addresses[0], Wire::Grpc));
        let large = [key("large")];
        let unread = join_all((0..STREAMS).map(|_| watch(&stalled, &large))).await;
        let mut read = watch(&healthy, &[key("small"), key("later")]).await;
        let value = "v".repeat(VALUE_BYTES);
        let first = healthy.put("large", &value).await;

        let small = healthy.put("small", "v").await;
        assert_eq!(revisions(&read.next().await.unwrap()), [small]);
        let pair = healthy.call("kv/range", key("large")).await;
        assert_eq!(number(&pair["kvs"][0]["mod_revision"]), first);
        let later = healthy.put("later", &value).await;
        assert_eq!(revisions(&read.next().await.unwrap()), [later]);

        // The client's connection takes 32 answers, and the server keeps 4. So the server must have ended the other
        // streams.
        let least = STREAMS - 40;
        until("the server ends unread streams", async || {
            let ended = fronts.cluster.metric(0, "raftyard_etcd_failures_total{reason=\"bound\"").await as usize;
            if ended >= least { Ok(()) } else { Err(format!("it has ended {ended}")) }
        })
        .await;
        let answers = join_all(unread.into_iter().map(async |mut stream| stream.next().await.unwrap())).await;
        let (ended, served): (Vec<_>, Vec<_>) = answers.iter().partition(|answer| answer["error"].is_string());
        assert!(ended.len() >= least && served.iter().all(|answer| revisions(answer) == [first]), "{ended:?}");

        let mut resumed = watch(&stalled, &[with(key("large"), "start_revision", first)]).await;
        assert_eq!(revisions(&resumed.next().await.unwrap()), [first]);
    });
}

#[test]
fn a_revision_that_is_too_large_cancels_only_the_watches_that_need_all_of_it() {
    const KEYS: usize = 18;
    const TWINS: usize = 12;
    run(async {
        let fronts = small_front().await;
        let grpc = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        grpc.call("lease/grant", json!({ "ID": 1, "TTL": 600 })).await;
        let value = base64("v".repeat(VALUE_BYTES));
        let put = async |number: usize| {
            let request = json!({ "key": base64(number.to_string()), "value": value, "lease": 1 });
            revision(&grpc.call("kv/put", request).await)
        };
        // Together these watches get more than a stream takes at once.
        let mut twins = watch(&grpc, &vec![key("0"); TWINS]).await;
        let first = put(0).await;
        for id in 0..TWINS {
            let answer = twins.next().await.unwrap();
            assert_eq!((number(&answer["watch_id"]), revisions(&answer)), (id as i64, vec![first]));
        }
        for number in 1..KEYS {
            put(number).await;
        }

        let mut with_values = watch(&grpc, &[with(everything(), "prev_kv", true)]).await;
        let mut without_values = watch(&grpc, &[everything()]).await;
        let mut of_one_key = watch(&grpc, &[with(key("7"), "prev_kv", true)]).await;
        let revoked = revision(&grpc.call("lease/revoke", json!({ "ID": 1 })).await);
        let answer = with_values.next().await.unwrap();
        assert!(answer["canceled"] == true && number(&answer["compact_revision"]) == revoked + 1);
        assert_eq!(revisions(&without_values.next().await.unwrap()), [revoked; KEYS]);
        assert!(of_one_key.next().await.unwrap()["events"][0]["prev_kv"]["value"] == value);
        assert_eq!(revisions(&twins.next().await.unwrap()), [revoked]);
    });
}

#[test]
fn large_lists_wait_for_memory_and_single_keys_pass() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default().setting("SERVER__MAX_ANSWER_BYTES", "4MiB")).await;
        let grpc = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        let value = "v".repeat(VALUE_BYTES);
        for number in 0..6 {
            grpc.put(&number.to_string(), &value).await;
        }
        let update = json!({ "key": base64("0"), "value": base64(&value), "prev_kv": true });
        let calls = [("kv/range", everything()), ("kv/range", key("1")), ("kv/put", update)];
        for answer in
            join_all(calls.iter().cycle().take(36).map(|(path, request)| grpc.call(path, request.clone()))).await
        {
            assert_eq!(answer["error"], Value::Null);
        }
    });
}
