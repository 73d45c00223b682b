//! The history lasts until a Compact (E15), and watchers share their catch-up (E6).

use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use serde_json::json;
use tokio::time::timeout;

use super::bounds::with;
use super::calls::{Endpoint, Wire, base64, number, revision, with_prefix};
use super::contention::served;
use super::memory::{key, revisions, watch};
use super::{Fronts, await_health};
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

async fn reaches(fronts: &Fronts, metric: &str, least: f64) {
    until(metric, async || {
        let found = fronts.cluster.metric(0, metric).await;
        if found >= least { Ok(()) } else { Err(format!("it is {found}")) }
    })
    .await;
}

#[test]
fn old_revisions_outlast_a_restart_until_a_compact_or_the_bound() {
    run(async {
        let shape = ClusterShape::default().setting("GC__LIFE_TIME", "2s").setting("ETCD__HISTORY_BYTES", "100KiB");
        let mut fronts = Fronts::single(shape).await;
        assert!(fronts.cluster.ctl(&["upgrade", "status"]).unwrap().contains("The upgrade is finished."));
        let port = fronts.at(0);
        let value = "v".repeat(10_000);
        let first = port.put("key", &value).await;
        let second = port.put("key", &value).await;
        let deleted = revision(&served(&port, "kv/deleterange", key("key")).await);
        reaches(&fronts, "raftyard_txn_history_bytes", 20_000.0).await;
        fronts.cluster.stores[0].kill();
        fronts.cluster.stores[0].start();
        await_health(&fronts.addresses[0]).await;
        let from = async |start| watch(&port, &[with(key("key"), "start_revision", start)]).await.next().await.unwrap();
        assert_eq!(revisions(&from(first + 1).await), [second]);
        assert_eq!(served(&port, "kv/range", with(key("key"), "revision", first)).await["count"], "1");

        served(&port, "kv/compaction", json!({ "revision": deleted })).await;
        reaches(&fronts, "raftyard_txn_swept_keys_total", 2.0).await;
        assert_eq!(revisions(&from(deleted).await), [deleted]);

        for _ in 0..30 {
            port.put("key", &value).await;
        }
        reaches(&fronts, "raftyard_txn_swept_keys_total", 40.0).await;
        // Another range, because the front still has the events of this one.
        let mut late = watch(&port, &[with(with_prefix("k"), "start_revision", deleted)]).await;
        assert!(number(&late.next().await.unwrap()["compact_revision"]) > deleted);
    });
}

#[test]
fn old_revisions_end_at_their_age_without_a_compact() {
    run(async {
        let shape = ClusterShape::default().setting("GC__LIFE_TIME", "2s").setting("ETCD__HISTORY_TIME", "6s");
        let fronts = Fronts::single(shape).await;
        let port = fronts.at(0);
        let first = port.put("key", "old").await;
        port.put("key", "new").await;
        // Repeated reads of the first revision would keep it from GC (T19).
        reaches(&fronts, "raftyard_txn_swept_keys_total", 1.0).await;
        let refusal = port.call("kv/range", with(key("key"), "revision", first)).await;
        assert_eq!(refusal["error"], "etcdserver: mvcc: required revision has been compacted");
        assert_eq!(served(&port, "kv/range", key("key")).await["kvs"][0]["value"], base64("new"));
    });
}

#[test]
fn watchers_that_resume_together_share_their_reads_and_wait_for_no_slow_one() {
    const WATCHERS: usize = 100;
    run(async {
        let fronts = Fronts::start(ClusterShape::default(), &[]).await;
        fronts.cluster.ctl(&["scheduler", "pause", "all"]).unwrap();
        // The leader's metrics then count the reads of this front.
        let (_, leader) = fronts.cluster.route(&mvcc::key::encode(b"etcd/k/")).await;
        let [quick, slow] = [(); 2].map(|()| Endpoint::new(&fronts.addresses[(leader + 1) % 3], Wire::Grpc));
        let first = quick.put("quick/key", "v").await;
        for number in 0..100 {
            quick.put(&format!("slow/{number}"), &"v".repeat(10_000)).await;
        }
        let from_first = |keys| [with(keys, "start_revision", first)];
        let unread = (0..48).map(|number| from_first(with(key(&format!("r{number}")), "range_end", base64("t"))));
        let _unread = join_all(unread.map(async |request| watch(&slow, &request).await)).await;
        let resume =
            async |prefix| revisions(&watch(&quick, &from_first(with_prefix(prefix))).await.next().await.unwrap());
        assert_eq!(timeout(Duration::from_secs(15), resume("quick/")).await, Ok(vec![first]));

        let reads = async || fronts.cluster.metric(leader, "raftyard_grpc_msg_from_stores_total").await;
        let before = reads().await;
        assert_eq!(join_all((0..WATCHERS).map(|_| resume("q"))).await, [[first]; WATCHERS]);
        // The watches share their page, and the reads of Compact's record (E19).
        let reads = (reads().await - before) as usize;
        assert!((1..WATCHERS).contains(&reads), "{reads}");
    });
}

#[test]
fn one_page_serves_a_crowd_that_resumes_with_different_keys() {
    const WATCHERS: usize = 200;
    run(async {
        let fronts = Fronts::start(ClusterShape::default(), &[]).await;
        fronts.cluster.ctl(&["scheduler", "pause", "all"]).unwrap();
        let (_, leader) = fronts.cluster.route(&mvcc::key::encode(b"etcd/k/")).await;
        let port = Endpoint::new(&fronts.addresses[(leader + 1) % 3], Wire::Grpc);
        let mut written = Vec::new();
        for number in 0..WATCHERS {
            written.push([port.put(&number.to_string(), "v").await]);
        }
        let reads = async || fronts.cluster.metric(leader, "raftyard_grpc_msg_from_stores_total").await;
        let before = reads().await;
        let resume = async |number: usize| {
            let request = with(key(&number.to_string()), "start_revision", written[0][0]);
            revisions(&watch(&port, &[request]).await.next().await.unwrap())
        };
        assert_eq!(join_all((0..WATCHERS).map(resume)).await, written);
        // A page for each watch would be a read for each watch.
        let reads = (reads().await - before) as usize;
        assert!((1..WATCHERS).contains(&reads), "{reads}");
    });
}
