//! The etcd port with rights on: keys, leases (J15), streams (J7) and tokens (J16), by gRPC and through the gateway.

use std::process::Command;

use futures::StreamExt;
use futures::future::join;
use rights::Right;
use serde_json::{Value, json};

use super::{Guarded, STORE, etcd_prefix, hashed, transactional};
use crate::etcd::calls::{Answers, Endpoint, Wire, base64, merge, with_prefix};
use crate::etcd::{Fronts, is_missing, streams};
use crate::support::process::line_with;
use crate::support::program::Program;
use crate::support::wait::{TIMEOUT, until};
use crate::support::{ClusterShape, run};

const DENIED: &str = "etcdserver: permission denied";
const NO_NAME: &str = "etcdserver: user name is empty";
const BAD_TOKEN: &str = "etcdserver: invalid auth token";
const WRONG_LOGIN: &str = "etcdserver: authentication failed, invalid user ID or password";
pub(super) const PASSWORD: &str = "first-sesame";

pub async fn passes(client: &Endpoint, path: &str, request: Value) -> Value {
    let answer = client.call(path, request.clone()).await;
    assert!(answer["error"].is_null(), "{path} {request}: {answer}");
    answer
}

async fn fails(client: &Endpoint, path: &str, request: Value, error: &str) {
    let answer = client.call(path, request.clone()).await;
    assert_eq!(answer["error"], error, "{path} {request}: {answer}");
}

pub(super) async fn next(answers: &mut Answers) -> Value {
    tokio::time::timeout(TIMEOUT, answers.next()).await.unwrap().unwrap()
}

fn key(key: &str) -> Value {
    json!({ "key": base64(key) })
}

fn range(key: &str, end: &str) -> Value {
    json!({ "key": base64(key), "range_end": base64(end) })
}

fn with(mut request: Value, name: &str, value: impl Into<Value>) -> Value {
    request[name] = value.into();
    request
}

fn login(name: &str, password: &str) -> Value {
    json!({ "name": name, "password": password })
}

pub async fn token(gateway: &Endpoint, name: &str, password: &str) -> String {
    passes(gateway, "auth/authenticate", login(name, password)).await["token"].as_str().unwrap().to_owned()
}

async fn watch(client: &Endpoint, prefixes: &[&str]) -> Answers {
    let requests = Vec::from_iter(prefixes.iter().map(|prefix| json!({ "create_request": with_prefix(prefix) })));
    let mut answers = client.stream("watch", &requests).await;
    for _ in prefixes {
        let answer = next(&mut answers).await;
        assert!(answer["created"] == true && answer["canceled"].is_null(), "{answer}");
    }
    answers
}

#[test]
fn a_range_stream_ends_when_its_user_loses_the_right() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let gateway = fronts.at(0);
        let grpc = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        streams::put_large_values(&grpc, "a/").await;
        set_up(&gateway).await;
        let root = gateway.showing("authorization", &token(&gateway, "root", PASSWORD).await);
        let app = grpc.showing("token", &token(&gateway, "app", PASSWORD).await);
        assert_eq!(app.range_stream(range("a/", "z")).await["error"], DENIED);
        let stream = streams::begin(&app, with_prefix("a/")).await;
        passes(&root, "auth/role/revoke", with(with_prefix("a/"), "role", "app")).await;
        assert_eq!(merge(streams::finish(stream).await)["error"], DENIED);
    });
}

