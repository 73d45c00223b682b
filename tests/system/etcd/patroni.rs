//! Patroni keeps a primary and a replica of PostgreSQL through the JSON gateway, as a user with one prefix.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::ports::{free_address, free_port};
use tokio::task::spawn_blocking;

use super::calls::{Endpoint, base64, number};
use super::{Fronts, await_health};
use crate::support::program::{self, Program};
use crate::support::wait::until;
use crate::support::{ClusterShape, run_within};

/// PostgreSQL refuses to run as root. Linux systems have this user without rights.
const OTHER_USER: u32 = 65_534;

const USER: &str = "patroni";
const PASSWORD: &str = "for both members";

/// Runs a program to its end. The other tasks of the test go on meanwhile.
async fn output_of(mut command: Command) -> Result<String, String> {
    command.env("LC_ALL", "C");
    let (status, said) = spawn_blocking(move || Program::run(command, "").end()).await.unwrap();
    if status.success() { Ok(said) } else { Err(said) }
}

/// The port of a PostgreSQL.
#[derive(Clone, Copy)]
struct Database(u16);

impl Database {
    async fn query(self, sql: &str) -> Result<String, String> {
        let mut command = Command::new("psql");
        command.arg(format!("host=127.0.0.1 port={} user=postgres dbname=postgres connect_timeout=10", self.0));
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--command", sql]);
        output_of(command).await
    }

    async fn await_answer(self, sql: &str, wanted: &str) {
        until(&format!("`{sql}` gives {wanted}"), async || {
            let answer = self.query(sql).await?;
            if answer == wanted { Ok(()) } else { Err(answer) }
        })
        .await;
    }

    async fn is_primary(self) -> bool {
        self.query("select pg_is_in_recovery()").await.is_ok_and(|answer| answer == "f")
    }

    async fn await_primary(self) {
        self.await_answer("select pg_is_in_recovery()", "f").await;
    }

    async fn await_rows(self, rows: &str) {
        self.await_answer("select string_agg(word, ' ' order by word) from words", rows).await;
    }
}

/// A Patroni and its PostgreSQL. Dropping it ends both.
struct Member {
    name: &'static str,
    database: Database,
    patroni: Option<Program>,
    log: String,
    dir: TempDir,
}

impl Member {
    fn new(name: &'static str, etcd: &[String]) -> Self {
        let dir = TempDir::new().unwrap();
        let database = Database(free_port());
        let address = format!("127.0.0.1:{}", database.0);
        let rest_address = free_address();
        // On a busy machine, a primary with the default timeout of 10 s may step down without a fault.
        let shared = json!({ "ttl": 60, "retry_timeout": 25, "loop_wait": 2, "postgresql": { "use_pg_rewind": true } });
        // JSON is YAML too.
        let config = json!({
            "scope": "test",
            "name": name,
            "etcd3": { "hosts": etcd.join(","), "username": USER, "password": PASSWORD },
            "restapi": { "listen": rest_address, "connect_address": rest_address },
            "watchdog": { "mode": "off" },
            "bootstrap": { "dcs": shared, "initdb": ["no-sync"] },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": postgres_programs(),
                "data_dir": dir.path().join("data"),
                "pgpass": dir.path().join("pgpass"),
                "authentication": { "superuser": { "username": "postgres" }, "replication": { "username": "replica" } },
                "parameters": { "unix_socket_directories": dir.path() },
                "pg_hba": ["local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
                "basebackup": { "checkpoint": "fast" },
            },
        });
        let file = dir.path().join("patroni.yml");
        fs::write(&file, config.to_string()).unwrap();
        for path in [dir.path(), &file] {
            chown(path, other_user(), other_user()).unwrap();
        }
        Self { name, database, patroni: None, log: String::new(), dir }
    }

    fn start(&mut self) {
        let mut command = Command::new("patroni");
        command.arg("patroni.yml").current_dir(self.dir.path()).env("HOME", self.dir.path()).env("LC_ALL", "C");
        if let Some(user) = other_user() {
            command.uid(user).gid(user);
        }
        self.patroni = Some(Program::run(command, ""));
    }

