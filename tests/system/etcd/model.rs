//! A real etcd as the model: the same random requests go to both, and the answers agree but for the numbers of
//! revisions.
//!
//! `RAFTYARD_ETCD_SEED` and `RAFTYARD_ETCD_CALLS` choose another run.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use futures::StreamExt;
use serde_json::{Value, json};

use super::calls::{Answers, Endpoint, Wire, base64, number, revision};
use super::requests::Requests;
use super::{Fronts, RealEtcd, await_health, is_missing};
use crate::chaos::network::Network;
use crate::chaos::plan::Party;
use crate::chaos::proxies::Proxies;
use crate::support::wait::until;
use crate::support::{ClusterShape, run, run_within};

/// So many calls lie between two watches.
const WATCH_PERIOD: u64 = 40;
const BORDERS: &[&str] = &["ab", "c/2"];

fn variable(name: &str, usual: u64) -> u64 {
    std::env::var(name).map_or(usual, |text| text.parse().unwrap())
}

/// Changes each field whose name ends with "revision".
fn translate(value: &mut Value, change: &impl Fn(&str, i64) -> i64) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| translate(value, change)),
        Value::Object(fields) => {
            for (name, value) in fields {
                if name.to_lowercase().ends_with("revision") {
                    *value = change(name, value.as_i64().unwrap_or_else(|| number(value))).to_string().into();
                }
                translate(value, change);
            }
        }
        _ => {}
    }
}

/// Removes what may differ: the ids of members, the time that a lease has left, and the order of lists that etcd takes
/// from a map.
fn normalise(mut answer: Value) -> Value {
    // Since etcd 3.6 the gateway has only this field, and earlier ones repeat it.
    if let Some(message) = answer.get("message") {
        answer["error"] = message.clone();
    }
    if let Some(header) = answer.get_mut("header") {
        *header = header["revision"].take();
    }
    if answer.get("grantedTTL").is_some() {
        answer["TTL"] = (number(&answer["grantedTTL"]) - number(&answer["TTL"]) < 600).into();
    }
    for list in ["keys", "leases"] {
        answer
            .get_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .for_each(|list| list.sort_by_key(Value::to_string));
    }
    answer
}

/// Removes the leases from the answer of each Range that has `keys_only`, also within a Txn.
fn forget_leases(request: &Value, answer: &mut Value) {
    if let Some(Value::Array(pairs)) = answer.get_mut("kvs").filter(|_| has_field(request, "keys_only")) {
        pairs.iter_mut().filter_map(Value::as_object_mut).for_each(|pair| drop(pair.remove("lease")));
    }
    let branch = &request[if answer["succeeded"] == true { "success" } else { "failure" }];
    let Some(Value::Array(responses)) = answer.get_mut("responses") else { return };
    // An operation and its response are objects with one field, whose name tells their kind.
    let requests = branch.as_array().into_iter().flatten().flat_map(|it| it.as_object().unwrap().values());
    let answers = responses.iter_mut().flat_map(|it| it.as_object_mut().unwrap().values_mut());
    requests.zip(answers).for_each(|(request, answer)| forget_leases(request, answer));
}

/// Whether a request has a field, under either of its names.
fn has_field(request: &Value, name: &str) -> bool {
    let plain = |name: &str| name.to_lowercase().replace('_', "");
    request.as_object().is_some_and(|fields| fields.keys().any(|field| plain(field) == plain(name)))
}

struct Comparison {
    model: Endpoint,
    ours: Vec<Endpoint>,
    requests: Requests,
    /// Our revision for each of the model's, from 1 on.
    revisions: Vec<i64>,
    calls: usize,
    /// The number of compared streams, or `None` if the model or the protocol has no RangeStream.
    streams: Option<usize>,
    /// With `keys_only`, etcd 3.7 leaves the leases out. Earlier versions send them, and so do we.
    omits_leases: bool,
    errors: BTreeSet<String>,
    events: usize,
}

