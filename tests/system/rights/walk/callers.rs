//! Makes every call and uses every route as each kind of caller, directly and forwarded (J1 to J4, J7).
//!
//! A call that passes does no harm: its message has no sense, or names no region, or only keys below `app/`.

use std::collections::BTreeMap;

use futures::future::join_all;
use net::CertificateFiles;
use prost::Message;
use proto::{coordinator, etcdserverpb, kvrpcpb, pdpb};
use rcgen::{DnType, ExtendedKeyUsagePurpose};
use rights::{Change, HOLD, MONITOR, Port, ROOT, Right};
use serde_json::{Value, json};
use services::etcd::json::FromJson;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tonic::Code;
use types::seed::Rng;

use super::draw::Draw;
use super::model::Model;
use super::peer::{Peer, Reply};
use super::rules::Rule::{self, Anyone, Hold, Inspect, Monitor, Read, Root, Store, Unmarked, User, Write};
use super::{requests, rules, sources};
use crate::etcd::calls::base64;
use crate::rights::{ADMIN, Guarded, STORE, etcd_prefix, hashed, prefix, transactional};
use crate::support::process::Process;
use crate::support::run;
use crate::support::wait::until;

const CALLER: &str = "raftyard-caller";
const FORWARDED: &str = "raftyard-forwarded";
const HOST: &str = "tikv-forwarded-host";

/// The places of the coordinator's leader, and of another server.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

const PASSWORD: &str = "open-sesame";
/// These bytes are no message of protobuf.
const SENSELESS: &[u8] = &[0xff];
/// This route takes no input, and moves the leader.
const RESIGN: &str = "/pd/api/v1/leader/resign";

const NO_CERTIFICATE: &str = "no certificate";
/// This caller has the servers' name in a certificate that is only for clients.
const IMPOSTOR: &str = "impostor";
/// This user has a read-only mark and the role root.
const MARKED: &str = "raftyard-read-only:marked";

/// Each kind of caller, and the rules that it meets beside [`Anyone`].
const CALLERS: [(&str, &[Rule]); 11] = [
    (NO_CERTIFICATE, &[]),
    ("stranger", &[]),
    (IMPOSTOR, &[]),
    ("idler", &[User, Unmarked]),
    ("reader", &[User, Unmarked, Read]),
    ("writer", &[User, Unmarked, Read, Write]),
    (MARKED, &[User, Read, Monitor, Inspect]),
    ("watcher", &[User, Unmarked, Monitor]),
    ("holder", &[User, Unmarked, Hold]),
    (ADMIN, &[User, Unmarked, Read, Write, Monitor, Inspect, Hold, Root]),
    (STORE, &[User, Unmarked, Read, Write, Monitor, Inspect, Hold, Root, Store]),
];

fn meets(name: &str, rule: Rule) -> bool {
    rule == Anyone || CALLERS.iter().find(|(known, _)| *known == name).unwrap().1.contains(&rule)
}

/// The value of [`CALLER`]. Servers of two releases exchange it, so its bytes are written out.
fn naming(name: &str) -> String {
    let certificate = json!({ "name": name, "is_read_only": name == MARKED, "is_store": name == STORE });
    base64(json!({ "identity": { "certificate": certificate }, "address": "127.0.0.1:1" }).to_string())
}

/// One request of the walk.
struct Step {
    rule: Rule,
    /// "rpc", or a method of HTTP.
    method: String,
    path: String,
    body: Vec<u8>,
}

impl Step {
    fn new(rule: Rule, method: &str, path: &str, body: impl AsRef<[u8]>) -> Self {
        Self { rule, method: method.to_owned(), path: path.to_owned(), body: body.as_ref().to_vec() }
    }

    /// Whether a store forwards the request by the header [`HOST`].
    fn is_for_a_store(&self) -> bool {
        self.path.starts_with("/tikvpb.") || self.path.starts_with("/raftyard.txn.")
    }

