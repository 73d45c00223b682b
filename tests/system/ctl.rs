//! `raftyard ctl` as a user runs it, against a cluster of real processes.

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use txn::TxnOptions;
use types::SafePoints;

use crate::support::placement::Placement;
use crate::support::process::Process;
use crate::support::program::run;
use crate::support::program::terminal::Terminal;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http};
use crate::{kv, support};

/// `raftyard ctl` against one cluster.
struct Ctl {
    pd: String,
}

impl Ctl {
    fn new(cluster: &Cluster) -> Self {
        Self { pd: cluster.coordinator.address.clone() }
    }

    fn ends(&self, words: &[&str]) -> (Option<i32>, String) {
        run(&[&["ctl", "--pd", &self.pd], words].concat(), "")
    }

    /// How it ends when its output is closed.
    fn ends_unread(&self, words: &[&str]) -> Option<i32> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftyard"));
        command.args([&["ctl", "--pd", &self.pd], words].concat());
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        child.wait().unwrap().code()
    }

    /// What is said when it does what it is asked for, but for words about a long wait and the cluster's name.
    fn says(&self, words: &[&str]) -> String {
        // After a split, the coordinator hears of the parts one by one.
        let (status, said) = testkit::wait::until("the coordinator knows the regions", || {
            let (status, said) = self.ends(words);
            if said.contains("RY-CTL-009") { Err(said) } else { Ok((status, said)) }
        });
        assert_eq!(status, Some(0), "{words:?}: {said}");
        let lines = said.lines().filter(|line| !line.starts_with("waiting for ") && !line.starts_with("in cluster "));
        lines.collect::<Vec<_>>().join("\n")
    }

    fn json(&self, words: &[&str]) -> Value {
        let said = self.says(&[words, &["--json"]].concat());
        serde_json::from_str(&said).unwrap_or_else(|error| panic!("{words:?}: {error}: {said}"))
    }

    /// What is said when it is refused with this status.
    fn fails(&self, status: i32, words: &[&str]) -> String {
        let (ended, said) = self.ends(words);
        assert_eq!(ended, Some(status), "{words:?}: {said}");
        assert!(said.starts_with("raftyard: ") && said.lines().count() == 1, "{words:?}: {said}");
        said
    }
}

fn id(value: &Value) -> String {
    value.as_u64().unwrap_or_else(|| panic!("{value} is no id")).to_string()
}

/// A store that has a peer of the region and does not lead it.
fn follower(region: &Value) -> String {
    let leader = &region["leader"]["store_id"];
    let peers = region["peers"].as_array().unwrap();
    id(&peers.iter().find(|peer| peer["store_id"] != *leader).unwrap()["store_id"])
}

#[test]
fn a_cluster_is_looked_at_and_given_orders() {
    support::run(async {
        let cluster =
            Cluster::start(ClusterShape { split_keys: vec!["m".to_owned()], ..ClusterShape::default() }).await;
        // Leaders are moved by hand here, and the list of operators must be empty at the end.
        Placement::unchanged(&cluster).await.pause_schedulers().await;
        let ctl = Ctl::new(&cluster);
        stores_are_shown(&ctl, &cluster);
        keys_are_written_and_read(&ctl);
        kv::keys_and_values_are_literal(&ctl.pd);
        ranges_are_listed_and_deleted(&ctl);
        assert!(ctl.fails(4, &["locks"]).contains("of the kind raw"));
        orders_name_their_cluster(&ctl);
        tables_fit(&ctl);
        regions_are_shown(&ctl);
        regions_are_cut(&ctl).await;
        leaders_are_handed_over(&ctl).await;
        stores_do_as_they_are_told(&ctl);
        the_log_level_changes(&ctl, &cluster).await;
        prometheus_finds_the_stores(&cluster).await;
        settings_are_shown_and_set(&ctl);
        refusals_have_statuses_of_their_own(&ctl);
        regions_merge(&ctl).await;
        cluster.assert_no_panic();
    });
}

