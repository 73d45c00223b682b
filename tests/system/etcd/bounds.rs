//! The port's bounds, its certificates, its metrics, and its keys after a restore.

use std::time::Duration;

use futures::StreamExt;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::ports::free_address;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::calls::{Endpoint, Wire, base64, number, revision};
use super::{Fronts, await_health};
use crate::support::certificates::{Authority, open};
use crate::support::process::Process;
use crate::support::wait::until;
use crate::support::{ClusterShape, http, run};

pub fn everything() -> Value {
    json!({ "key": base64([0]), "range_end": base64([0]) })
}

pub fn with(mut request: Value, name: &str, value: impl Into<Value>) -> Value {
    request[name] = value.into();
    request
}

#[track_caller]
fn assert_error(answer: &Value, part: &str) {
    assert!(answer["error"].as_str().is_some_and(|error| error.contains(part)), "{part}: {answer}");
}

#[test]
fn a_client_of_the_gateway_keeps_its_connection_through_half_a_minute_of_sleep() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let address = &fronts.addresses[0];
        let request = |headers: &str| format!("GET /livez HTTP/1.1\r\nHost: {address}\r\n{headers}\r\n");
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(request("").as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(33)).await;
        socket.write_all(request("Connection: close\r\n").as_bytes()).await.unwrap();
        let mut answers = String::new();
        socket.read_to_string(&mut answers).await.unwrap();
        assert_eq!(answers.matches("200 OK").count(), 2, "{answers}");
    });
}

#[test]
fn requests_and_watches_have_bounds() {
    run(async {
        // The least budget: its ring has 2 MiB.
        let shape =
            ClusterShape::default().setting("ETCD__MAX_WATCHERS", 2).setting("SERVER__MEMORY_USAGE_LIMIT", "128MiB");
        let fronts = Fronts::single(shape.setting("ETCD__MAX_REQUEST_BYTES", "512KiB")).await;
        let [grpc, gateway] = [Wire::Grpc, Wire::Json].map(|wire| Endpoint::new(&fronts.addresses[0], wire));
        let put =
            |key: usize, value: usize| json!({ "key": base64("k".repeat(key)), "value": base64("v".repeat(value)) });
        for endpoint in [&grpc, &gateway] {
            assert_error(&endpoint.call("kv/put", put(1, 600 << 10)).await, "etcdserver: request is too large");
            assert_error(&endpoint.call("kv/put", put(8001, 1)).await, "more than 8000 bytes");
        }
        assert_error(&grpc.call("kv/put", put(1, 2 << 20)).await, "larger than max");
        let lease = grpc.call("lease/grant", json!({ "TTL": 600 })).await["ID"].take();
        assert!(number(&lease) < 1 << 53);
        let start = revision(&grpc.call("kv/put", with(put(8000, 1), "lease", lease)).await);

        let create = |request| json!({ "create_request": request });
        let in_fragments = create(with(with(everything(), "fragment", true), "prev_kv", true));
        // The long key counts as two watches.
        let creates = [in_fragments, create(put(1024, 0)), create(put(1, 0)), create(put(1, 0))];
        let mut stream = grpc.stream("watch", &creates).await;
        let created: Vec<Value> = stream.by_ref().take(4).collect().await;
        for refused in [&created[1], &created[3]] {
            assert!(refused["cancel_reason"].as_str().unwrap().contains("etcd.max-watchers"), "{created:?}");
        }
        // One revision that is larger than the ring, and than a fragment.
        for key in 0..8 {
            grpc.put(&format!("large/{key}"), &"v".repeat(400 << 10)).await;
        }
        let deleted = revision(&grpc.call("kv/deleterange", everything()).await);
        let mut fragments = Vec::new();
        while fragments.last().is_none_or(|(is_fragment, _)| *is_fragment) {
            let answer = stream.next().await.unwrap();
            let events = answer["events"].as_array().unwrap();
            if number(&events[0]["kv"]["mod_revision"]) == deleted {
                fragments.push((answer["fragment"] == true, events.len()));
            }
        }
        assert_eq!((fragments.len(), fragments.iter().map(|(_, events)| events).sum::<usize>()), (8, 9));
        drop(stream);
        let status = &fronts.cluster.stores[0].status_address;
        let is_zero = |count| if count == 0.0 { Ok(()) } else { Err(format!("{count}")) };
        until("the watches end with their stream", async || {
            is_zero(http::metric(status, "raftyard_etcd_watchers").await?)
        })
        .await;

        // The answer to a progress request follows all events up to its revision.
        let from_start = create(with(everything(), "start_revision", start));
        let mut stream = gateway.stream("watch", &[from_start, json!({ "progress_request": {} })]).await;
        let mut events = 0;
        let progress = loop {
            let answer = stream.next().await.unwrap();
            events += answer["events"].as_array().map_or(0, Vec::len);
            if answer["watch_id"] == "-1" {
                break revision(&answer);
            }
        };
        assert!(progress > deleted && events == 18, "{events} events before {progress}");

        let dashboard = include_str!("../../../etc/grafana/etcd.json");
        let alerts = include_str!("../../../etc/prometheus/alerts.yml")
            .split("raftyard_")
            .filter(|rest| rest.starts_with("etcd_"));
        for rest in dashboard.split("raftyard_").skip(1).chain(alerts) {
            let name = format!(
                "raftyard_{}",
                rest.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_').next().unwrap()
            );
            http::metric(status, &name).await.unwrap();
        }
    });
}