    async fn send(&self, peer: &Peer) -> Reply {
        match self.method.as_str() {
            "rpc" => peer.call(&self.path, &self.body).await,
            method => peer.http(method, &self.path, str::from_utf8(&self.body).unwrap()).await,
        }
    }
}

/// A step for each rule of a port, and for paths that nobody has listed.
fn steps(port: Port, message_of: impl Fn(&str) -> Option<Vec<u8>>) -> Vec<Step> {
    let mut steps = vec![Step::new(Root, "GET", "/unlisted", ""), Step::new(Root, "POST", "/health", "")];
    for (call, rule) in rules::at(port) {
        let (method, path) = call.split_once(' ').unwrap();
        let path = path.replace('*', "x");
        steps.push(match method {
            "rpc" => Step::new(rule, method, &path, message_of(&path).unwrap_or(SENSELESS.to_vec())),
            "GET" | "ANY" => Step::new(rule, "GET", &path, ""),
            _ => Step::new(rule, method, &format!("{path}?senseless=1"), ""),
        });
    }
    steps
}

fn main_steps(cluster_id: u64) -> Vec<Step> {
    let model = Model { grants: vec![(Right::ReadWrite, prefix("app/"))], lease_prefix: None };
    let mut draw = Draw::new(Rng::new(1), model, vec!["app/key".into()], vec!["app/".into(), "app0".into()]);
    draw.strays = false;
    let mut messages = BTreeMap::from([
        ("/raftyard.cluster.Policies/Compare".to_owned(), Vec::new()),
        (requests::FEED.to_owned(), requests::feed_watch(&mut draw).encode_to_vec()),
        (requests::NOTICES.to_owned(), requests::notices_watch(&mut draw).encode_to_vec()),
    ]);
    for kind in requests::all() {
        let ways = kind.draw(&mut draw, &kvrpcpb::Context::default()).into_iter();
        messages.extend(ways.filter(|(path, _)| path.ends_with(&format!("/{}", kind.name)) || kind.name == "KvGet"));
    }
    let mut steps = steps(Port::Main, |path| messages.get(path).cloned());

    // Only the coordinator's leader sees that the next two messages need more rights than their paths.
    let collector = message!(pdpb::UpdateServiceGcSafePointRequest {
        header: Some(message!(pdpb::RequestHeader { cluster_id })),
        service_id: "gc_worker".into(),
        ttl: i64::MAX,
    });
    steps.push(Step::new(Root, "rpc", "/pdpb.PD/UpdateServiceGCSafePoint", collector.encode_to_vec()));
    let birth = message!(coordinator::GetLayoutRequest { cluster_id, store_id: 1000, instance: 1 });
    steps.push(Step::new(Root, "rpc", "/raftyard.coordinator.Coordinator/GetLayout", birth.encode_to_vec()));
    // A server forwards each message of this stream alone.
    let timestamp = message!(pdpb::TsoRequest { header: collector.header, count: 1 });
    steps.push(Step::new(User, "rpc", "/pdpb.PD/Tso", timestamp.encode_to_vec()));
    // A service of gRPC ignores the method.
    steps.push(Step::new(Root, "GET", "/pdpb.PD/AllocID", ""));
    steps
}

/// The message of a call with keys, for gRPC and for the gateway. The lease does not exist.
fn etcd_message(path: &str) -> Option<(Vec<u8>, Value)> {
    fn both<M: Message + FromJson>(json: Value) -> Option<(Vec<u8>, Value)> {
        Some((M::from_json(&json).unwrap().encode_to_vec(), json))
    }
    let key = json!({ "key": base64("app/key") });
    match path.rsplit('.').next()? {
        "KV/Range" | "KV/RangeStream" | "KV/Put" | "KV/DeleteRange" | "Lock/Unlock" => {
            both::<etcdserverpb::RangeRequest>(key)
        }
        "KV/Txn" => both::<etcdserverpb::TxnRequest>(json!({ "failure": [{ "request_range": key }] })),
        "Watch/Watch" => both::<etcdserverpb::WatchRequest>(json!({ "create_request": key })),
        "Lock/Lock" | "Election/Campaign" => {
            both::<etcdserverpb::LockRequest>(json!({ "name": base64("app/lock"), "lease": "99" }))
        }
        "Election/Leader" | "Election/Observe" => {
            both::<etcdserverpb::LeaderRequest>(json!({ "name": base64("app/election") }))
        }
        "Election/Proclaim" | "Election/Resign" => both::<etcdserverpb::ResignRequest>(json!({ "leader": key })),
        _ => None,
    }
}