#[test]
fn a_password_opens_only_the_keys_and_leases_of_its_user() {
    run(async {
        let mut fronts = Fronts::start_placed(ClusterShape { stores: 1, ..Default::default() }, &[], |process, _| {
            process.setting("LOG__LEVEL", "debug")
        })
        .await;
        let gateway = fronts.at(0);
        let grpc = Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        let mut anonymous = watch(&grpc, &["x/"]).await;
        passes(&grpc, "lease/grant", json!({ "ID": 1, "TTL": 600 })).await;
        set_up(&gateway).await;

        let of_root = token(&gateway, "root", PASSWORD).await;
        let of_app = token(&gateway, "app", PASSWORD).await;
        let root = gateway.showing("authorization", &of_root);
        let app = grpc.showing("token", &of_app);
        let bearer = gateway.showing("authorization", &format!("Bearer {of_app}"));
        root.put("x/1", "hidden").await;
        assert_eq!(next(&mut anonymous).await["code"], 14);
        for anonymous_caller in [&gateway, &grpc] {
            fails(anonymous_caller, "kv/range", key("a/1"), NO_NAME).await;
            fails(anonymous_caller, "maintenance/snapshot", json!({}), NO_NAME).await;
            let refusal = anonymous_caller.call("watch", json!({ "create_request": key("a/1") })).await;
            assert_eq!(refusal["cancel_reason"], format!("rpc error: code = InvalidArgument desc = {NO_NAME}"));
        }
        passes(&gateway, "cluster/member/list", json!({})).await;
        assert_eq!(passes(&bearer, "auth/user/get", json!({ "name": "app" })).await["roles"], json!(["app"]));
        let role = passes(&bearer, "auth/role/get", json!({ "role": "app" })).await;
        assert_eq!(role["perm"][0], with(with_prefix("a/"), "permType", "READWRITE"));
        for path in ["auth/user/get", "auth/role/get", "auth/user/grant", "auth/disable"] {
            fails(&bearer, path, json!({ "name": "root", "user": "app", "role": "root" }), DENIED).await;
        }
        fails(&root, "auth/user/delete", json!({ "name": "root" }), "etcdserver: invalid auth management").await;

        leases_have_owners(&root, &app).await;
        each_part_is_authorized(&app).await;
        each_part_is_authorized(&bearer).await;
        let mut watch = a_revocation_ends_what_lasts(&root, &app).await;

        passes(&root, "auth/user/changepw", login("app", "second-sesame")).await;
        fails(&app, "kv/range", key("r/1"), BAD_TOKEN).await;
        assert_eq!(bearer.call("kv/range", key("r/1")).await["status"], "401");
        root.put("r/1", "hidden").await;
        assert_eq!(next(&mut watch).await["code"], 14);
        fails(&gateway, "auth/authenticate", login("app", PASSWORD), WRONG_LOGIN).await;
        fails(&gateway, "auth/authenticate", login(PASSWORD, "app"), WRONG_LOGIN).await;
        let renewed = token(&gateway, "app", "second-sesame").await;
        passes(&grpc.showing("token", &renewed), "kv/range", key("r/1")).await;

        fronts.cluster.stores[0].stop_in_order().await;
        let log = fronts.cluster.stores[0].whole_log();
        for parts in [["caller=root", "change the password"], ["caller=app", "lease 2"], ["audit", "a login as app"]] {
            line_with(&log, &parts).unwrap();
        }
        // A token begins with the bytes of its secret, in the form that the policy has.
        for secret in ["sesame", &of_root[..40], &of_app[..40], &renewed[..40]] {
            assert!(!log.contains(secret), "{secret}");
        }
    });
}

pub(super) async fn set_up(gateway: &Endpoint) {
    // A new cluster may not take changes yet (J5, J8).
    let insist = async |path: &str| {
        until("the policy changes", async || {
            let answer = gateway.call(path, json!({ "name": "app" })).await;
            if answer["error"].is_null() { Ok(()) } else { Err(answer.to_string()) }
        })
        .await;
    };
    insist("auth/role/add").await;
    for (prefix, right) in [("a/", "READWRITE"), ("r/", "READ"), ("w/", "WRITE")] {
        let grant = json!({ "name": "app", "perm": with(with_prefix(prefix), "permType", right) });
        passes(gateway, "auth/role/grant", grant).await;
    }
    assert_eq!(gateway.call("auth/user/add", json!({ "name": "app", "hashedPassword": "x" })).await["code"], 3);
    for (name, lack) in [("app", "does not exist"), ("root", "does not have root role")] {
        passes(gateway, "auth/user/add", login(name, PASSWORD)).await;
        fails(gateway, "auth/enable", json!({}), &format!("etcdserver: root user {lack}")).await;
        passes(gateway, "auth/user/grant", json!({ "user": name, "role": name })).await;
    }
    fails(gateway, "auth/authenticate", login("app", PASSWORD), "etcdserver: authentication is not enabled").await;
    insist("auth/enable").await;
}