#[test]
fn many_watches_take_a_large_revision_one_after_the_other() {
    const WATCHES: usize = 300;
    const KEYS: usize = 384;
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let gateway = Endpoint::new(&fronts.addresses[0], Wire::Json);
        let put = |key: usize| json!({ "request_put": { "key": base64(format!("{key:0400}")) } });
        let puts: Vec<Value> = (0..KEYS).map(put).collect();
        for part in puts.chunks(128) {
            assert_eq!(gateway.call("kv/txn", json!({ "success": part })).await["succeeded"], true);
        }
        let creates = vec![json!({ "create_request": everything() }); WATCHES];
        let mut stream = gateway.stream("watch", &creates).await;
        for _ in 0..WATCHES {
            assert_eq!(stream.next().await.unwrap()["created"], true);
        }
        gateway.call("kv/deleterange", everything()).await;
        for watch in 0..3 {
            let answer = stream.next().await.unwrap();
            assert_eq!((number(&answer["watch_id"]), answer["events"].as_array().unwrap().len()), (watch, KEYS));
        }
        // All answers have over 60 MB, and the buffers of a connection hold much less.
        let events = fronts.cluster.metric(0, "raftyard_etcd_events_total").await;
        assert!(events < (WATCHES * KEYS) as f64, "{events}");
    });
}

#[test]
fn renewals_are_answered_in_their_order() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let gateway = Endpoint::new(&fronts.addresses[0], Wire::Json);
        // The renewal of a lease is a write. The answer for an unknown lease is ready sooner, and an error at once.
        for id in (1..20).step_by(2) {
            gateway.call("lease/grant", json!({ "ID": id, "TTL": 600 })).await;
        }
        let mut requests: Vec<Value> = (1..=20).map(|id| json!({ "ID": id })).collect();
        requests.push(json!({ "ID": "no number" }));
        let answers: Vec<Value> = gateway.stream("lease/keepalive", &requests).await.take(21).collect().await;
        for (id, answer) in (1..=20).zip(&answers) {
            assert_eq!((number(&answer["ID"]), number(&answer["TTL"])), (id, id % 2 * 600), "{answers:?}");
        }
        assert!(answers[20]["error"].is_object(), "{answers:?}");
    });
}

#[test]
fn the_callers_of_a_mutex_wait_for_each_other() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let endpoint = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        let lock = |caller: usize| {
            let put = json!({ "key": base64(format!("lock/{caller}")) });
            let callers = json!({ "key": base64("lock/"), "range_end": base64("lock0") });
            json!({ "success": [{ "request_put": put }, { "request_range": callers }] })
        };
        let answers = futures::future::join_all((0..16).map(|caller| endpoint.call("kv/txn", lock(caller)))).await;
        assert!(answers.iter().all(|answer| answer["succeeded"] == true), "{answers:?}");
        assert_eq!(fronts.cluster.metric(0, "raftyard_etcd_conflicts_total").await as u64, 0);
    });
}

#[test]
fn a_read_only_certificate_reads_and_watches() {
    run(async {
        let data = TempDir::new().unwrap();
        let authority = Authority::new("ours");
        let [own, reader, stranger] =
            ["raftyard", "reports", "other"].map(|name| authority.issue(data.path(), name, |_| {}));
        let address = free_address();
        let server = Process::new("server", "server", data.path()).flag("--etcd-addr", &address).secured(&own);
        let server = server.setting("SERVER__SINGLE", "true").setting("SECURITY__CERT_ALLOWED_CN", "raftyard");
        let mut server = server.setting("SECURITY__CERT_READ_ONLY_CN", "reports");
        server.start();
        server.ready().await;
        let [writer, reader] = [&own, &reader].map(|files| Endpoint::secured(&address, &open(files)));
        let start = writer.put("fruit", "apple").await;

        let put = json!({ "key": base64("fruit") });
        let hidden_put = json!({ "failure": [{ "request_txn": { "success": [{ "request_put": put }] } }] });
        let lease = json!({ "ID": 1, "TTL": 60 });
        for (path, request) in [
            ("kv/put", &put),
            ("kv/deleterange", &put),
            ("kv/txn", &hidden_put),
            ("kv/compaction", &json!({ "revision": start })),
            ("lease/grant", &lease),
            ("lease/revoke", &lease),
            ("lease/keepalive", &lease),
        ] {
            assert_error(&reader.call(path, request.clone()).await, "etcdserver: permission denied");
        }
        assert_eq!(reader.call("kv/txn", json!({ "success": [{ "request_range": put }] })).await["succeeded"], true);
        let watch = json!({ "create_request": with(everything(), "start_revision", start) });
        let event = reader.stream("watch", &[watch]).await.skip(1).next().await.unwrap();
        assert_eq!(event["events"][0]["kv"]["value"], base64("apple"));

        let post = async |files| {
            let timeout = crate::support::wait::TIMEOUT;
            client::http::request(&address, client::http::Method::Post, "/v3/lease/grant", None, timeout, &open(files))
                .await
        };
        assert_eq!(post(&own).await.unwrap().status, 200);
        assert!(post(&stranger).await.is_err());
        assert_eq!(http::get(&address, "/version").await.unwrap().0, 400, "the port speaks only TLS");
    });
}