#[test]
fn a_store_is_evicted_and_a_range_gets_a_rule() {
    support::run(async {
        let split_keys = ["g", "m", "t"].map(str::to_owned).into();
        let cluster = Cluster::start(ClusterShape { split_keys, ..ClusterShape::default() }).await;
        let ctl = Ctl::new(&cluster);
        until("the status is good, and lists the stores", async || match ctl.ends(&["status"]) {
            (Some(0), said) if cluster.stores.iter().all(|store| said.contains(&store.address)) => Ok(()),
            (_, said) => Err(said),
        })
        .await;
        a_store_is_evicted(&ctl).await;
        a_range_gets_a_rule(&ctl).await;
        cluster.assert_no_panic();
    });
}

#[test]
fn a_transactional_cluster_has_plain_keys_and_shows_what_holds_old_versions() {
    support::run(async {
        let shape = ClusterShape { stores: 1, split_keys: vec!["m".to_owned()], ..ClusterShape::default() };
        let with_kind = |process: Process, _| process.flag("--api", "txn");
        let cluster = Cluster::start_placed(shape.setting("GC__LIFE_TIME", "1s"), with_kind).await;
        let (ctl, client) = (Ctl::new(&cluster), client::layer::transactions(cluster.pd().await));
        // From here on the safe point stands still, while the other commands run.
        let (pd, now) = (cluster.pd().await, client.timestamp().await.unwrap());
        pd.set_barrier(&"backup".into(), now, Duration::from_secs(3600)).await.unwrap();
        keys_are_written_and_read(&ctl);
        kv::keys_and_values_are_literal(&ctl.pd);
        ranges_are_listed_and_deleted(&ctl);
        regions_are_shown(&ctl);
        regions_are_cut(&ctl).await;
        rules_and_operators_have_plain_keys(&ctl).await;
        locks_are_shown(&ctl, &client).await;

        has_problem(&ctl, r#"The barrier "backup" holds it"#).await;
        pd.set_barrier(&"backup".into(), now, Duration::from_secs(1)).await.unwrap();
        is_healthy(&ctl).await;
        let top = ctl.json(&["top"]);
        assert!(top["kind"] == "txn" && top["safe_points"]["gc"].as_u64() > Some(0), "{top}");
        cluster.assert_no_panic();
    });
}

#[test]
fn a_lock_that_the_safe_point_has_passed_is_a_problem() {
    support::run(async {
        let shape = ClusterShape { stores: 1, split_keys: Vec::new(), ..ClusterShape::default() };
        let cluster = Cluster::start(shape.setting("GC__LIFE_TIME", "4s").setting("GC__WALKS", "off")).await;
        let (ctl, client) = (Ctl::new(&cluster), client::layer::transactions(cluster.pd().await));
        let holder = client.begin(TxnOptions { lock_ttl: Some(Duration::from_secs(600)), ..TxnOptions::default() });
        let holder = holder.await.unwrap();
        holder.get_for_update("fruit").await.unwrap();
        let now = client.timestamp().await.unwrap();
        cluster
            .pd()
            .await
            .advance_safe_points(SafePoints { gc: now, txn: now, ..SafePoints::default() })
            .await
            .unwrap();
        has_problem(&ctl, "has passed 1 lock in region").await;
        holder.rollback().await;
        assert!(is_healthy(&ctl).await.contains("note: gc.walks is off"));
        cluster.assert_no_panic();
    });
}

async fn has_problem(ctl: &Ctl, words: &str) {
    until(words, async || match ctl.ends(&["health"]) {
        (Some(6), said) if said.contains(words) => Ok(()),
        (_, said) => Err(said),
    })
    .await;
}

async fn rules_and_operators_have_plain_keys(ctl: &Ctl) {
    let rule = r#"{"id": "cache", "from": "b", "to": "c", "replicas": 1}"#;
    let (status, said) = run(&["ctl", "--pd", &ctl.pd, "rule", "set", "-"], rule);
    assert!(status == Some(0) && said.contains("from b to c"), "{said}");
    assert_eq!(ctl.json(&["rule"])[0]["end_key"], "63");
    ctl.says(&["operator", "add", "split", &id(&ctl.json(&["region", "key", "x"])["id"]), "--key", "x"]);
    until("the rule and the operator have made borders", async || {
        let starts = ["b", "x"].map(|key| ctl.json(&["region", "key", key])["start_key"].clone());
        if starts == ["62", "78"] { Ok(()) } else { Err(format!("{starts:?}")) }
    })
    .await;
}

async fn locks_are_shown(ctl: &Ctl, client: &txn::Client) {
    let client = client.with_timeout(Duration::from_secs(120));
    let options = TxnOptions { lock_ttl: Some(Duration::from_secs(600)), ..TxnOptions::default() };
    let (holder, waiter) = (client.begin(options.clone()).await.unwrap(), client.begin(options).await.unwrap());
    for key in ["apple", "pear"] {
        holder.get_for_update(key).await.unwrap();
    }
    let [held, waits] = [&holder, &waiter].map(|txn| txn.start_ts().unwrap().get());
    let waiting = tokio::spawn(async move { waiter.get_for_update("pear").await.map(drop) });
    until("the waiter is shown", async || {
        let pear = ctl.json(&["locks", "--older-than", "0s"])["locks"][1].clone();
        let found = json!([pear["key"], pear["primary"], pear["start_ts"], pear["kind"], pear["waiters"]]);
        if found == json!(["70656172", "6170706C65", held, "pessimistic", [waits]]) {
            Ok(())
        } else {
            Err(pear.to_string())
        }
    })
    .await;
    let cut = ctl.says(&["locks", "--older-than", "0s", "--limit", "1"]);
    assert!(cut.contains(&format!("apple  pessimistic  {held}")) && cut.ends_with("--from 'pear'"), "{cut}");
    assert_eq!(ctl.says(&["locks", "--older-than", "1h"]), "no lock is older than 1 h 0 min");
    holder.rollback().await;
    waiting.await.unwrap().unwrap();
}

/// What `health` says, once the cluster is healthy.
async fn is_healthy(ctl: &Ctl) -> String {
    until("the cluster is healthy", async || match ctl.ends(&["health"]) {
        (Some(0), said) => Ok(said),
        (_, said) => Err(said),
    })
    .await
}

async fn a_store_is_evicted(ctl: &Ctl) {
    let paused = ctl.says(&["scheduler", "pause", "all", "1h"]);
    assert_eq!(paused, "all schedulers are paused for 1 h 0 min");
    let store = until("no leader is on its way", async || {
        let store = id(&ctl.json(&["region", "key", "a"])["leader"]["store_id"]);
        if ctl.json(&["operator"]) == json!([]) { Ok(store) } else { Err(ctl.says(&["operator"])) }
    })
    .await;
    let (status, said) = ctl.ends(&["scheduler", "evict", &store]);
    assert!(status == Some(4) && said.contains("still leads") && said.contains("resume evict"), "{said}");
    let (status, said) = ctl.ends(&["health"]);
    assert!(status == Some(6) && said.contains(&format!("Store {store} is evicted, and still leads")), "{said}");

    ctl.says(&["scheduler", "resume", "evict"]);
    let address = ctl.json(&["store", &store])["store"]["address"].take();
    assert!(
        ctl.says(&["--timeout", "120", "store", "evict", address.as_str().unwrap()]).contains("maintenance can begin")
    );
    assert_eq!(ctl.json(&["store", &store])["status"]["leader_count"], 0);
    let shown = ctl.says(&["scheduler"]);
    assert!(shown.contains("paused for ") && shown.lines().any(|row| row.ends_with(" evicted")), "{shown}");
    let said = is_healthy(ctl).await;
    assert!(said.contains(&format!("note: Store {store} is evicted")) && said.contains("fill is paused"), "{said}");

    ctl.says(&["scheduler", "unevict", &store]);
    assert!(ctl.json(&["scheduler", "resume", "all"])["cluster_id"].is_u64());
    // On a busy machine a store may have been slow, which is a note too.
    until("no note is left", async || {
        let said = is_healthy(ctl).await;
        if said.contains("note:") { Err(said) } else { Ok(()) }
    })
    .await;
    assert!(ctl.fails(4, &["scheduler", "evict", "999"]).contains("999"));
    for wrong in [&["pause", "full"][..], &["pause", "fill", "10"], &["resume"]] {
        assert_eq!(ctl.ends(&[&["scheduler"], wrong].concat()).0, Some(2), "{wrong:?}");
    }
}

async fn a_range_gets_a_rule(ctl: &Ctl) {
    let set = |file: &str| run(&["ctl", "--pd", &ctl.pd, "rule", "set", "-"], file);
    let (status, said) =
        set("\u{feff}{\"id\": \"cache\",\r\n\"from\": \"c\", \"to\": \"d\\\\xff\", \"replicas\": 1}\r\n");
    assert!(status == Some(0) && said.contains(r"rule cache is set for the keys from c to d\377"), "{said}");
    until("the range is a region with one replica", async || {
        let region = ctl.json(&["region", "key", "c"]);
        let found = (&region["start_key"], &region["end_key"], region["peers"].as_array().map(Vec::len));
        if found == (&json!("63"), &json!("64FF"), Some(1)) { Ok(()) } else { Err(region.to_string()) }
    })
    .await;
    is_healthy(ctl).await;
    let rules = ctl.json(&["rule"]);
    for shown in [ctl.says(&["rule", "show"]), rules.to_string()] {
        assert_eq!(set(&shown).0, Some(0), "{shown}");
        assert_eq!(ctl.json(&["rule"]), rules);
    }
    let (status, said) = set(r#"{"id": "more", "from": "x", "count": 3}"#);
    assert!(status == Some(2) && said.contains("unknown field `count`") && said.contains("line 1"), "{said}");
    assert_eq!(set(r#"{"id": "more", "from": "x", "replicas": 5}"#).0, Some(4), "there are three stores");
    assert!(ctl.fails(2, &["rule", "set", "/no/such/rules.json"]).contains("/no/such/rules.json"));
    assert_eq!(ctl.says(&["rule", "remove", "cache"]), "rule cache is removed");
    assert!(ctl.fails(4, &["rule", "remove", "cache"]).contains("cache"));
    assert_eq!(ctl.says(&["rule"]), "[]");
}

fn stores_are_shown(ctl: &Ctl, cluster: &Cluster) {
    let shown = ctl.says(&["store"]);
    assert_eq!(shown.lines().count(), 1 + 3, "{shown}");
    for store in &cluster.stores {
        let row = shown.lines().find(|row| row.contains(&store.address)).unwrap();
        assert!(row.contains("Up") && row.contains(&store.status_address), "{row}");
    }
    let stores = ctl.json(&["store"]);
    let first = id(&stores["stores"][0]["store"]["id"]);
    let card = ctl.says(&["store", &first]);
    assert!(
        card.contains(&format!("store                {first}")) && card.contains("labels               -"),
        "{card}"
    );
    let address = stores["stores"][0]["store"]["address"].as_str().unwrap();
    assert_eq!(id(&ctl.json(&["store", address])["store"]["id"]), first);
    assert_eq!(id(&ctl.json(&["log-level", "--store", address])[0]["store_id"]), first);
    assert!(ctl.fails(2, &["store", "remove", "127.0.0.1:1"]).contains(&format!("{first} at {address}")));
}

fn keys_are_written_and_read(ctl: &Ctl) {
    assert_eq!(ctl.says(&["put", "fruit", "apple"]), "'fruit' is set");
    assert_eq!(ctl.says(&["get", "fruit"]), "apple");
    assert_eq!(ctl.says(&["--hex", "get", "6672756974"]), "6170706C65");
    let answer = ctl.json(&["get", "fruit"]);
    assert_eq!(answer, json!({ "key": "6672756974", "value": "6170706C65" }));
    // Bytes of all kinds from a pipe, and into one.
    let (status, said) = run(&["ctl", "--pd", &ctl.pd, "put", "grün", "-"], "two\nlines\t\u{1}");
    assert!(status == Some(0) && said.contains("'grün' is set"), "{said}");
    assert_eq!(ctl.says(&["get", "grün"]), r"two\nlines\t\001");
    let mut raw = Command::new(env!("CARGO_BIN_EXE_raftyard"));
    let raw = raw.args(["ctl", "get", "--raw", "grün"]).env("RAFTYARD_PD", &ctl.pd).output().unwrap();
    assert_eq!(raw.stdout, b"two\nlines\t\x01");

    ctl.says(&["put", "zebra", "-1"]);
    assert_eq!(ctl.says(&["scan", "--from", "f", "--to", "g"]), "KEY    VALUE\nfruit  apple");
    let cut = ctl.says(&["scan", "--limit", "1"]);
    assert!(cut.ends_with("… and more: go on with --from 'grün'"), "{cut}");
    assert!(ctl.says(&["scan", "--from", "grün", "--limit", "2"]).ends_with("-1"));
    let last = ctl.json(&["scan", "--reverse", "--limit", "1"]);
    assert_eq!((&last["pairs"][0]["value"], &last["next"]), (&json!("2D31"), &json!({ "to": "7A65627261" })));
    assert!(ctl.says(&["scan", "--reverse", "--to", "zebra"]).starts_with("KEY    VALUE\ngrün "));

    assert_eq!(ctl.says(&["delete", "fruit"]), "'fruit' is deleted");
    assert!(ctl.fails(5, &["get", "fruit"]).contains("there is no key 'fruit'"));
    for key in ["grün", "zebra"] {
        ctl.says(&["del", key]);
    }
    assert_eq!(ctl.says(&["scan"]), "there is no key in this range");
}

fn orders_name_their_cluster(ctl: &Ctl) {
    let cluster = ctl.json(&["put", "fruit", "apple"])["cluster_id"].clone();
    assert!(cluster.as_u64().is_some_and(|id| id > 0), "{cluster}");
    let told = format!("in cluster {cluster}");
    for order in [
        &["delete", "fruit"][..],
        &["compact"],
        &["compact", "--json"],
        &["config", "set", "schedule.store-limit", "9"],
    ] {
        let (status, said) = ctl.ends(order);
        assert!(status == Some(0) && said.lines().any(|line| line == told), "{order:?}: {said}");
    }
    assert!(!ctl.ends(&["store"]).1.contains("cluster"));
}

/// Every line of a table fits the terminal.
fn tables_fit(ctl: &Ctl) {
    let (status, shown) = Terminal::start(&["ctl", "--pd", &ctl.pd, "store"], 24, 80).end();
    assert!(status == Some(0) && shown.contains("… too narrow for status"), "{shown}");
    assert!(shown.lines().all(|line| line.trim_end().chars().count() <= 80), "{shown}");
}

fn regions_are_shown(ctl: &Ctl) {
    let shown = ctl.says(&["region"]);
    let rows: Vec<&str> = shown.lines().collect();
    assert_eq!(rows.len(), 1 + 2, "{shown}");
    assert!(rows[0].starts_with("REGION  FROM"), "{shown}");
    assert!(rows[1].contains("(first)") && rows[2].contains("(last)"), "{shown}");
    assert!(ctl.says(&["region", "--limit", "1"]).ends_with("… and more: go on with --from 'm'"));
    assert!(ctl.says(&["region", "--from", "m"]).lines().count() == 2);
    let at = |words: &[&str]| id(&ctl.json(words)["id"]);
    let (left, right) = (at(&["region", "key", "a"]), at(&["region", "key", "m"]));
    assert_ne!(left, right);
    assert_eq!(at(&["region", "key", ""]), left);
    assert_eq!(at(&["region", "key", r"\xff"]), right);
    assert_eq!(at(&["--hex", "region", "key", "6D"]), right);
    assert_eq!(at(&["region", &right]), right);
    assert!(ctl.says(&["--hex", "region", &right]).contains("6D"));
    assert_eq!(ctl.json(&["region", "top", "1", "--by", "keys"])["count"], 1);
}

async fn regions_are_cut(ctl: &Ctl) {
    // Keys of two regions, and bytes that are no text.
    let shown = ctl.says(&["split", "t", r"e\000\xff", "f"]);
    for part in [r"e\000\377", "f", "t", "(first)", "(last)"] {
        assert!(shown.contains(part), "{part} is missing in\n{shown}");
    }
    assert_eq!(shown.lines().count(), 1 + 5, "{shown}");
    until("the coordinator knows the parts", async || {
        let regions = ctl.json(&["region"]);
        let keys: Vec<&str> =
            regions["regions"].as_array().unwrap().iter().map(|region| region["start_key"].as_str().unwrap()).collect();
        let expected = ["", "6500FF", "66", "6D", "74"];
        if keys == expected { Ok(()) } else { Err(format!("regions begin at {keys:?}")) }
    })
    .await;
    // Where a region begins, it is cut already.
    assert_eq!(ctl.json(&["split", "t"]).as_array().unwrap().len(), 1);
}

async fn leaders_are_handed_over(ctl: &Ctl) {
    let region = ctl.json(&["region", "key", "t"]);
    let (number, to) = (id(&region["id"]), follower(&region));
    assert_eq!(ctl.says(&["transfer", &number, &to]), format!("region {number} is led by store {to}"));

    let led_by = async |store: &str| {
        until("the coordinator knows the leader", async || {
            let leader = id(&ctl.json(&["region", &number])["leader"]["store_id"]);
            if leader == store { Ok(()) } else { Err(format!("it is store {leader}")) }
        })
        .await;
    };
    led_by(&to).await;
    let to = follower(&ctl.json(&["region", &number]));
    // A leader that is new does not know yet who has caught up.
    until("the coordinator takes it up", async || {
        let (status, said) = ctl.ends(&["operator", "add", "transfer-leader", &number, &to]);
        if status == Some(0) { Ok(()) } else { Err(said) }
    })
    .await;
    led_by(&to).await;
    until("the operator has ended well", async || {
        let state = ctl.json(&["operator", "show", &number]);
        if state["status"] == "SUCCESS" { Ok(()) } else { Err(state.to_string()) }
    })
    .await;
    let history = ctl.says(&["operator", "history"]);
    assert!(history.lines().any(|row| row.trim_start().starts_with(&number) && row.contains("SUCCESS")), "{history}");
    assert_eq!(ctl.says(&["operator"]), "no operator is under way");
}

async fn regions_merge(ctl: &Ctl) {
    let at = |key: &str| id(&ctl.json(&["region", "key", key])["id"]);
    let (source, target) = (at("t"), at("m"));
    assert!(ctl.fails(4, &["region", "thaw", &source]).contains("not frozen"));
    until("the coordinator takes the merge up", async || {
        let (status, said) = ctl.ends(&["operator", "add", "merge", &source, &target]);
        if status == Some(0) { Ok(()) } else { Err(said) }
    })
    .await;
    until("the neighbour has the keys", async || {
        let found = at("t");
        if found == target { Ok(()) } else { Err(format!("region {found} has them")) }
    })
    .await;
    assert!(ctl.fails(4, &["operator", "add", "merge", &target, &at("a")]).contains("no neighbours"));
}

fn ranges_are_listed_and_deleted(ctl: &Ctl) {
    let keys = |flags: &[&str]| {
        let shown = ctl.says(&[&["scan"], flags].concat());
        shown.lines().skip(1).filter_map(|row| row.split(' ').next()).collect::<Vec<_>>().join(" ")
    };
    for key in ["a", "b/", r"b/\377", "b0", "x", "y"] {
        ctl.says(&["put", key, "1"]);
    }
    assert_eq!(keys(&["--prefix", "b/"]), r"b/ b/\377");
    assert_eq!(keys(&["--prefix", "b/", "--from", "b/1"]), r"b/\377");
    assert!(ctl.fails(2, &["scan", "--prefix", "b/", "--from", "c"]).contains("whole keys"));
    for unbounded in [&[][..], &["--prefix", ""], &["--from", "b", "--to", ""]] {
        assert!(ctl.fails(2, &[&["delete-range"], unbounded].concat()).contains("--all"));
    }
    assert_eq!(ctl.says(&["delete-range", "--prefix", "b/"]), "the keys from b/ to b0 are deleted");
    assert_eq!(keys(&[]), "a b0 x y");
    // Across the border of two regions.
    ctl.says(&["delete-range", "--from", "b0", "--to", "y"]);
    assert_eq!(keys(&[]), "a y");
    ctl.says(&["delete-range", "--all"]);
    assert_eq!(keys(&[]), "");
}

async fn the_log_level_changes(ctl: &Ctl, cluster: &Cluster) {
    let (process, port) = (&cluster.stores[0], &cluster.stores[0].status_address);
    let store = id(&http::json(port, "/status").await.unwrap()["store_id"]);
    ctl.says(&["log-level", "error", "--store", &store]);
    assert_eq!(ctl.says(&["log-level"]).matches("error").count(), 1);
    assert_eq!(http::json(port, "/config").await.unwrap()["log"]["level"], "error");
    ctl.says(&["--hex", "compact", &store, "--from", "FFAAAA"]);
    ctl.says(&["log-level", "info"]);
    ctl.says(&["--hex", "compact", &store, "--from", "FFBBBB"]);
    let compactions =
        || process.whole_log().lines().filter(|line| line.contains("compaction begins")).collect::<String>();
    testkit::wait::until("the second compaction is logged", || compactions().contains("BB"));
    assert!(!compactions().contains("AA"));
    let (status, said) =
        http::send(&cluster.coordinator.status_address, "POST", "/log-level?level=loud", "").await.unwrap();
    assert!(status == 400 && said.contains("debug"), "{said}");
    assert_eq!(cluster.coordinator.get("/log-level").await.unwrap().0, 200);
}

async fn prometheus_finds_the_stores(cluster: &Cluster) {
    until("a store names all stores", async || {
        let group = http::json(&cluster.stores[0].status_address, "/targets?cluster=shop").await?[0].take();
        assert_eq!(group["labels"], json!({ "cluster": "shop" }));
        let is_named = |store: &Process| group["targets"].as_array().unwrap().contains(&json!(store.status_address));
        if cluster.stores.iter().all(is_named) { Ok(()) } else { Err(group.to_string()) }
    })
    .await;
}

fn stores_do_as_they_are_told(ctl: &Ctl) {
    let shown = ctl.says(&["compact"]);
    assert_eq!(shown.lines().filter(|line| !line.starts_with("note: ")).count(), 1 + 3, "{shown}");
    let one = id(&ctl.json(&["store"])["stores"][0]["store"]["id"]);
    let compacted = ctl.json(&["compact", &one, "--from", "a", "--to", "m"]);
    assert_eq!((compacted.as_array().unwrap().len(), id(&compacted[0]["store_id"])), (1, one));
    // No member needs one where all members were there from the beginning.
    assert_eq!(ctl.says(&["snapshots"]), "no snapshot is on its way");
    assert_eq!(ctl.json(&["snapshots"]), Value::Array(Vec::new()));
    let region = id(&ctl.json(&["region", "key", "t"])["id"]);
    assert!(ctl.says(&["consistency-check", &region]).starts_with("being compared"));
    assert_eq!(ctl.says(&["consistency-check"]), "no replica was found to differ from its leader's");
}

fn settings_are_shown_and_set(ctl: &Ctl) {
    assert!(ctl.says(&["config"]).contains("replication.max-replicas"));
    ctl.says(&["config", "set", "schedule.store-limit", "77"]);
    assert_eq!(ctl.json(&["config"])["schedule"]["store-limit"], 77);
    assert_eq!(ctl.says(&["config", "get", "schedule.store-limit"]), "77");
    assert!(ctl.fails(2, &["config", "show", "schedule.stoer-limit"]).contains("`raftyard ctl config` lists them"));
    assert!(ctl.fails(4, &["config", "set", "schedule.stoer-limit", "1"]).contains("stoer-limit"));
    // Three stores cannot hold five replicas, so that nothing moves.
    assert_eq!(ctl.says(&["config", "set", "replication.max-replicas", "5"]), "replication.max-replicas is 5");
    let warned = ctl.says(&["config", "set", "replication.max-replicas", "3"]);
    assert!(warned.contains("warning: each region keeps 3 replicas of 5"), "{warned}");
}

fn refusals_have_statuses_of_their_own(ctl: &Ctl) {
    assert!(ctl.fails(2, &["region", "key", r"\q"]).contains("invalid escape"));
    assert!(ctl.fails(2, &["--hex", "split", "m"]).contains("not hex"));
    assert!(ctl.fails(2, &["compact", "--from", "t", "--to", "m"]).contains("no key lies between"));
    assert_eq!(ctl.ends(&["split"]).0, Some(2));
    assert_eq!(ctl.ends(&["region", "--limit", "0"]).0, Some(2));
    assert_eq!(ctl.ends(&["region", "top", "0"]).0, Some(2));
    assert_eq!(ctl.ends(&["operator", "add", "fly", "1"]).0, Some(2));
    assert!(ctl.fails(4, &["region", "999"]).contains("no region 999"));
    let unknown = ctl.fails(4, &["store", "999"]);
    assert!(unknown.contains("999") && unknown.contains("(RY-COORDINATOR-009)"), "{unknown}");
    assert!(ctl.fails(4, &["operator", "cancel", "999"]).contains("999"));
    let (status, said) = run(&["ctl", "--pd", "127.0.0.1:1", "store"], "");
    assert_eq!(status, Some(3), "{said}");
    assert!(said.contains("the coordinator cannot be reached") && said.contains("--pd"), "{said}");
    // A store's status port is no coordinator.
    let status_address = &ctl.json(&["store"])["stores"][0]["store"]["status_address"];
    let (status, said) = run(&["ctl", "--pd", status_address.as_str().unwrap(), "store"], "");
    assert!(status == Some(1) && said.contains("is it the coordinator"), "{said}");
    let (status, said) = run(&["ctl", "--pd", status_address.as_str().unwrap(), "kv", "get", "fruit"], "");
    assert!(status == Some(3) && said.contains("A status port"), "{said}");
    // Nor is the port that clients ask.
    let address = &ctl.json(&["store"])["stores"][0]["store"]["address"];
    for command in [&["store"][..], &["get", "fruit"]] {
        let (status, said) = run(&[&["ctl", "--pd", address.as_str().unwrap()], command].concat(), "");
        assert!(status == Some(3) && said.contains("is it the address of a store?"), "{command:?}: {said}");
    }
    let (status, said) = run(&["ctl", "--pd", "nowhere", "store"], "");
    assert_eq!(status, Some(2), "{said}");
    // A reader that closes the pipe after one line is no error.
    assert_eq!(ctl.ends_unread(&["region"]), Some(0));
    // The first that answers is asked.
    let (status, said) = run(&["ctl", "--pd", &format!("127.0.0.1:1,{}", ctl.pd), "store"], "");
    assert_eq!(status, Some(0), "{said}");
}