/// Lease 1 has no owner, 2 and 3 are root's, and 4 is the user's. Lease 2 ends up empty.
async fn leases_have_owners(root: &Endpoint, app: &Endpoint) {
    let lease = |id: i64| json!({ "ID": id, "TTL": 600 });
    for (owner, id) in [(root, 2), (root, 3), (app, 4)] {
        passes(owner, "lease/grant", lease(id)).await;
    }
    assert_eq!(passes(app, "lease/leases", json!({})).await["leases"], json!([{ "ID": "4" }]));
    assert_eq!(passes(root, "lease/leases", json!({})).await["leases"].as_array().unwrap().len(), 4);
    passes(app, "lease/keepalive", lease(1)).await;
    fails(app, "lease/keepalive", lease(2), DENIED).await;
    // The lease's list still names this key.
    passes(root, "kv/put", with(key("a/3"), "lease", 2)).await;
    passes(root, "kv/put", key("a/3")).await;
    fails(app, "lease/revoke", lease(2), DENIED).await;

    passes(root, "kv/put", with(key("a/3"), "lease", 3)).await;
    passes(app, "lease/keepalive", lease(3)).await;
    passes(app, "lease/timetolive", with(lease(3), "keys", true)).await;
    passes(root, "kv/put", with(key("x/3"), "lease", 3)).await;
    fails(app, "lease/revoke", lease(3), DENIED).await;
    fails(app, "lease/timetolive", with(lease(3), "keys", true), DENIED).await;
    passes(app, "lease/timetolive", lease(3)).await;
    // No yes outlasts its policy.
    passes(root, "auth/role/add", json!({ "name": "any" })).await;
    fails(app, "lease/keepalive", lease(3), DENIED).await;

    passes(root, "kv/put", with(key("x/4"), "lease", 4)).await;
    passes(app, "kv/put", with(key("a/4"), "lease", 4)).await;
    passes(app, "lease/revoke", lease(4)).await;
    // The renewal of a missing lease leaves no yes for a later one.
    assert!(passes(app, "lease/keepalive", lease(5)).await["TTL"].is_null());
    passes(root, "lease/grant", lease(5)).await;
    fails(app, "lease/keepalive", lease(5), DENIED).await;
}

async fn each_part_is_authorized(app: &Endpoint) {
    let nested = |txn: Value| json!({ "failure": [{ "request_txn": { "success": [{ "request_txn": txn }] } }] });
    for (kind, request, is_allowed) in [
        ("range", with_prefix("r/"), true),
        ("range", key("w/1"), false),
        ("range", key("a0"), false),
        ("range", range("a/", "\0"), false),
        ("range", range("a/", "r0"), false),
        ("range", range("x/", "a/"), false),
        ("put", key("w/1"), true),
        ("put", with(with(key("w/1"), "ignore_value", true), "ignore_lease", true), true),
        ("put", with(key("r/1"), "ignore_value", true), false),
        ("put", with(key("a/1"), "prev_kv", true), true),
        ("put", with(key("w/1"), "prev_kv", true), false),
        ("put", with(key("a/1"), "lease", 2), false),
        ("delete_range", with(with_prefix("w/"), "prev_kv", true), false),
        ("delete_range", range("w/", "\0"), false),
        ("delete_range", key("r/1"), false),
        ("delete_range", with_prefix("w/"), true),
    ] {
        let field = format!("request_{kind}");
        let txn = nested(json!({ "success": [with(json!({}), &field, request.clone())] }));
        let mut calls = vec![(kind.replace('_', ""), request.clone()), ("txn".to_owned(), txn)];
        if kind == "range" {
            calls.push(("txn".to_owned(), nested(json!({ "compare": [request] }))));
            let answer = app.call("watch", json!({ "create_request": request })).await;
            let reason = format!("rpc error: code = PermissionDenied desc = {DENIED}");
            assert_eq!(answer["cancel_reason"], json!((!is_allowed).then_some(reason)), "{request}");
        }
        for (path, request) in calls {
            let answer = app.call(&format!("kv/{path}"), request.clone()).await;
            assert_eq!(answer["error"], json!((!is_allowed).then_some(DENIED)), "{path} {request}");
        }
    }
    for (path, request) in [
        ("lock/lock", json!({ "name": base64("r") })),
        ("lock/lock", json!({ "name": base64("a"), "lease": 2 })),
        ("lock/unlock", key("r/1")),
        ("election/campaign", json!({ "name": base64("w") })),
        ("election/leader", json!({ "name": base64("x") })),
        ("election/observe", json!({ "name": base64("x") })),
        ("election/proclaim", json!({ "leader": with(key("x/1"), "name", base64("a")) })),
        ("election/proclaim", json!({ "leader": with(key("a/1"), "lease", 2) })),
        ("election/resign", json!({ "leader": key("r/1") })),
        ("maintenance/alarm", json!({ "action": "DEACTIVATE" })),
        ("kv/compaction", json!({ "revision": 1 })),
    ] {
        fails(app, path, request, DENIED).await;
    }
    passes(app, "maintenance/alarm", json!({})).await;
}

