//! The data and backups of level 2: quotas, bcrypt, tickets, etcd's revisions, rebuilds, a standby, and work that was
//! interrupted. `tests/released/level-2/README.md` says what each archive holds.

mod backups;
mod cluster;
mod standby;

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::archive::unpack_whole;
use super::hosted::hash;
use crate::etcd::calls::{Endpoint, base64, number};
use crate::rights::etcd_port::{passes, token};
use crate::rights::{ADMIN, Guarded, STORE, transactional};
use crate::support::wait::until;

const ETCD_PORT: &str = "ETCD__ADDR";

/// An unpacked copy of an archive.
struct Archive(TempDir);

impl Archive {
    fn unpack(name: &str) -> Self {
        Self(unpack_whole(&format!("level-2/{name}")))
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap().trim().to_owned()
    }

    /// The pairs of a file that has a line of the JSON gateway for each key.
    fn pairs(&self, name: &str) -> Vec<Value> {
        self.text(name).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Starts a server on each of these data directories, at new addresses.
    fn launch(&self, directories: &[&str]) -> Guarded {
        // GC would remove the standby's backlog and the versions of the unfinished backup, whose holds have expired.
        let shape = transactional(directories.len()).setting("GC__WALKS", "off");
        // The steps of a rebuild wait for heartbeats.
        let shape = shape
            .setting("RAFTSTORE__PD_HEARTBEAT_INTERVAL_MS", 1000)
            .setting("RAFTSTORE__PD_STORE_HEARTBEAT_INTERVAL_MS", 500);
        Guarded::launch(shape, |process, at| {
            fs::rename(self.path(directories[at]), &process.data_dir).unwrap();
            process
        })
    }

    /// The same, and waits until the servers are ready.
    async fn start(&self, directories: &[&str]) -> Guarded {
        let mut guarded = self.launch(directories);
        guarded.cluster.ready().await;
        guarded
    }
}

/// Starts an empty server that takes restores. A restore refuses the keys of an etcd port that is on.
async fn start_without_port() -> Guarded {
    Guarded::start_placed(transactional(1), |mut process, _| {
        process.unset(ETCD_PORT);
        process
    })
    .await
}

/// Restarts the only server, with its etcd port.
async fn turn_port_on(guarded: &mut Guarded) {
    guarded.cluster.stores[0].kill();
    guarded.cluster.stores[0].set(ETCD_PORT, &guarded.etcd[0]);
    guarded.cluster.restart(0).await;
}

/// A client of the first etcd port that is known by its certificate.
fn port(guarded: &Guarded, user: &str) -> Endpoint {
    Endpoint::secured(&guarded.etcd[0], &guarded.security(user))
}

/// A client of the first etcd port that has logged in. The port must serve already.
async fn log_in(guarded: &Guarded, user: &str, password: &str) -> Endpoint {
    let stranger = port(guarded, "stranger");
    stranger.showing("token", &token(&stranger, user, password).await)
}

/// Runs a command of `ctl` that only reads, until it succeeds: the servers may still look for their new addresses.
async fn read(guarded: &Guarded, words: &[&str]) -> String {
    until("ctl reads", async || guarded.ctl(STORE, words)).await
}

/// The same for a command with `--json`. Notices on standard error may stand around the answer.
async fn read_json(guarded: &Guarded, words: &[&str]) -> Value {
    let said = read(guarded, &[words, &["--json"]].concat()).await;
    let answer = said.find('{').and_then(|at| serde_json::Deserializer::from_str(&said[at..]).into_iter().next());
    answer.and_then(Result::ok).unwrap_or_else(|| panic!("no JSON in: {said}"))
}

/// The lines of an export.
async fn export(guarded: &Guarded, prefix: &str) -> Vec<String> {
    let said = read(guarded, &["export", "--prefix", prefix]).await;
    said.lines().filter(|line| line.starts_with('{')).map(str::to_owned).collect()
}

/// Compares the keys with a prefix, and their values.
async fn check_keys(guarded: &Guarded, prefix: &str, wanted: &[(&str, &str)]) {
    let found = Vec::from_iter(export(guarded, prefix).await.iter().map(|line| line.parse::<Value>().unwrap()));
    assert_eq!(found, Vec::from_iter(wanted.iter().map(|(key, value)| json!({ "key": key, "value": value }))));
}

/// Compares the keys outside of the etcd port with the line of `sha256sum` that the release's export gave.
async fn check_sum(guarded: &Guarded, written: &str) {
    let mut lines = Vec::new();
    for prefix in ["bulk/", "full/", "last/", "shop/"] {
        lines.extend(export(guarded, prefix).await);
    }
    assert_eq!(hash(&lines), written[..16], "the sum of {} pairs", lines.len());
}

/// The switch of rights, the users, the roles and the quotas, in the form of the files `policy.json`.
async fn policy(guarded: &Guarded) -> Value {
    let shown = read_json(guarded, &["auth", "show"]).await;
    let limit = |quota: &Value| json!({ "prefix": quota["prefix"], "bytes": quota["bytes"] });
    let quotas = Vec::from_iter(shown["quotas"].as_array().unwrap().iter().map(limit));
    json!({ "enabled": shown["enabled"], "users": shown["users"], "roles": shown["roles"], "quotas": quotas })
}

async fn check_policy(guarded: &Guarded, written: &str) {
    assert_eq!(policy(guarded).await, written.parse::<Value>().unwrap());
}

/// Checks that a lease has exactly these keys, and that its revoke deletes them and no others.
async fn check_lease(guarded: &Guarded, lease: i64, keys: &[&str]) {
    let root = port(guarded, ADMIN);
    let keys = Vec::from_iter(keys.iter().map(|key| Value::from(base64(key))));
    let mut others = root.pairs("/").await;
    others.retain(|pair| !keys.contains(&pair["key"]));

    let state = passes(&root, "lease/timetolive", json!({ "ID": lease, "keys": true })).await;
    assert!(number(&state["TTL"]) > 0, "lease {lease} has ended: {state}");
    let listed = state["keys"].as_array().cloned().unwrap_or_default();
    assert!(listed.len() == keys.len() && keys.iter().all(|key| listed.contains(key)), "lease {lease}: {state}");

    passes(&root, "lease/revoke", json!({ "ID": lease })).await;
    assert_eq!(root.pairs("/").await, others, "after the revoke of lease {lease}");
}

/// Checks the leases of `pairs.json`, and ends them.
async fn check_leases_of_cluster(guarded: &Guarded) {
    check_lease(guarded, 1, &["/old/leased"]).await;
    // `/service/freed` has left this lease. In the stores its stale ticket must not take it along (X18).
    check_lease(guarded, 2, &["/app/0", "/service/a", "/service/z"]).await;
    check_lease(guarded, 3, &[]).await;
}