fn etcd_steps(gateway: &str) -> Vec<Step> {
    let mut steps = steps(Port::Etcd, |path| Some(etcd_message(path)?.0));
    let rules = rules::at(Port::Etcd);
    for (call, paths) in sources::etcd_calls() {
        let rule = rules[&format!("rpc {call}")];
        let body = etcd_message(&call).map_or("!".to_owned(), |(_, json)| json.to_string());
        steps.extend(paths.iter().map(|path| Step::new(rule, "POST", &format!("{gateway}{path}"), &body)));
    }
    steps
}

/// Sends the steps, and demands the verdicts of the caller `name`.
async fn walk<'a>(way: &str, peer: Peer, name: &str, steps: impl IntoIterator<Item = &'a Step>) {
    let mut faults = Vec::new();
    for step in steps {
        let must_pass = meets(name, step.rule);
        if must_pass && step.path.starts_with(RESIGN) {
            continue;
        }
        let reply = step.send(&peer).await;
        let is_page = step.method == "GET" && reply.status == 200;
        let is_refused = !is_page && reply.is_refusal();
        if is_refused == must_pass || step.method == "rpc" && reply.code() == Code::Unimplemented {
            faults.push(format!("{} {} has the rule {:?}, and gives {reply}", step.method, step.path, step.rule));
        }
    }
    assert!(faults.is_empty(), "{name}, {way}:\n{}", faults.join("\n"));
}

struct Scene {
    guarded: Guarded,
    impostor: CertificateFiles,
    cluster_id: u64,
    leader_id: u64,
}

impl Scene {
    /// All users exist, and rights are off.
    async fn start() -> Self {
        let shape = transactional(3).setting("LOG__LEVEL", "error").setting("ETCD__CLIENT_CERT_AUTH", false);
        let guarded = Guarded::start(shape).await;
        guarded.cluster.lead_coordinator(LEADER).await;
        for (role, right) in [("reading", Right::Read), ("writing", Right::ReadWrite)] {
            guarded.grant(role, right, prefix("app/")).await;
            guarded.grant(role, right, etcd_prefix("app/")).await;
        }
        let password = Some(hashed(PASSWORD));
        guarded.add_user("idler", &[], password).await;
        let users = [("reader", "reading"), ("writer", "writing"), ("watcher", MONITOR), ("holder", HOLD)];
        for (user, role) in users.into_iter().chain([(MARKED, ROOT), (ADMIN, ROOT)]) {
            guarded.add_user(user, &[role], password).await;
        }
        let impostor = guarded.authority.issue(guarded.dir.path(), IMPOSTOR, |params| {
            params.distinguished_name.push(DnType::CommonName, STORE);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        });
        let cluster_id = guarded.cluster.pd().await.cluster_id().0;
        let leader_id = guarded.cluster.store_id(LEADER).await;
        Self { guarded, impostor, cluster_id, leader_id }
    }

    fn peer(&self, name: &str, address: &str) -> Peer {
        match name {
            NO_CERTIFICATE => Peer::new(&self.guarded, None, address),
            IMPOSTOR => Peer::new(&self.guarded, Some(&self.impostor), address),
            _ => Peer::named(&self.guarded, name, address),
        }
    }

    fn at(&self, name: &str, store: usize) -> Peer {
        self.peer(name, self.guarded.address(store))
    }

    fn by_way_of_follower(&self, name: &str) -> Peer {
        self.at(name, FOLLOWER).with_header(HOST, self.guarded.address(LEADER))
    }