impl Comparison {
    async fn new(real: &RealEtcd, fronts: &Fronts, wire: Wire, seed: u64) -> Self {
        let ours: Vec<_> = fronts.addresses.iter().map(|address| Endpoint::new(address, wire)).collect();
        let first = revision(&ours[0].call("kv/range", json!({ "key": base64("a") })).await);
        let model = Endpoint::new(&real.address, wire);
        let status = Endpoint::new(&real.address, Wire::Json).call("maintenance/status", json!({})).await;
        let minor: u32 = status["version"].as_str().unwrap().split('.').nth(1).unwrap().parse().unwrap();
        Self {
            model,
            streams: (wire == Wire::Grpc && minor >= 7).then_some(0),
            omits_leases: minor >= 7,
            ours,
            requests: Requests::new(seed),
            revisions: vec![first],
            calls: 0,
            errors: BTreeSet::new(),
            events: 0,
        }
    }

    async fn run(&mut self, calls: u64) {
        for step in 1..=calls {
            let (path, request) = self.requests.call();
            if path == "kv/range" && self.streams.is_some() {
                self.stream(request.clone()).await;
            }
            self.call(path, request).await;
            if step % WATCH_PERIOD == 0 {
                self.watch().await;
            }
        }
    }

    fn end(self, wire: Wire, seed: u64) {
        let Self { calls, revisions, errors, events, streams, .. } = self;
        assert!(streams.is_none_or(|streams| streams > 5), "the run has compared only {streams:?} streams");
        let streams = streams.unwrap_or(0);
        let (writes, kinds) = (revisions.len() - 1, errors.len());
        println!(
            "{wire:?}, seed {seed}: {calls} calls agree, with {writes} writes, {streams} streams, {events} events and {kinds} kinds of errors"
        );
        assert!(writes > 50 && events > 20 && kinds > 5, "the run was too dull: {errors:?}");
    }

    fn to_ours(&self, mut request: Value) -> Value {
        let future = self.revisions[0] + (1 << 40);
        let ours = |_: &str, model: i64| {
            if model <= 0 { model } else { *self.revisions.get(model as usize - 1).unwrap_or(&future) }
        };
        translate(&mut request, &ours);
        request
    }

    /// A header may have any revision from one write up to the next. Each other field must name a write exactly.
    fn to_model(&self, mut answer: Value) -> Value {
        translate(&mut answer, &|name, ours| match self.revisions.binary_search(&ours) {
            Ok(at) => at as i64 + 1,
            Err(at) if name == "revision" => at as i64,
            Err(_) => ours,
        });
        answer
    }

    /// Each call goes to the next one of our servers.
    fn next_server(&mut self) -> usize {
        self.calls += 1;
        self.calls % self.ours.len()
    }

    async fn call(&mut self, path: &str, request: Value) {
        let server = self.next_server();
        let mut expected = self.model.call(path, request.clone()).await;
        // Since etcd 3.6 the gateway has 400 for a failed precondition. We keep the status of our releases.
        if expected["status"] == "400" && expected["code"] == 9 {
            expected["status"] = "412".into();
        }
        let error = expected["error"].as_str().or(expected["message"].as_str());
        let found = self.ours[server].call(path, self.to_ours(request.clone())).await;
        if revision(&expected) > self.requests.present {
            self.requests.present += 1;
            assert!(revision(&found) > *self.revisions.last().unwrap(), "{path} {request} has not written: {found}");
            self.revisions.push(revision(&found));
        }
        if path == "kv/compaction" && error.is_none() {
            self.requests.compacted = request["revision"].as_i64().unwrap();
        }
        match (path, &mut self.requests.leases, error) {
            ("lease/grant", Some(leases), None) => _ = leases.insert(request["ID"].as_i64().unwrap()),
            ("lease/revoke", Some(leases), None) => _ = leases.remove(&request["ID"].as_i64().unwrap()),
            _ => {}
        }
        self.errors.extend(error.map(str::to_owned));
        self.assert_agree(path, &request, [self.to_model(found), expected]);
    }

