//! etcdctl and curl, as the manual uses them.

use std::process::Command;

use serde_json::{Value, json};

use super::calls::{Endpoint, Wire, base64};
use super::{Fronts, RealEtcd, await_health, is_missing};
use crate::support::program::Program;
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

struct Etcdctl<'a>(&'a str);

impl Etcdctl<'_> {
    fn start(&self, words: &str, input: &str) -> Program {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args([
            "--endpoints",
            self.0,
            "--command-timeout",
            "60s",
            "--dial-timeout",
            "60s",
        ]);
        command.args(words.split(' '));
        Program::run(command, input)
    }

    /// What the command says, also if it fails.
    fn says(&self, words: &str) -> String {
        self.start(words, "").end().1
    }

    fn json(&self, words: &str) -> Value {
        let said = self.says(&format!("{words} -w json"));
        serde_json::from_str(&said).unwrap_or_else(|_| panic!("{words}: {said}"))
    }

    fn revision(&self, words: &str) -> i64 {
        self.json(words)["header"]["revision"].as_i64().unwrap()
    }

    fn grant(&self, seconds: u32) -> String {
        self.says(&format!("lease grant {seconds}")).split(' ').nth(1).unwrap().to_owned()
    }

    async fn await_count(&self, prefix: &str, count: i64) {
        until("the prefix has its keys", async || {
            let answer = self.json(&format!("get {prefix} --prefix --limit 1"));
            if answer["count"].as_i64().unwrap_or(0) == count { Ok(()) } else { Err(answer.to_string()) }
        })
        .await;
    }
}

#[test]
fn etcdctl_reads_writes_watches_locks_and_elects() {
    if is_missing("etcdctl") {
        return;
    }
    run(async {
        let mut fronts = Fronts::start(ClusterShape::default(), &["fruit/b"]).await;
        let addresses = fronts.addresses.clone();
        let [one, two, three] = [0, 1, 2].map(|at| Etcdctl(&addresses[at]));

        let first = one.revision("put fruit/apple red");
        assert_eq!(two.says("put fruit/cherry dark"), "OK");
        assert_eq!(three.says("get fruit/ --prefix"), "fruit/apple\nred\nfruit/cherry\ndark");
        let swap = "value(\"fruit/apple\") = \"red\"\n\nput fruit/apple green\ndel fruit/cherry\n\nget fruit/apple\n\n";
        assert_eq!(one.start("txn", swap).end().1, "SUCCESS\n\nOK\n\n1");
        assert_eq!(two.start("txn", swap).end().1, "FAILURE\n\nfruit/apple\ngreen");
        assert_eq!(one.says(&format!("get fruit/apple --rev {first} --print-value-only")), "red");

        // No key is older than the first front, so a watch from revision 1 has the whole history.
        let mut watch = three.start("watch fruit/ --prefix --rev 1", "");
        for line in ["red", "dark", "green", "DELETE"] {
            watch.wait_for(line);
        }
        let [long, short] = [600, 2].map(|seconds| one.grant(seconds));
        assert_eq!(two.says(&format!("put fruit/fig ripe --lease {long}")), "OK");
        assert!(three.says(&format!("lease timetolive {long} --keys")).contains("attached keys([fruit/fig])"));
        assert!(three.says(&format!("lease keep-alive {long} --once")).ends_with("TTL(600)"));
        assert!(one.says(&format!("lease revoke {long}")).ends_with("revoked"));
        for line in ["ripe", "DELETE", "fruit/fig"] {
            watch.wait_for(line);
        }
        until("the lease expires", async || {
            Some(two.says("lease list")).filter(|said| !said.contains(&short)).ok_or(String::new())
        })
        .await;

        let compacted = one.revision("put fruit/apple brown");
        assert_eq!(one.says(&format!("compaction {compacted}")), format!("compacted revision {compacted}"));
        for words in ["get", "watch"] {
            let said = two.says(&format!("{words} fruit/apple --rev {first}"));
            assert!(said.contains("required revision has been compacted"), "{said}");
        }
        assert_eq!(one.says("member list").lines().filter(|line| line.contains("started, store-")).count(), 3);
        assert_eq!(one.says("endpoint health --cluster").matches("is healthy").count(), 3);
        assert!(one.says("endpoint status").contains("3.7.5"));
        assert!(one.says("defrag").contains("Finished defragmenting"));
        let at_tikvs_port = Etcdctl(&fronts.cluster.stores[0].address);
        assert!(at_tikvs_port.says("endpoint health").contains("is unhealthy"));
        for words in ["get fruit/apple", "watch fruit/apple", "lease grant 5", "compaction 1", "endpoint status"] {
            let said = at_tikvs_port.says(words);
            assert!(said.contains("--etcd-addr"), "{words}: {said}");
        }

        // The second caller gets the lock only after the first one, and shows the first one's last write.
        let mut holder = one.start("lock door", "");
        holder.wait_for("door/");
        let waiter = two.start(&format!("lock door -- etcdctl --endpoints {} get inside", two.0), "");
        three.await_count("door/", 2).await;
        three.says("put inside last-write");
        holder.terminate();
        assert_eq!(waiter.end().1, "inside\nlast-write");

        // The leader resigns, and the next candidate follows.
        let mut observer = three.start("elect --listen chair", "");
        let mut leader = one.start("elect chair anna", "");
        leader.wait_for("anna");
        observer.wait_for("anna");
        let mut candidate = two.start("elect chair ben", "");
        three.await_count("chair/", 2).await;
        leader.terminate();
        candidate.wait_for("ben");
        observer.wait_for("ben");

        let all = addresses.join(",");
        let mut watch = Etcdctl(&all).start(&format!("watch fruit/apple --rev {compacted}"), "");
        watch.wait_for("brown");
        for (at, value) in ["after-0", "after-1", "after-2"].into_iter().enumerate() {
            fronts.cluster.stores[at].kill();
            let other = Etcdctl(&addresses[(at + 1) % 3]);
            let put = async || {
                Some(other.says(&format!("put fruit/apple {value}"))).filter(|said| said == "OK").ok_or(String::new())
            };
            until("another server takes the put", put).await;
            watch.wait_for(value);
            fronts.cluster.stores[at].start();
            await_health(&addresses[at]).await;
        }
    });
}

