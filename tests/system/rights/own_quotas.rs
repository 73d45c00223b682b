//! A quota charges only what its application can remove, and the advice of its error works (J21, T20).

use std::time::Duration;

use bytes::Bytes;
use rights::QUOTA_EXCEEDED;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::database::connect;
use super::etcd_port::passes;
use super::shares::{etcd, two_applications};
use super::{ADMIN, Guarded, raw, transactional};
use crate::etcd::calls::{Endpoint, base64, revision, with_prefix};
use crate::support::noise::noise;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

/// An application writes a value of this size after each pause. So the versions that GC must keep take a fifth of
/// `QUOTA`, and the updates write twice as much as the quota.
const VALUE_BYTES: usize = 20_000;
const PAUSE: Duration = Duration::from_millis(100);
const UPDATES: u64 = 210;
const QUOTA: &str = "2MiB";

/// GC follows within seconds. So do flushes, after which an overwritten value takes space until a compaction.
fn hurried(shape: ClusterShape) -> ClusterShape {
    shape.setting("GC__LIFE_TIME", "1s").setting("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", "1s")
}

async fn with_quota(flags: &[&str]) -> Guarded {
    let guarded = two_applications(hurried(transactional(1))).await;
    guarded.ctl(ADMIN, &[&["quota", "set", QUOTA], flags].concat()).unwrap();
    guarded
}

/// Returns the revision, or the error.
async fn put(client: &Endpoint, key: &str, seed: u64) -> Result<i64, String> {
    let answer = client.call("kv/put", json!({ "key": base64(key), "value": base64(noise(seed, VALUE_BYTES)) })).await;
    answer["error"].as_str().map_or_else(|| Ok(revision(&answer)), |error| Err(error.to_owned()))
}

/// Puts new keys until a quota refuses one, and returns that error.
async fn fill(client: &Endpoint) -> String {
    for number in 0..2000 {
        if let Err(error) = put(client, &format!("shop/{number}"), !number).await {
            assert!(error.contains(QUOTA_EXCEEDED), "{error}");
            return error;
        }
        sleep(PAUSE / 10).await;
    }
    panic!("the quota refuses nothing")
}

#[test]
fn the_history_fills_no_quota_and_a_delete_needs_no_compact() {
    run(async {
        let guarded = with_quota(&["--etcd", "--prefix", ""]).await;
        let (shop, root) = (etcd(&guarded, "shop"), etcd(&guarded, ADMIN));
        let first = put(&shop, "shop/state", 0).await.unwrap();
        for number in 1..UPDATES {
            put(&shop, "shop/state", number).await.unwrap();
            sleep(PAUSE).await;
        }
        // Kubernetes begins each compaction with this Txn.
        let claim = json!({ "request_put": { "key": base64("compact_rev_key"), "value": base64("1") } });
        passes(&root, "kv/txn", json!({ "success": [claim] })).await;

        assert!(fill(&shop).await.contains("delete keys there"));
        passes(&shop, "kv/deleterange", with_prefix("shop/")).await;
        until("the port opens", async || put(&shop, "shop/state", 0).await).await;
        let old = passes(&shop, "kv/range", json!({ "key": base64("shop/state"), "revision": first })).await;
        assert_eq!(old["count"], "1", "a quota must not end the history");
    });
}

#[test]
fn a_compact_at_the_revision_of_the_delete_leaves_no_prefix_full() {
    run(async {
        let guarded = with_quota(&["--etcd", "--prefix", "shop/"]).await;
        let shop = etcd(&guarded, "shop");
        fill(&shop).await;
        let deleted = passes(&shop, "kv/deleterange", with_prefix("shop/")).await;
        passes(&etcd(&guarded, ADMIN), "kv/compaction", json!({ "revision": revision(&deleted) })).await;
        until("the prefix opens", async || put(&shop, "shop/state", 0).await).await;
    });
}

#[test]
fn collected_versions_fill_no_quota_at_either_port() {
    run(async {
        let guarded = with_quota(&["--etcd", "--prefix", "shop/"]).await;
        guarded.ctl(ADMIN, &["quota", "set", "--prefix", "shop/", QUOTA]).unwrap();
        let (shop, root) = (etcd(&guarded, "shop"), etcd(&guarded, ADMIN));
        let db = connect(&guarded, "shop", None).await.unwrap();
        for number in 0..UPDATES {
            let key = format!("shop/{}", number % 10);
            let revision = put(&shop, &key, number).await.unwrap();
            db.put(key, noise(number, VALUE_BYTES)).await.unwrap();
            if number % 10 == 0 {
                passes(&root, "kv/compaction", json!({ "revision": revision })).await;
            }
            sleep(PAUSE).await;
        }
    });
}