#[test]
fn a_copy_has_no_leases_and_no_history() {
    run(async {
        let mut first = Fronts::single(ClusterShape::default()).await;
        let endpoint = Endpoint::new(&first.addresses[0], Wire::Json);
        let old = endpoint.put("plain", "stays").await;
        endpoint.call("lease/grant", json!({ "ID": 5, "TTL": 600 })).await;
        endpoint.call("kv/put", json!({ "key": base64("leased"), "lease": 5 })).await;
        let folder = TempDir::new().unwrap();
        let backup = folder.path().join("backup");
        first.cluster.ctl(&["backup", "create", backup.to_str().unwrap()]).unwrap();

        // `ctl` leaves the port's keys alone, and says where they are.
        for write in [&["kv", "put", "etcd/k/plain", "x"][..], &["kv", "delete-range", "--all"]] {
            assert!(first.cluster.ctl(write).unwrap_err().contains("belong to the etcd port"));
        }
        testkit::wait::until("the note", || {
            first.cluster.ctl(&["kv", "get", "plain"]).unwrap_err().contains("etcdctl")
        });

        // A restart keeps the leases and the history.
        let restart = async |server: &mut Process, flags: &[&str]| {
            server.kill();
            server.start_once_with(flags);
        };
        restart(&mut first.cluster.stores[0], &[]).await;
        await_health(&first.addresses[0]).await;
        assert_eq!(endpoint.call("kv/range", everything()).await["count"], "2");
        assert_eq!(endpoint.call("kv/range", with(everything(), "revision", old)).await["count"], "1");
        assert!(first.cluster.ctl(&["etcd", "reset"]).unwrap().contains("ends all leases"));
        restart(&mut first.cluster.stores[0], &[]).await;

        let shape = ClusterShape { stores: 1, split_keys: Vec::new(), ..ClusterShape::default() };
        let mut second = crate::support::Cluster::start(shape.hosted().transactional()).await;
        assert!(second.ctl(&["etcd", "reset"]).unwrap().contains("nothing to reset"));
        second.ctl(&["backup", "restore", backup.to_str().unwrap()]).unwrap();
        let address = free_address();
        restart(&mut second.stores[0], &["--etcd-addr", &address]).await;

        for address in [&first.addresses[0], &address] {
            await_health(address).await;
            let endpoint = Endpoint::new(address, Wire::Json);
            let keys = endpoint.call("kv/range", everything()).await;
            assert_eq!((&keys["count"], &keys["kvs"][0]["value"]), (&json!("1"), &json!(base64("stays"))));
            assert!(endpoint.call("lease/leases", json!({})).await["leases"].is_null());
            assert_error(&endpoint.call("kv/range", with(everything(), "revision", old)).await, "has been compacted");
            let members = endpoint.call("cluster/member/list", json!({})).await["members"].take();
            assert_eq!((&members[0]["clientURLs"], &members[1]), (&json!([format!("http://{address}")]), &Value::Null));
        }
    });
}

#[test]
fn the_port_names_its_version_and_what_it_does_not_serve() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default().setting("ETCD__VERSION", "3.6.1")).await;
        let status = fronts.at(0).call("maintenance/status", json!({})).await;
        assert!(status["version"] == "3.6.1" && status["storageVersion"] == "3.6.0", "{status}");
        assert!(number(&status["dbSizeQuota"]) > number(&status["dbSize"]), "{status}");
        let refused = Endpoint::new(&fronts.addresses[0], Wire::Grpc).call("maintenance/hash", json!({})).await;
        assert_error(&refused, "does not serve /etcdserverpb.Maintenance/Hash");
    });
}

#[test]
fn the_log_tells_of_the_first_rounded_revision() {
    run(async {
        let mut fronts = Fronts::single(ClusterShape::default()).await;
        let rounded = 9.062052388864e14;
        let watch = json!({ "create_request": with(everything(), "start_revision", rounded) });
        for (path, request) in [("watch", watch), ("kv/range", with(everything(), "revision", rounded))] {
            assert_error(&fronts.at(0).call(path, request).await, "may be rounded");
        }
        fronts.cluster.stores[0].stop_in_order().await;
        assert_eq!(fronts.cluster.stores[0].whole_log().matches("may be rounded").count(), 1);
    });
}