#[test]
fn make_mirror_copies_a_running_etcd() {
    if is_missing("etcd") || is_missing("etcdctl") {
        return;
    }
    run(async {
        let (real, fronts) = tokio::join!(RealEtcd::start(), Fronts::single(ClusterShape::default()));
        let [old, new] = [&real.address, &fronts.addresses[0]].map(|address| Endpoint::new(address, Wire::Grpc));
        for number in 0..30 {
            old.put(&format!("key/{number}"), "before").await;
        }
        let _mirror = Etcdctl(&real.address).start(&format!("make-mirror {}", fronts.addresses[0]), "");
        Etcdctl(&fronts.addresses[0]).await_count("key/", 30).await;
        old.put("key/7", "meanwhile").await;
        old.call("kv/deleterange", json!({ "key": base64("key/1"), "range_end": base64("key/2") })).await;
        old.put("last", "write").await;
        Etcdctl(&fronts.addresses[0]).await_count("last", 1).await;
        let everything = "get  --from-key";
        assert_eq!(Etcdctl(&fronts.addresses[0]).says(everything), Etcdctl(&real.address).says(everything));
        assert_eq!(
            new.call("kv/range", json!({ "key": base64("key/7") })).await["kvs"][0]["value"],
            base64("meanwhile")
        );
    });
}

#[test]
fn curl_reads_and_watches_a_playground() {
    if is_missing("curl") {
        return;
    }
    let mut playground =
        Program::start(&["playground", "--stores", "1", "--regions", "1", "--etcd-addr", "127.0.0.1:0"], "");
    let line = playground.wait_for("etcd's clients");
    let address = line.rsplit(' ').next().unwrap();
    let curl = |path: &str, more: &[&str]| {
        let mut command = Command::new("curl");
        command.args(["--silent", "--no-buffer", "--noproxy", "*", &format!("http://{address}{path}")]).args(more);
        Program::run(command, "")
    };
    let says = |path, more: &[&str]| curl(path, more).end().1;
    let mut watch = curl("/v3/watch", &["-d", r#"{"create_request": {"key": "Zm9v"}}"#]);
    watch.wait_for(r#""created":true"#);
    says("/v3/kv/put", &["-d", r#"{"key": "Zm9v", "value": "YmFy"}"#]);
    assert!(
        says("/v3beta/kv/range", &["-d", r#"{"key": "Zm9v"}"#])
            .ends_with(r#""version":"1","value":"YmFy"}],"count":"1"}"#)
    );
    watch.wait_for(r#""value":"YmFy""#);
    assert_eq!(says("/version", &[]), r#"{"etcdcluster":"3.7.0","etcdserver":"3.7.5"}"#);
    assert!(says("/v3/kv/put", &["-d", r#"{"key": "foo!"}"#]).contains("key: illegal base64 data"));
    assert!(says("/v3/auth/enable", &["-d", "{}"]).contains("etcdserver: root user does not exist"));
    assert!(says("/v3/maintenance/hash", &["-d", "{}"]).contains("does not serve /v3/maintenance/hash"));
    let from_a_page = says("/v3/kv/put", &["-H", "Origin: http://other.invalid", "-d", r#"{"key": "Zm9v"}"#]);
    assert!(from_a_page.contains("may not send commands here"), "{from_a_page}");
    playground.terminate();
    assert!(playground.end().0.success());
}
