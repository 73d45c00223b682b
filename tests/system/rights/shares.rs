//! A user who leaks connections, watches or leases shuts nobody out (J19), and a busy one is served whole (J20).

use client::http::{Method, request};
use futures::future::join_all;
use net::Security;
use proto::pdpb::GetMembersRequest;
use proto::pdpb::pd_client::PdClient;
use raftyard::KeyRange;
use rights::Right::ReadWrite;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::database::connect;
use super::etcd_port::{PASSWORD, next, passes, token};
use super::{ADMIN, Guarded, etcd_prefix, prefix, transactional};
use crate::etcd::Fronts;
use crate::etcd::calls::{Endpoint, Wire, base64};
use crate::support::process::Limits;
use crate::support::wait::{TIMEOUT, until};
use crate::support::{ClusterShape, run};

/// So few files give each port 128 connections.
const FEW_FILES: Limits = Limits { file_bytes: None, open_files: Some(512) };

pub(super) async fn two_applications(shape: ClusterShape) -> Guarded {
    let guarded = Guarded::start(shape).await;
    for name in ["shop", "blog"] {
        let own = format!("{name}/");
        guarded.user_with(name, &[(ReadWrite, prefix(&own)), (ReadWrite, etcd_prefix(&own))]).await;
    }
    guarded.enable().await;
    guarded
}

pub(super) fn etcd(guarded: &Guarded, name: &str) -> Endpoint {
    Endpoint::secured(&guarded.etcd[0], &guarded.security(name))
}