    /// Asks both for a RangeStream. The pieces may differ, but not their sum.
    async fn stream(&mut self, mut request: Value) {
        // With a sort target and no order, etcd sorts each piece, and then goes on behind a wrong key.
        if !has_field(&request, "sort_order") {
            request.as_object_mut().unwrap().retain(|name, _| !name.starts_with("sort"));
        }
        let server = self.next_server();
        let expected = self.model.range_stream(request.clone()).await;
        let found = self.ours[server].range_stream(self.to_ours(request.clone())).await;
        self.streams = self.streams.map(|streams| streams + usize::from(expected["error"].is_null()));
        self.assert_agree("RangeStream", &request, [self.to_model(found), expected]);
    }

    fn assert_agree(&self, call: &str, request: &Value, mut answers: [Value; 2]) {
        if self.omits_leases {
            answers.iter_mut().for_each(|answer| forget_leases(request, answer));
        }
        let [found, expected] = answers.map(normalise);
        assert_eq!(found, expected, "call {}: {call} {request}", self.calls);
    }

    /// Opens a watch at both, and lets it run into a put and a delete of a key in its range.
    async fn watch(&mut self) {
        let request = self.requests.watch();
        let wants_deletes = request["create_request"]["filters"] != json!([1]);
        let server = self.next_server();
        // The start may be the next revision, which we do not know yet.
        self.call("kv/put", json!({ "key": base64("b") })).await;
        let expected = self.model.stream("watch", std::slice::from_ref(&request)).await;
        let found = self.ours[server].stream("watch", &[self.to_ours(request.clone())]).await;
        self.call("kv/put", json!({ "key": base64("b") })).await;
        self.call("kv/deleterange", json!({ "key": base64("b") })).await;
        let last = self.requests.present - i64::from(!wants_deletes);
        let expected = history(expected, last).await;
        let found = history(found, self.revisions[last as usize - 1]).await;
        self.events += expected.len();
        assert_eq!(self.to_model(found.into()), Value::from(expected), "call {}: {request}", self.calls);
    }
}

/// The events of a stream up to a revision, and its other answers. How events are divided among answers may differ, and
/// we send those of one revision in the order of their keys.
async fn history(mut answers: Answers, last: i64) -> Vec<Value> {
    let mut seen = Vec::<Value>::new();
    let revision = |event: &Value| number(&event["kv"]["mod_revision"]);
    while seen.last().is_none_or(|latest| revision(latest) < last && latest["canceled"] != true) {
        let mut answer = answers.next().await.unwrap();
        answer.as_object_mut().unwrap().remove("header");
        let Some(mut events) = answer["events"].as_array().cloned() else {
            seen.push(answer);
            continue;
        };
        let key = |event: &Value| {
            base64::Engine::decode(&base64::prelude::BASE64_STANDARD, event["kv"]["key"].as_str().unwrap()).unwrap()
        };
        events.sort_by_key(|event| (revision(event), key(event)));
        seen.extend(events);
    }
    seen
}

async fn compare(wire: Wire, seed: u64) {
    let (real, fronts) = tokio::join!(RealEtcd::start(), Fronts::start(ClusterShape::default(), BORDERS));
    let mut comparison = Comparison::new(&real, &fronts, wire, seed).await;
    comparison.run(variable("RAFTYARD_ETCD_CALLS", 400)).await;
    comparison.end(wire, seed);
}

#[test]
fn random_requests_get_the_answers_of_etcd_by_grpc() {
    if !is_missing("etcd") {
        run(compare(Wire::Grpc, variable("RAFTYARD_ETCD_SEED", 1)));
    }
}

#[test]
fn random_requests_get_the_answers_of_etcd_through_the_gateway() {
    if !is_missing("etcd") {
        run(compare(Wire::Json, variable("RAFTYARD_ETCD_SEED", 2)));
    }
}