    async fn patronictl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new("patronictl");
        command.args(["--config-file", "patroni.yml"]).args(arguments).current_dir(self.dir.path());
        output_of(command).await
    }

    /// PostgreSQL serves up to a second before its Patroni knows that.
    async fn await_running(&self) {
        until("Patroni sees its PostgreSQL run", async || {
            let list = self.patronictl(&["list", "--format", "tsv"]).await?;
            // Newer versions call a running replica "streaming".
            let runs = |line: &str| line.contains("running") || line.contains("streaming");
            if list.lines().filter(|line| line.contains(self.name)).any(runs) { Ok(()) } else { Err(list) }
        })
        .await;
    }

    /// Like a crash of the machine: Patroni cannot give its lease back, and PostgreSQL writes no checkpoint.
    fn kill(&mut self) {
        let Some(patroni) = self.patroni.take() else { return };
        // First, or Patroni would start PostgreSQL again.
        patroni.signal(libc::SIGKILL);
        let lock = fs::read_to_string(self.dir.path().join("data/postmaster.pid")).unwrap_or_default();
        // A PostgreSQL in single-user mode writes its id as a negative number.
        if let Some(id) = lock.lines().next().and_then(|line| line.parse().ok()).filter(|id: &i32| *id > 0) {
            // SAFETY: `kill` takes any numbers. After SIGKILL, PostgreSQL would leave its shared memory behind.
            unsafe { libc::kill(id, libc::SIGQUIT) };
        }
        self.log += &patroni.end().1;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("======== the log of Patroni {} ========\n{}", self.name, self.log);
        }
    }
}

fn other_user() -> Option<u32> {
    rustix::process::geteuid().is_root().then_some(OTHER_USER)
}

/// Debian's newest version, whose server is not on PATH. Patroni searches PATH for an empty directory.
fn postgres_programs() -> PathBuf {
    let programs = |version: u32| Path::new("/usr/lib/postgresql").join(version.to_string()).join("bin");
    (10..100).rev().map(programs).find(|dir| dir.join("initdb").exists()).unwrap_or_default()
}

/// The key of Patroni's leader, with its revisions and its lease.
async fn leader_key(etcd: &Endpoint) -> Value {
    until("the leader's key is read", async || {
        let answer = etcd.call("kv/range", json!({ "key": base64("/service/test/leader") })).await;
        answer["kvs"].get(0).cloned().ok_or_else(|| answer.to_string())
    })
    .await
}

async fn await_renewal(etcd: &Endpoint, lease: &Value) {
    let mut last = i64::MAX;
    until("Patroni renews its lease", async || {
        let answer = etcd.call("lease/timetolive", json!({ "ID": lease })).await;
        if !answer["error"].is_null() {
            return Err(answer.to_string());
        }
        let before = std::mem::replace(&mut last, number(&answer["TTL"]));
        if last > before { Ok(()) } else { Err(answer.to_string()) }
    })
    .await;
}

/// `patronictl` writes a setting to the port, and each Patroni reads it there.
async fn change_setting(members: [&Member; 2], megabytes: usize) {
    let value = format!("{megabytes}MB");
    until("patronictl stores a setting", async || {
        members[0].patronictl(&["edit-config", "--force", "--quiet", "--pg", &format!("work_mem={value}")]).await
    })
    .await;
    for member in members {
        member.database.await_answer("show work_mem", &value).await;
    }
}