#[test]
fn overwritten_raw_values_fill_no_quota() {
    run(async {
        let cluster = Cluster::start(hurried(raw(1)).hosted()).await;
        until("the quota is set", async || cluster.ctl(&["quota", "set", "--prefix", "shop/", QUOTA])).await;
        let client = cluster.raw_client().await;
        // The keys take over half of the quota, and each flush adds a copy of them.
        for number in 0..600 {
            client.put(format!("shop/{}", number % 60), Bytes::from(noise(number, VALUE_BYTES))).await.unwrap();
            sleep(PAUSE / 5).await;
        }
    });
}

#[test]
fn a_prefix_beside_quiet_keys_opens_and_loses_its_garbage_after_a_delete() {
    run(async {
        let guarded = two_applications(hurried(transactional(1))).await;
        let root = connect(&guarded, ADMIN, None).await.unwrap();
        for batch in 0..50 {
            let quiet = root.begin(Default::default()).await.unwrap();
            (0..1000).for_each(|number| quiet.put(format!("blog/{batch}/{number}"), "quiet"));
            quiet.commit().await.unwrap();
        }
        guarded.ctl(ADMIN, &["quota", "set", "--prefix", "shop/", "128KiB"]).unwrap();
        let shop = connect(&guarded, "shop", None).await.unwrap();
        let mut batch = 0;
        until("the prefix closes", async || {
            batch += 1;
            let orders = shop.begin(Default::default()).await.unwrap();
            // Beside long values, GC would not rest.
            (0..50).for_each(|number| orders.put(format!("shop/{batch}/{number}"), noise(batch * 50 + number, 200)));
            orders
                .commit()
                .await
                .err()
                .filter(|error| error.to_string().contains(QUOTA_EXCEEDED))
                .ok_or("it is open".to_owned())
        })
        .await;
        shop.delete_range(raftyard::KeyRange::prefix("shop/")).await.unwrap();
        until("the prefix opens", async || shop.put("shop/new", "v").await.map_err(|error| error.to_string())).await;
        until("the old versions are gone", async || {
            let said = guarded.ctl(ADMIN, &["--json", "du", "--exact", "shop/"])?;
            let usage: Value = serde_json::from_str(&said).map_err(|_| said.clone())?;
            if usage["prefixes"] == json!([]) && usage["other"]["old_bytes"] == 0 { Ok(()) } else { Err(said) }
        })
        .await;
    });
}

#[test]
fn the_commands_of_the_error_and_of_health_raise_the_quota_that_is_full() {
    run(async {
        let guarded = two_applications(transactional(1)).await;
        let shop = etcd(&guarded, "shop");
        let set_small = || guarded.ctl(ADMIN, &["quota", "set", "--etcd", "--prefix", "shop/", "256KiB"]).unwrap();
        let follow = async |advice: &str| {
            let command = advice.split('`').find_map(|part| part.strip_prefix("raftyard ctl quota set")).unwrap();
            let command = format!("quota set{}", command.replace("SIZE", "1GiB"));
            guarded.ctl(ADMIN, &Vec::from_iter(command.split(' '))).unwrap();
            put(&shop, "shop/new", 0).await.unwrap();
        };
        set_small();
        follow(&fill(&shop).await).await;
        set_small();
        follow(&guarded.says(&["health"], "takes no puts").await).await;
        until("no quota is near", async || guarded.ctl(ADMIN, &["health"])).await;
    });
}

#[test]
fn a_quota_on_a_prefix_without_keys_gets_a_note() {
    run(async {
        let guarded = two_applications(transactional(1)).await;
        put(&etcd(&guarded, "shop"), "shop/a", 0).await.unwrap();
        guarded.ctl(ADMIN, &["kv", "put", "blog/a", "v"]).unwrap();
        let notes = |flags: &[&str]| {
            let said = guarded.ctl(ADMIN, &[&["quota", "set", QUOTA], flags].concat()).unwrap();
            ["has no key yet", "add --etcd"].map(|note| said.contains(note))
        };
        assert_eq!(notes(&["--prefix", "shop/"]), [true, true]);
        assert_eq!(notes(&["--prefix", "blog/*"]), [true, false]);
        assert_eq!(notes(&["--etcd", "--prefix", "blog/"]), [true, false]);
        assert_eq!(notes(&["--etcd", "--prefix", "shop/"]), [false, false]);
        assert_eq!(notes(&["--prefix", "blog/"]), [false, false]);
    });
}