#[test]
fn leaked_connections_shut_nobody_out() {
    run(async {
        let mut guarded = two_applications(transactional(1)).await;
        guarded.cluster.stores[0].stop_in_order().await;
        guarded.cluster.stores[0].start_with(FEW_FILES);
        guarded.cluster.ready().await;
        let mut leaked = Vec::new();
        for _ in 0..150 {
            let mut client = PdClient::new(guarded.channel("shop", guarded.address(0)));
            leaked.extend(client.get_members(GetMembersRequest::default()).await.ok().map(|_| client));
        }
        assert!((50..=64).contains(&leaked.len()), "{}", leaked.len());
        guarded.ctl("blog", &["kv", "put", "blog/a", "v"]).unwrap();
        guarded.says(&["health"], &format!(r#"The user "shop" holds {} connections"#, leaked.len())).await;
        guarded.audited(&["shop", "its share of the connections"]).await;
        guarded.ctl(ADMIN, &["user", "delete", "shop", "--yes"]).unwrap();
        until("its connections are closed", async || {
            let (_, page) = guarded.cluster.stores[0].get("/metrics").await?;
            let line = page.lines().find(|line| line.starts_with("raftyard_grpc_connections")).unwrap();
            if line.rsplit(' ').next().unwrap().parse::<u32>().unwrap() < 30 { Ok(()) } else { Err(line.to_owned()) }
        })
        .await;
    });
}

#[test]
fn connections_without_a_login_keep_no_login_out() {
    run(async {
        let mut fronts = Fronts::single(ClusterShape::default()).await;
        super::etcd_port::set_up(&fronts.at(0)).await;
        fronts.cluster.stores[0].stop_in_order().await;
        fronts.cluster.stores[0].start_with(FEW_FILES);
        crate::etcd::await_health(&fronts.addresses[0]).await;
        let new = || Endpoint::new(&fronts.addresses[0], Wire::Grpc);
        let of_app = token(&fronts.at(0), "app", PASSWORD).await;
        let (mut leaked, mut watches) = (Vec::new(), Vec::new());
        let first = new();
        token(&first, "root", PASSWORD).await;
        for at in 0..200 {
            if at < 50 {
                watches.push(new().showing("token", &of_app).stream("watch", &[watch_of("a/1")]).await);
                next(watches.last_mut().unwrap()).await;
            } else {
                // It begins like a client of HTTP/2, and never logs in.
                let mut idle = TcpStream::connect(&fronts.addresses[0]).await.unwrap();
                let _some_are_refused = idle.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
                let _some_are_refused = idle.read(&mut [0; 64]).await;
                leaked.push(idle);
            }
        }
        let login = async |name| {
            let body = json!({ "name": name, "password": PASSWORD });
            let answer = request(
                &fronts.addresses[0],
                Method::Post,
                "/v3/auth/authenticate",
                Some(body.to_string().into()),
                TIMEOUT,
                &Security::plain(),
            )
            .await;
            let answer = answer.map_err(|error| error.to_string())?;
            serde_json::from_slice::<Value>(&answer.body).map_err(|_| format!("status {}", answer.status))
        };
        let denial = until("app is told", async || login("app").await).await;
        assert!(
            denial["error"].as_str().unwrap().contains(r#""app" has its share of the etcd connections"#),
            "{denial}"
        );
        let of_root = until("root logs in", async || login("root").await).await;
        let root = first.showing("token", of_root["token"].as_str().unwrap());
        root.put("a/1", "v").await;
        for watch in &mut watches {
            assert!(next(watch).await["events"].is_array(), "a connection with a token has lost its place");
        }
    });
}

fn watch_of(key: &str) -> Value {
    json!({ "create_request": { "key": base64(key) } })
}

#[test]
fn leaked_watches_and_leases_leave_room_and_name_their_user() {
    run(async {
        let shape = transactional(1).setting("ETCD__MAX_WATCHERS", 16).setting("ETCD__MAX_LEASES", 16);
        let guarded = two_applications(shape.setting("TXN__MAX_WATCHES", 16)).await;
        let mut held = Vec::new();
        for (name, share) in [("shop", 8), ("blog", 4)] {
            let (client, key) = (etcd(&guarded, name), format!("{name}/a"));
            let denial = format!("the user {name:?} has its share");
            let mut watches = client.stream("watch", &vec![watch_of(&key); share + 1]).await;
            let mut streams = Vec::new();
            for at in 0..=share {
                let watch = next(&mut watches).await;
                let lease = client.call("lease/grant", json!({ "TTL": 600 })).await;
                let reasons =
                    [&watch["cancel_reason"], &lease["error"]].map(|reason| reason.as_str().unwrap_or_default());
                assert_eq!(reasons.map(|reason| reason.contains(&denial)), [at == share; 2], "{watch} {lease}");
                let mut feed = proto::feed::feed_client::FeedClient::new(guarded.channel(name, guarded.address(0)));
                let range = KeyRange::prefix(key.clone());
                let request =
                    proto::feed::WatchRequest { start_key: range.start, end_key: range.end, ..Default::default() };
                match feed.watch(request).await {
                    Ok(stream) if at < share => streams.push(stream),
                    other => assert!(at == share && other.err().unwrap().message().contains(&denial)),
                }
            }
            held.push((watches, streams));
        }
        // Health and top name the largest holder, not its victim.
        let health = guarded.says(&["health"], r#""shop" holds 8 etcd leases"#).await;
        assert!(
            health.contains("8 etcd watches") && health.contains("8 watches") && !health.contains("blog"),
            "{health}"
        );
        let top = guarded.ctl(ADMIN, &["top", "--by", "client"]).unwrap();
        assert!(top.lines().any(|line| line.split_whitespace().eq(["8", "8", "etcd", "watches", "shop"])), "{top}");
        passes(&etcd(&guarded, ADMIN), "lease/grant", json!({ "TTL": 600 })).await;

        guarded.ctl(ADMIN, &["user", "delete", "shop", "--yes"]).unwrap();
        assert!(guarded.ctl(ADMIN, &["etcd", "revoke", "shop", "--yes"]).unwrap().contains("revoked: 8"));
        guarded.says(&["health"], "is healthy").await;
        let left = passes(&etcd(&guarded, ADMIN), "lease/leases", json!({})).await;
        assert_eq!(left["leases"].as_array().unwrap().len(), 5);
    });
}

/// With a window of one, nearly each request waits, also while its user holds locks.
#[test]
fn a_narrow_window_delays_requests_and_loses_none() {
    run(async {
        let guarded = two_applications(transactional(1).setting("SERVER__USER_REQUESTS", 1)).await;
        let work = async |name: &str| {
            let (db, client) = (connect(&guarded, name, None).await.unwrap(), etcd(&guarded, name));
            let keys = Vec::from_iter((0..100).map(|at| format!("{name}/{at}")));
            join_all(keys.iter().map(|key| client.put(key, "v"))).await;
            let sum = format!("{name}/sum");
            let step = async |key: &String| {
                db.transact(async |txn| {
                    let before = txn.get(sum.clone()).await?.unwrap_or_default();
                    txn.put(sum.clone(), [&before[..], b"+"].concat());
                    txn.put(key.clone(), "v");
                    Ok::<_, raftyard::TxnError>(())
                })
                .await
            };
            join_all(keys[..20].iter().map(step)).await.into_iter().for_each(Result::unwrap);
            assert_eq!(db.get(sum).await.unwrap().unwrap().len(), 20);
            assert_eq!(client.pairs(&format!("{name}/")).await.len(), 100);
        };
        tokio::join!(work("shop"), work("blog"));
    });
}