/// Ends only with a panic.
async fn forbid_two_primaries([one, other]: [Database; 2]) {
    loop {
        // The third look rules out a failover between the first two.
        assert!(!(one.is_primary().await && other.is_primary().await && one.is_primary().await), "two primaries");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn turn_rights_on(fronts: &Fronts) {
    let cluster = &fronts.cluster;
    let grant = ["role", "grant", USER, "readwrite", "--prefix", "/service/test/", "--etcd"];
    until("the role has its prefix", async || cluster.ctl(&grant)).await;
    let add = ["ctl", "--pd", &cluster.stores[0].address, "user", "add", USER, "--role", USER, "--password-stdin"];
    let (status, said) = program::run(&add, PASSWORD);
    assert_eq!(status, Some(0), "{said}");
    cluster.ctl(&["user", "add", "root", "--role", "root"]).unwrap();
    until("rights are on", async || cluster.ctl(&["auth", "enable"])).await;
}

async fn fail_over(fronts: &mut Fronts, anna: &mut Member, ben: &mut Member) {
    let ports = join_all(fronts.addresses.iter().map(|address| Endpoint::logged_in(address, USER, PASSWORD))).await;
    let beyond = ports[0].call("kv/range", json!({ "key": base64("/service/other/leader") })).await;
    assert_eq!(beyond["error"], "etcdserver: permission denied");
    anna.start();
    anna.database.await_primary().await;
    ben.start();
    anna.database.query("create table words (word text); insert into words values ('first')").await.unwrap();
    ben.database.await_rows("first").await;
    // Before the first change of a setting: Patroni never applies one that comes while its PostgreSQL starts.
    ben.await_running().await;
    let leader = leader_key(&ports[0]).await;
    assert_eq!(leader["value"], base64(anna.name));

    for at in 0..ports.len() {
        let port = &ports[(at + 1) % ports.len()];
        fronts.cluster.lead_coordinator(at).await;
        fronts.cluster.stores[at].kill();
        change_setting([anna, ben], 10 + at).await;
        await_renewal(port, &leader["lease"]).await;
        assert_eq!(leader_key(port).await, leader, "the primary has lost its key");
        assert!(anna.database.is_primary().await);
        fronts.cluster.restart(at).await;
        await_health(&fronts.addresses[at]).await;
        println!("server {at} was killed: the primary keeps its key and its lease, and both members get a new setting");
    }

    fronts.cluster.stores[0].kill();
    anna.kill();
    ben.database.await_primary().await;
    assert_eq!(leader_key(&ports[1]).await["value"], base64(ben.name));
    let old_lease = ports[1].call("lease/timetolive", json!({ "ID": leader["lease"] })).await;
    assert_eq!(number(&old_lease["TTL"]), -1, "the old primary still has its lease");
    assert_eq!(ben.database.query("select word from words").await.unwrap(), "first");
    ben.database.query("insert into words values ('second')").await.unwrap();
    println!("the primary and a server were killed: the replica is promoted, and has the row");

    anna.start();
    anna.database.await_rows("first second").await;
    assert!(anna.database.query("insert into words values ('third')").await.unwrap_err().contains("read-only"));
    println!("the old primary is back as a replica, and has the new row");

    // Without a quorum the primary cannot know that it still has its lease.
    fronts.cluster.stores[1].kill();
    ben.database.await_answer("select pg_is_in_recovery()", "t").await;
    fronts.cluster.stores[0].start();
    fronts.cluster.stores[1].start();
    until("a member takes writes again", async || {
        let insert = "insert into words values ('third')";
        if ben.database.is_primary().await {
            ben.database.query(insert).await
        } else {
            anna.database.query(insert).await
        }
    })
    .await;
    for member in [anna, ben] {
        member.database.await_rows("first second third").await;
    }
    println!("two of three servers were killed: the primary steps down, and writes go on after their restart");
}

#[test]
#[ignore = "make patroni runs it"]
fn patroni_fails_postgresql_over() {
    let version = Command::new("patroni").arg("--version").output().expect("patroni is on PATH");
    print!("{}", String::from_utf8_lossy(&version.stdout));
    run_within(Duration::from_secs(900), async {
        let mut fronts = Fronts::start(ClusterShape::default(), &["/service/test/m"]).await;
        turn_rights_on(&fronts).await;
        let [mut anna, mut ben] = ["anna", "ben"].map(|name| Member::new(name, &fronts.addresses));
        let databases = [anna.database, ben.database];
        tokio::select! {
            () = fail_over(&mut fronts, &mut anna, &mut ben) => {}
            () = forbid_two_primaries(databases) => {}
        }
        fronts.cluster.assert_no_panic();
    });
}
