//! The data and backups of level 1: users, the etcd port's history, JSON tables, and spaces of leases.

use std::fs;

use raftyard::watch::{Cursor, Start};
use raftyard::{Database, Table, Ttl, TxnError};
use rights::DENIED;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::ctl::{ends_with, shell_at};
use super::database::connect;
use super::etcd_port::{next, passes, token};
use super::{ADMIN, Guarded, transactional};
use crate::etcd::calls::{Endpoint, base64, number, with_prefix};
use crate::released::archive::unpack_whole;
use crate::support::run;

const ORDERS: Table<(String, u64), Value> = Table::json("orders");
const SOLD: Table<String, u64> = Table::json("sold");
const JOBS: Table<u64, String> = Table::json("jobs");

fn text(files: &TempDir, name: &str) -> String {
    fs::read_to_string(files.path().join(name)).unwrap().trim().to_owned()
}

fn json_lines(files: &TempDir, name: &str) -> Vec<Value> {
    text(files, name).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// `etcdctl` has written numbers where the gateway has texts.
fn comparable(pair: &Value) -> Value {
    let of = |name| pair[name].as_i64().unwrap_or_else(|| number(&pair[name]));
    json!([pair["key"], pair["value"], of("create_revision"), of("mod_revision"), of("version"), of("lease")])
}

async fn value(db: &Database, key: &'static str) -> Option<String> {
    db.get(key).await.unwrap().map(|value| String::from_utf8_lossy(&value).into_owned())
}

#[test]
fn users_history_tables_and_leases_go_on() {
    run(async {
        let files = unpack_whole("level-1/rights");
        // GC would end the cursor, which is as old as the release.
        let guarded = Guarded::start_placed(transactional(3).setting("GC__WALKS", "off"), |process, at| {
            let moved = std::process::Command::new("mv")
                .arg(files.path().join(format!("rights/{}", at + 1)))
                .arg(&process.data_dir)
                .status();
            assert!(moved.unwrap().success());
            process
        })
        .await;
        let parse = |text: String| serde_json::from_str::<Value>(&text).unwrap();
        let shown = parse(guarded.ctl(ADMIN, &["auth", "show", "--json"]).unwrap());
        let mut written = parse(text(&files, "users.json"));
        // The release has only this hash, and does not name it.
        for user in written["users"].as_array_mut().unwrap() {
            user["password_hash"] = (user["has_password"] == true).then_some("pbkdf2").into();
        }
        for field in ["enabled", "revision", "roles", "spaces", "users"] {
            assert_eq!(shown[field], written[field], "{field}");
        }
        assert!(guarded.ctl("gone", &["kv", "get", "motd"]).unwrap_err().contains(DENIED));
        let blog = check_blog(&guarded).await;
        assert_eq!(value(&blog, "blog/last").await.as_deref(), Some("word"));
        check_etcd_port(&guarded, &files).await;

        let shop = connect(&guarded, "shop", Some("shop")).await.unwrap();
        let cursor = Cursor::from_bytes(&fs::read(files.path().join("cursor")).unwrap()).unwrap();
        let mut watch = shop.watch(ORDERS, Start::Resume(cursor), Default::default()).await.unwrap();
        let mut orders = Vec::new();
        while orders.len() < 10 {
            orders.extend(watch.next().await.unwrap().unwrap().changes.into_iter().map(|change| change.key.1));
        }
        assert_eq!(orders, Vec::from_iter(190..200));
        check_shop(&guarded).await.unwrap();
        guarded.cluster.assert_no_panic();
    });
}

#[test]
fn backups_are_restored_with_the_script_of_their_users() {
    let files = unpack_whole("level-1/backups");
    let restore = async |folder: &str, flags: &[&str]| {
        // A restore refuses the keys of an etcd port that is on.
        let guarded = Guarded::start_placed(transactional(1), |mut process, _| {
            process.unset("ETCD__ADDR");
            process
        })
        .await;
        ends_with(0, shell_at(&guarded, &text(&files, "users.sh")), "");
        guarded.ctl(ADMIN, &[&["restore", files.path().join(folder).to_str().unwrap()], flags].concat()).unwrap();
        guarded
    };
    run(async {
        for folder in ["backup", "log-backup"] {
            let mut guarded = restore(folder, &[]).await;
            assert_eq!(value(&check_blog(&guarded).await, "blog/last").await, None);
            check_shop(&guarded).await.unwrap();
            guarded.cluster.stores[0].kill();
            guarded.cluster.stores[0].set("ETCD__ADDR", &guarded.etcd[0]);
            guarded.cluster.restart(0).await;
            let pairs = Endpoint::secured(&guarded.etcd[0], &guarded.security("app")).pairs("/app/").await;
            let found = Vec::from_iter(pairs.iter().flat_map(|pair| [pair["key"].clone(), pair["value"].clone()]));
            assert_eq!(found, Vec::from_iter(text(&files, "etcd-app.txt").lines().map(base64)), "{folder}");
        }
        let earlier = restore("log-backup", &["--at", &text(&files, "middle")]).await;
        let blog = connect(&earlier, "blog", None).await.unwrap();
        assert_eq!(value(&blog, "blog/3").await.as_deref(), Some("post 3"));
        assert_eq!(value(&blog, "blog/old/1").await.as_deref(), Some("old"));
    });
}

async fn check_blog(guarded: &Guarded) -> Database {
    let blog = connect(guarded, "blog", None).await.unwrap();
    for (key, wanted) in
        [("motd", "hello"), ("blog/1", "post 1"), ("blog/2", "post 2"), ("blog/3", "edited"), ("blog/draft", "soon")]
    {
        assert_eq!(value(&blog, key).await.as_deref(), Some(wanted), "{key}");
    }
    assert_eq!(value(&blog, "blog/old/1").await, None);
    assert!(matches!(blog.ttl("blog/draft").await, Ok(Ttl::Left(_))));
    assert!(blog.get("shop/lease").await.unwrap_err().to_string().contains(DENIED));
    blog
}

/// Ends the lease of the shop.
async fn check_shop(guarded: &Guarded) -> Result<(), TxnError> {
    let shop = connect(guarded, "shop", Some("shop")).await?;
    for order in 0..200 {
        assert_eq!(ORDERS.get(&shop, ("ann", order)).await?.unwrap()["item"], format!("thé {order}"));
    }
    assert_eq!((SOLD.get(&shop, "tea").await?, SOLD.get(&shop, "visits").await?), (Some(19_900), Some(2)));
    for (job, is_there) in [(1, false), (2, true), (3, true)] {
        assert_eq!(JOBS.get(&shop, job).await?, is_there.then(|| format!("job {job}")));
    }
    assert_eq!(shop.election("chief")?.leader().await?.unwrap().value, "first");
    assert!(matches!(shop.ttl("shop/session").await?, Ttl::Left(_)));
    assert!(value(&shop, "shop/service").await.is_some());
    let [_, postcard_rows] = txn::table::ranges("orders");
    let rows = shop.transact(async |txn| txn.scan(postcard_rows.clone(), 2).await).await?;
    assert_eq!(Vec::from_iter(rows.into_iter().map(|(_, value)| value)), ["\x06packed"]);

    let lease: u64 = value(&shop, "shop/lease").await.unwrap().parse().unwrap();
    shop.leases().get(txn::LeaseId(lease))?.revoke().await?;
    assert_eq!((value(&shop, "shop/service").await, SOLD.get(&shop, "visits").await?), (None, None));
    assert!(JOBS.get(&shop, 1).await?.is_some() && value(&shop, "shop/freed").await.is_some());
    Ok(())
}

async fn check_etcd_port(guarded: &Guarded, files: &TempDir) {
    let stranger = Endpoint::secured(&guarded.etcd[0], &guarded.security("stranger"));
    let root = stranger.showing("token", &token(&stranger, "root", "test-root").await);
    let app = stranger.showing("token", &text(files, "test-token"));
    assert_eq!(token(&stranger, "app", "test-app").await, text(files, "test-token"));
    root.insist("new", "value").await;

    let revisions = Vec::from_iter(text(files, "revisions").lines().map(|line| line.parse::<i64>().unwrap()));
    let at = |revision: i64| json!({ "key": base64("/"), "range_end": base64("0"), "revision": revision });
    assert!(root.call("kv/range", at(revisions[0])).await["error"].as_str().unwrap().contains("compacted"));
    for (revision, written) in revisions[1..].iter().chain(&[0]).zip(json_lines(files, "etcd-past.json")) {
        let all = |pairs: &Value| Vec::from_iter(pairs.as_array().unwrap().iter().map(comparable));
        assert_eq!(all(&passes(&root, "kv/range", at(*revision)).await["kvs"]), all(&written), "{revision}");
    }

    let mut create = with_prefix("/app/");
    (create["start_revision"], create["prev_kv"]) = ((revisions[1] + 1).into(), true.into());
    let mut answers = app.stream("watch", &[json!({ "create_request": create })]).await;
    let both = |event: &Value| [&event["kv"], &event["prev_kv"]].map(comparable);
    let written = Vec::from_iter(json_lines(files, "etcd-events.json").iter().map(both));
    let mut events = Vec::new();
    while events.len() < written.len() {
        events.extend(next(&mut answers).await["events"].as_array().into_iter().flatten().map(both));
    }
    assert_eq!(events, written);

    // An empty lease is closed to all users but its owner (J15).
    let empty = json!({ "ID": i64::from_str_radix(&text(files, "empty-lease"), 16).unwrap() });
    let other = stranger.showing("token", &token(&stranger, "drop", "test-drop").await);
    assert_eq!(other.call("lease/revoke", empty.clone()).await["error"], "etcdserver: permission denied");
    passes(&app, "lease/revoke", empty).await;
    passes(&app, "lease/revoke", json!({ "ID": app.pairs("/service/").await[0]["lease"] })).await;
    assert_eq!(app.pairs("/service/").await, [] as [Value; 0]);
}