    /// Greets the leader as a new store. Gives the connection if it is welcome.
    async fn act_as_store(&self, name: &str, from_store: u64) -> Option<TlsStream<TcpStream>> {
        let hello = message!(proto::transport::Hello {
            cluster_id: self.cluster_id,
            from_store,
            from_instance: 1,
            to_store: self.leader_id,
            version: 1,
            kind: "txn".to_owned(),
        });
        let bytes = [transport::PREFACE.to_vec(), frame(PURPOSE, &[URGENT]), frame(MESSAGE, &hello.encode_to_vec())];
        let mut connection = self.at(name, LEADER).connect().await.ok()?;
        let kind = exchange(&mut connection, &bytes.concat()).await?;
        assert_eq!(kind, MESSAGE, "the transport has ended the connection of {name}");
        Some(connection)
    }

    async fn enable_under_connections_of_raft(&self) {
        let mut of_writer = self.act_as_store("writer", 1001).await.unwrap();
        let mut of_store = self.act_as_store(STORE, 1002).await.unwrap();
        assert!(self.act_as_store(MARKED, 1003).await.is_none());
        self.guarded.enable().await;
        self.guarded.audited(&["refused", "writer", "/raft"]).await;
        assert_eq!(exchange(&mut of_writer, &frame(PROBE, &[])).await, None);
        assert_eq!(exchange(&mut of_store, &frame(PROBE, &[])).await, Some(HERE));
        for (id, (name, _)) in (2000..).zip(CALLERS) {
            assert_eq!(self.act_as_store(name, id).await.is_some(), meets(name, Root), "{name} as a store");
        }
    }

    /// This check comes before the walks, because the audit gives a caller only a few lines in each period.
    async fn check_audit(&self, steps: &[Step]) {
        let put = steps.iter().find(|step| step.path.ends_with("/RawPut")).unwrap();
        let forger = self.by_way_of_follower("reader").with_header(CALLER, &naming(STORE));
        until("the follower knows the leader's address", async || {
            let reply = put.send(&forger).await;
            if reply.is_refusal() { Ok(()) } else { Err(reply.to_string()) }
        })
        .await;
        assert!(put.send(&forger).await.is_refusal());
        let line = self.guarded.audited(&["refused", "reader", "127.0.0.1:", "/RawPut", "write", "app/key"]).await;
        assert!(self.guarded.cluster.stores[LEADER].whole_log().contains(&line), "the receiver authorizes");

        let change = serde_json::to_string(&Change::AddRole { role: "audited".to_owned() }).unwrap();
        let reply = self.at(ADMIN, FOLLOWER).http("POST", "/raftyard/auth", &change).await;
        assert_eq!(reply.status, 200, "{reply}");
        self.guarded.audited(&["rights changed", ADMIN, "127.0.0.1:", "audited"]).await;

        self.at(ADMIN, FOLLOWER).http("DELETE", "/pd/api/v1/store/999", "").await;
        self.guarded.audited(&["audit: command", ADMIN, "127.0.0.1:", "DELETE", "/store/999"]).await;

        assert_eq!(self.log_in("idler", &format!("{PASSWORD}?")).await, None);
        self.guarded.audited(&["idler", "/Authenticate"]).await;
    }

    async fn log_in(&self, name: &str, password: &str) -> Option<String> {
        let login = json!({ "name": name, "password": password }).to_string();
        let peer = self.peer(NO_CERTIFICATE, &self.guarded.etcd[LEADER]);
        let answer = peer.http("POST", "/v3/auth/authenticate", &login).await.text();
        serde_json::from_str::<Value>(&answer).unwrap()["token"].as_str().map(str::to_owned)
    }