/// Without borders among the keys, each Txn has its keys in one region, and its leases in another one.
#[test]
#[ignore = "make etcd-model runs it"]
fn the_answers_agree_with_a_border_between_keys_and_leases() {
    for borders in [&[], BORDERS] {
        run_within(Duration::from_secs(600), async {
            let (wire, seed) = (Wire::Grpc, variable("RAFTYARD_ETCD_SEED", 4));
            let (real, fronts) = tokio::join!(RealEtcd::start(), Fronts::start(ClusterShape::default(), borders));
            fronts.set_leases_apart().await;
            let mut comparison = Comparison::new(&real, &fronts, wire, seed).await;
            comparison.requests.leases = Some(BTreeSet::new());
            comparison.run(variable("RAFTYARD_ETCD_CALLS", 2000)).await;
            comparison.end(wire, seed);
            fronts.cluster.assert_no_panic();
        });
    }
}

#[test]
#[ignore = "make etcd-model runs it"]
fn a_script_with_users_and_roles_gets_the_answers_of_etcd() {
    run(async {
        let (real, fronts) = tokio::join!(RealEtcd::start(), Fronts::start(ClusterShape::default(), &["shop/b"]));
        let [expected, found] = [real.address.clone(), fronts.addresses.join(",")].map(|addresses| {
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/etcd_clients/auth.sh");
            String::from_utf8(Command::new(script).arg(addresses).output().unwrap().stdout).unwrap()
        });
        assert!(expected.contains("Authentication Disabled"), "the script has failed at etcd:\n{expected}");
        let mut commands = 0;
        for (expected, found) in expected.split("\n$ ").zip(found.split("\n$ ")) {
            commands += 1;
            if expected != found {
                println!("---- etcd\n{expected}\n---- our port\n{found}");
            }
        }
        assert!(expected == found, "the answers above differ");
        println!("{commands} commands agree");
        fronts.cluster.assert_no_panic();
    });
}

#[derive(Clone, Copy)]
enum Failure {
    Stop,
    Kill,
    Cut,
}

/// The calls go on at the other two servers. Old revisions must outlast many life times of old versions (E15).
#[test]
#[ignore = "make etcd-model runs it"]
fn the_answers_agree_while_regions_split_and_each_server_fails() {
    run_within(Duration::from_secs(600), async {
        let (wire, seed) = (Wire::Grpc, variable("RAFTYARD_ETCD_SEED", 3));
        let calls = variable("RAFTYARD_ETCD_CALLS", 200);
        let mut network = Proxies::default();
        // Each shard of the cache of versions keeps only its last key.
        let shape =
            ClusterShape::default().setting("GC__LIFE_TIME", "10s").setting("STORAGE__VERSION_CACHE_BYTES", 1024);
        let mut fronts =
            Fronts::start_placed(shape, BORDERS, |process, at| network.place(Party::Store(at), process)).await;
        let real = RealEtcd::start().await;
        let mut comparison = Comparison::new(&real, &fronts, wire, seed).await;
        comparison.requests.leases = Some(BTreeSet::new());
        assert!(comparison.streams.is_some(), "the etcd on PATH is older than 3.7");
        let failures = [Failure::Stop, Failure::Kill, Failure::Cut].into_iter();
        let failures = failures.flat_map(|failure| (0..3).map(move |store| (failure, store)));
        for ((failure, store), border) in failures.zip(["c", "a", "d", "b", "aa", "c/1", "e", "b0", "0"]) {
            fronts.cluster.healthy().await;
            until("the region splits", async || fronts.cluster.ctl(&["split", &format!("etcd/k/{border}")])).await;
            comparison.ours.remove(store);
            let server = &mut fronts.cluster.stores[store];
            match failure {
                Failure::Stop => {
                    tokio::join!(server.stop(), comparison.run(calls));
                    server.start();
                }
                Failure::Kill => {
                    server.kill();
                    comparison.run(calls).await;
                    server.start();
                }
                Failure::Cut => {
                    network.set_isolated(Party::Store(store), true);
                    comparison.run(calls).await;
                    network.set_isolated(Party::Store(store), false);
                }
            }
            await_health(&fronts.addresses[store]).await;
            comparison.ours.insert(store, Endpoint::new(&fronts.addresses[store], wire));
            comparison.run(calls).await;
        }
        comparison.end(wire, seed);
    });
}