/// Gives a stream that still watches `r/`.
async fn a_revocation_ends_what_lasts(root: &Endpoint, app: &Endpoint) -> Answers {
    let name = || json!({ "name": base64("a/lock") });
    let has_callers = async |count: usize| {
        until("the lock has its callers", async || {
            let callers = root.pairs("a/lock/").await;
            if callers.len() == count { Ok(()) } else { Err(format!("{callers:?}")) }
        })
        .await;
    };
    passes(root, "lock/lock", with(name(), "lease", 5)).await;
    let mut leaders = app.stream("election/observe", &[name()]).await;
    assert!(next(&mut leaders).await["kv"].is_object());
    let mut events = watch(app, &["a/watched/", "r/"]).await;
    let revocation = async {
        has_callers(2).await;
        passes(root, "auth/role/revoke", with(with_prefix("a/"), "role", "app")).await;
    };
    join(fails(app, "lock/lock", name(), DENIED), revocation).await;
    root.put("a/watched/1", "hidden").await;
    root.put("r/1", "shown").await;
    assert!(next(&mut events).await["cancel_reason"].as_str().unwrap().ends_with(DENIED));
    assert_eq!(next(&mut events).await["events"][0]["kv"]["value"], base64("shown"));
    assert_eq!(next(&mut leaders).await["error"], DENIED);
    has_callers(1).await;
    events
}

#[test]
fn tls_without_a_certificate_admits_only_a_password() {
    if is_missing("curl") {
        return;
    }
    run(async {
        let servers =
            Guarded::start_placed(transactional(1), |process, _| process.setting("ETCD__CLIENT_CERT_AUTH", "false"))
                .await;
        let curl = |path: &str, token: &str, request: Value| -> Value {
            let mut command = Command::new("curl");
            command.args(["--silent", "--show-error", "--noproxy", "*", "--cacert"]).arg(servers.files(STORE).ca);
            command.arg("-H").arg(format!("Authorization:{token}")).arg("-d").arg(request.to_string());
            command.arg(format!("https://{}/v3/{path}", servers.etcd[0]));
            let (_, said) = Program::run(command, "").end();
            serde_json::from_str(&said).unwrap_or_else(|_| panic!("{said}"))
        };
        let client = |name: &str| Endpoint::secured(&servers.etcd[0], &servers.security(name));
        client(STORE).insist("a/1", "apple").await;
        for path in ["kv/range", "auth/user/add"] {
            assert_eq!(curl(path, "any", key("a/1"))["error"], NO_NAME, "while rights are off");
        }
        servers.grant("app", Right::ReadWrite, etcd_prefix("a/")).await;
        servers.add_user("app", &["app"], Some(hashed(PASSWORD))).await;
        servers.enable().await;

        assert_eq!(curl("kv/range", "", key("a/1"))["error"], NO_NAME);
        let answer = curl("auth/authenticate", "", login("app", PASSWORD));
        let token = answer["token"].as_str().unwrap();
        assert_eq!(curl("kv/range", token, key("a/1"))["kvs"][0]["value"], base64("apple"));

        // A token comes before the certificate, and a read-only mark limits both (J1).
        passes(&client("app"), "kv/put", key("a/1")).await;
        fails(&client("other"), "kv/range", key("a/1"), DENIED).await;
        fails(&client(STORE).showing("token", token), "kv/range", key("x/1"), DENIED).await;
        fails(&client(STORE).showing("token", "any"), "kv/range", key("a/1"), BAD_TOKEN).await;
        let reader = client("raftyard-read-only:reports").showing("token", token);
        passes(&reader, "kv/range", key("a/1")).await;
        fails(&reader, "kv/put", key("a/1"), DENIED).await;
    });
}

#[test]
fn a_change_is_authorized_by_the_policy_that_it_changes() {
    run(async {
        let fronts =
            Fronts::start_placed(ClusterShape { stores: 1, ..Default::default() }, &[], |process, _| process).await;
        let gateway = fronts.at(0);
        set_up(&gateway).await;
        let root = gateway.showing("authorization", &token(&gateway, "root", PASSWORD).await);
        // Both are admitted, and wait for their hashes. The first one ends the token of the second.
        let change = |password| root.call("auth/user/changepw", login("root", password));
        let answers: [Value; 2] = join(change("one"), change("two")).await.into();
        assert_eq!(Vec::from_iter(answers.iter().filter_map(|answer| answer["error"].as_str())), [BAD_TOKEN]);

        let admin = client::admin::AdminClient::new(fronts.cluster.endpoints(), TIMEOUT);
        let former = admin.auth().await.unwrap().policy.revision - 1;
        let late = admin.change_auth_at(Some(former), &rights::Change::Disable).await;
        assert!(matches!(late, Err(client::admin::AskError::Refused { status: 412, .. })), "{late:?}");
    });
}