    async fn walk_main_port(&self, name: &str, steps: &[Step]) {
        if name == NO_CERTIFICATE {
            assert!(self.at(name, LEADER).is_shut_out().await);
            return;
        }
        walk("at the leader", self.at(name, LEADER), name, steps).await;
        // The header counts only from a store, and a server that forwards replaces it.
        let forged = |peer: Peer| peer.with_header(CALLER, &naming(STORE));
        let (for_store, others): (Vec<&Step>, Vec<&Step>) = steps.iter().partition(|step| step.is_for_a_store());
        walk("at a follower", forged(self.at(name, FOLLOWER)), name, others).await;
        let detour = forged(self.by_way_of_follower(name));
        if name != MARKED {
            return walk("by way of a follower", detour, name, for_store).await;
        }
        for step in for_store {
            let reply = step.send(&detour).await;
            assert!(reply.is_refusal() || reply.text().contains("hands no requests on"), "{}: {reply}", step.path);
        }
    }

    /// A follower refuses most calls itself. So this walk sends the calls as a follower without the policy would.
    async fn walk_as_a_forwarding_server(&self, steps: &[Step]) {
        let from = |name: &str| self.at(name, LEADER).with_header(FORWARDED, &self.cluster_id.to_string());
        let ways = [
            ("named by a store", from(STORE).with_header(CALLER, &naming("reader")), "reader"),
            ("named by a store", from(STORE).with_header(CALLER, &naming(MARKED)), MARKED),
            ("forwarded without a name", from(STORE), NO_CERTIFICATE),
            ("forwarded with a senseless name", from(STORE).with_header(CALLER, "?"), NO_CERTIFICATE),
            ("with the headers of a store", from("writer").with_header(CALLER, &naming(ADMIN)), "writer"),
        ];
        join_all(ways.map(|(way, peer, name)| walk(way, peer, name, steps))).await;
    }

    async fn walk_other_ports(&self, name: &str) {
        let peer = |address: &str| self.peer(name, address).with_header(CALLER, &naming(STORE));
        let status = peer(&self.guarded.cluster.stores[FOLLOWER].status_address).with_http1();
        walk("at the status port", status, name, &steps(Port::Status, |_| None)).await;
        walk("at the etcd port", peer(&self.guarded.etcd[FOLLOWER]), name, &etcd_steps("/v3")).await;
    }

    /// A new store that cannot write the policy to its disk keeps its early port (J6). Only refusals are demanded,
    /// because such a store serves almost no call.
    async fn walk_early_port(&self) {
        let store = Process::new("joining", "server", self.guarded.dir.path());
        let mut store = store.secured(&self.guarded.files(STORE)).setting("SERVER__CORES", "2");
        std::fs::create_dir_all(store.data_dir.join("POLICY.tmp")).unwrap();
        store.seeds = self.guarded.cluster.endpoints();
        store.start();
        // The new store then has the policy in memory.
        store.logged(&["data directory cannot be written"]).await;
        let is_unserved = |reply: &Reply| reply.text().contains("the store is starting");
        let is_sent_away = |reply: &Reply| reply.text().contains("has not joined its cluster yet");
        assert!(is_unserved(&self.peer(STORE, &store.address).http("GET", "/unlisted", "").await));
        assert!(is_sent_away(&self.peer(ADMIN, &store.address).http("GET", "/unlisted", "").await), "J18");
        assert!(self.peer(NO_CERTIFICATE, &store.address).is_shut_out().await);
        let steps = steps(Port::Main, |_| Some(Vec::new()));
        for name in ["stranger", "writer", MARKED, ADMIN] {
            let peer = self.peer(name, &store.address).with_header(CALLER, &naming(STORE));
            for step in steps.iter().filter(|step| !meets(name, step.rule)) {
                let reply = step.send(&peer).await;
                let is_closed =
                    reply.is_refusal() || is_sent_away(&reply) || step.is_for_a_store() && is_unserved(&reply);
                assert!(is_closed, "{name}, at the early port: {} {} gives {reply}", step.method, step.path);
            }
        }
        store.kill();
        store.assert_no_panic();
    }

    /// Logs in as three users, walks with their tokens, and returns the tokens.
    async fn walk_with_tokens(&self, main_steps: &[Step]) -> Vec<String> {
        let mut tokens = BTreeMap::new();
        for user in ["reader", "writer", ADMIN] {
            tokens.insert(user, self.log_in(user, PASSWORD).await.unwrap());
        }
        let [beta, alpha] = ["/v3beta", "/v3alpha"].map(etcd_steps);
        let showing = |certificate: &str, header: &'static str, user: &str| {
            let token = tokens.get(user).map_or("bad", String::as_str);
            self.peer(certificate, &self.guarded.etcd[FOLLOWER]).with_header(header, token)
        };
        let at_main = self.at("idler", LEADER).with_header("token", &tokens[ADMIN]);
        let ways = [
            ("by a token", showing(NO_CERTIFICATE, "token", "writer"), "writer", &beta[..]),
            ("by a token", showing(NO_CERTIFICATE, "authorization", ADMIN), ADMIN, &alpha[..]),
            ("by a token, with a store's certificate", showing(STORE, "token", "reader"), "reader", &alpha[..]),
            ("with root's token", showing(MARKED, "token", ADMIN), MARKED, &beta[..]),
            ("by a bad token, with root's certificate", showing(ADMIN, "token", "nobody"), "stranger", &beta[..]),
            ("with root's token at the main port", at_main, "idler", main_steps),
        ];
        join_all(ways.map(|(way, peer, name, steps)| walk(way, peer, name, steps))).await;
        tokens.into_values().collect()
    }
}

/// Kinds of frames between stores, and a purpose of a connection.
const PURPOSE: u8 = 1;
const MESSAGE: u8 = 2;
const PROBE: u8 = 3;
const HERE: u8 = 4;
const URGENT: u8 = 4;

fn frame(kind: u8, content: &[u8]) -> Vec<u8> {
    let checked = [&[kind][..], content].concat();
    [&(content.len() as u32).to_be_bytes()[..], &crc32fast::hash(&checked).to_be_bytes()[..], &checked[..]].concat()
}

/// Gives the kind of the answer; `None` if the connection has ended.
async fn exchange(connection: &mut TlsStream<TcpStream>, bytes: &[u8]) -> Option<u8> {
    connection.write_all(bytes).await.ok()?;
    connection.flush().await.ok()?;
    let mut rest = vec![0; connection.read_u32().await.ok()? as usize + 5];
    connection.read_exact(&mut rest).await.ok()?;
    Some(rest[4])
}

#[test]
fn each_kind_of_caller_gets_its_verdict_for_each_call_and_route() {
    run(async {
        let scene = Scene::start().await;
        let guarded = &scene.guarded;
        // An observer gets its first answer when the election has a leader.
        let candidate = json!({ "key": base64("app/election/1") }).to_string();
        until("the etcd port takes a put", async || {
            let reply = scene.peer(STORE, &guarded.etcd[FOLLOWER]).http("POST", "/v3/kv/put", &candidate).await;
            if reply.status == 200 { Ok(()) } else { Err(reply.to_string()) }
        })
        .await;
        Box::pin(scene.enable_under_connections_of_raft()).await;
        let steps = main_steps(scene.cluster_id);
        Box::pin(scene.check_audit(&steps)).await;
        let policy = guarded.admin(STORE).auth().await.unwrap().policy;

        join_all(CALLERS.iter().map(|(name, _)| scene.walk_main_port(name, &steps))).await;
        Box::pin(scene.walk_as_a_forwarding_server(&steps)).await;
        join_all(CALLERS.iter().map(|(name, _)| scene.walk_other_ports(name))).await;
        let tokens = Box::pin(scene.walk_with_tokens(&steps)).await;

        assert_eq!(guarded.admin(STORE).auth().await.unwrap().policy, policy);
        Box::pin(scene.walk_early_port()).await;
        assert!(!scene.at(ADMIN, FOLLOWER).http("POST", RESIGN, "").await.is_refusal());
        guarded.audited(&["refused again", "reader", "times"]).await;
        for secret in tokens.iter().map(String::as_str).chain([PASSWORD, "of-the-user"]) {
            guarded.cluster.stores.iter().for_each(|store| store.assert_never_told(secret));
        }
        guarded.cluster.assert_no_panic();
    });
}
