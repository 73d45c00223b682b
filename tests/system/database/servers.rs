//! A server inside the program, and `ctl` beside it.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use raftyard::backup::Directory;
use raftyard::watch::Start;
use raftyard::{DatabaseOptions, ErrorKind, Server, ServerConfig, Table, connect};
use testkit::ports::free_address;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::embedded;
use super::suite::{self, SECOND, next_delete};
use crate::support::process::{Process, this_version};
use crate::support::run;
use crate::support::wait::until;

const STOCK: Table<(String, u32), Vec<u64>> = Table::json("stock");

fn at(config: ServerConfig, address: &str) -> ServerConfig {
    config.set("server.addr", address).set("server.status-addr", free_address())
}

fn single(dir: &Path) -> ServerConfig {
    at(ServerConfig::single(dir), &free_address())
}

async fn ctl(address: &str, words: &str) -> Result<String, String> {
    let mut command = Command::new(this_version());
    command.args(["ctl", "--pd", address]).args(words.split(' '));
    let output = spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let [said, complaint] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(said) } else { Err(said + &complaint) }
}

#[test]
fn the_suite_passes_at_a_server_inside_and_ctl_sees_its_tables() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(single(dir.path())).await.unwrap();
        let db = server.database();
        suite::run(db.clone()).await.unwrap();
        db.transact(async |txn| {
            STOCK.put(&txn, ("tea", 250), vec![1, 2]);
            Ok(())
        })
        .await
        .unwrap();
        let ctl = async |words| ctl(server.address(), words).await;
        assert_eq!(ctl("kv scan --table stock").await.unwrap(), "stock(\"tea\", 250)\t[1,2]\n");
        assert!(ctl("kv scan --json").await.unwrap().contains("table_key"));
        assert_eq!(ctl("kv count --table stock").await.unwrap(), "1\n");
        ctl("kv put a 1 --ttl 1h").await.unwrap();
        assert!(ctl("kv ttl a").await.unwrap().starts_with("'a' expires in 3"));
        let swap = "kv txn --if a 1 --if-absent b --get a --del a --put b -1";
        assert_eq!(ctl(swap).await.unwrap(), "a\t1\nthe transaction is committed\n");
        assert!(ctl(swap).await.unwrap_err().contains("key 'a' is not as the transaction expects"));
        assert!(ctl("kv txn --put a 1 --del a").await.unwrap_err().contains("two writes"));
        assert!(ctl("kv txn").await.unwrap_err().contains("required"));
        assert_eq!(db.get_many(["a", "b"]).await.unwrap(), [None, Some("-1".into())]);

        assert_eq!(Server::start(single(dir.path())).await.unwrap_err().kind(), ErrorKind::Stopped);
        let again = at(ServerConfig::single(dir.path()), server.address());
        drop((server, db));
        let db = Server::start(again).await.unwrap().database();
        db.ready(60 * SECOND).await.unwrap();
        assert_eq!(db.get("b").await.unwrap().unwrap(), "-1");
    });
}

#[test]
fn a_database_of_a_server_takes_options() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(single(dir.path())).await.unwrap();
        let named =
            |name: &str| DatabaseOptions { name: Some(name.to_owned()), timeout: 60 * SECOND, ..Default::default() };
        let db = server.database_with(named("shop")).await.unwrap();
        let _lock = db.lock("report", 60 * SECOND).await.unwrap();
        assert!(server.database().try_lock("report", 60 * SECOND).await.unwrap().is_none());
        until("`ctl top` has the name", async || {
            db.put("a", "1").await.unwrap();
            let said = ctl(server.address(), "top --by client").await?;
            if said.contains("shop") { Ok(()) } else { Err(said) }
        })
        .await;
        let in_space = DatabaseOptions { lease_space: Some("none".to_owned()), ..named("shop") };
        for (options, words) in [(named("a b"), "DatabaseOptions::name"), (in_space, "no space of leases")] {
            let error = server.database_with(options).await.unwrap_err();
            assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains(words), "{error}");
        }
        server.shutdown().await.unwrap();
        assert_eq!(db.get("a").await.unwrap_err().kind(), ErrorKind::Stopped);
    });
}

#[test]
fn a_start_is_refused_or_given_up() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        for (key, value) in [("server.adr", "a:1"), ("storage.api", "raw"), ("txn.lease-prefix", "etcd/l/")] {
            let error = Server::start(single(dir.path()).set(key, value)).await.unwrap_err();
            assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains(key), "{error}");
            assert!(key == "storage.api" || error.to_string().contains("ServerConfig::set of"), "{error}");
        }
        assert!(ServerConfig::from_file(dir.path().join("none.toml")).is_err());
        let address = free_address();
        let start = Server::start(at(ServerConfig::join(dir.path(), [&address]), &address));
        assert!(timeout(SECOND, start).await.is_err());
        TcpListener::bind(address).unwrap();

        let dir = tempfile::tempdir().unwrap();
        let error = Server::start(single(dir.path()).set("server.advertise-addr", free_address())).await.unwrap_err();
        assert!(error.to_string().contains("cannot reach its own address"), "{error}");
        // The remedy works on the same directory.
        Server::start(single(dir.path())).await.unwrap().database().ready(60 * SECOND).await.unwrap();
    });
}

#[test]
fn three_programs_are_healthy_and_plain_servers_replace_them_under_load() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let mut plain = ["a", "b", "c"].map(|name| Process::new(name, "server", dir.path()));
        let seeds = Vec::from_iter(plain.iter().map(|process| process.address.clone()));
        let config = |process: &Process| at(ServerConfig::join(&process.data_dir, &seeds), &process.address);
        let starts = try_join_all(plain.iter().map(config).map(Server::start));
        let (servers, _) = tokio::join!(starts, until("the cluster begins", async || ctl(&seeds[0], "init").await));
        let db = connect(&seeds).await.unwrap();
        let is_over = AtomicBool::new(false);
        let load = async {
            let mut written = 0;
            while !is_over.load(Ordering::Relaxed) {
                written += u64::from(db.put(format!("k{written}"), "v").await.is_ok());
                sleep(SECOND / 50).await;
            }
            db.delete(format!("k{written}")).await.unwrap();
            written
        };
        let replace = async {
            for (server, process) in servers.unwrap().into_iter().zip(&mut plain) {
                until("the cluster is healthy", async || ctl(server.address(), "health").await).await;
                assert_eq!(server.failure(), None);
                server.shutdown().await.unwrap();
                process.seeds.clone_from(&seeds);
                process.start_as(&this_version()).await;
            }
            is_over.store(true, Ordering::Relaxed);
        };
        let (written, ()) = tokio::join!(load, replace);
        assert!(written > 10, "{written}");
        assert_eq!(db.range(..).count().await, Ok(written));
    });
}

#[test]
fn a_backup_moves_tables_leases_and_locks_to_a_server() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let store = embedded(&dir.path().join("store"));
        let db = store.database();
        let lock = db.lock("report", 60 * SECOND).await.unwrap();
        let token = lock.token();
        lock.release().await.unwrap();
        let keeper = db.lease(3 * SECOND).await.unwrap().keep().await.unwrap();
        db.transact(async |txn| {
            STOCK.put(&txn, ("tea", 250), vec![1]);
            txn.put_leased("z", "1", keeper.lease()).await
        })
        .await
        .unwrap();
        let folder = dir.path().join("backup");
        store.backup(&Directory::new(&folder), Default::default()).await.unwrap();

        let server = Server::start(single(&dir.path().join("server")).set("txn.lease-prefix", "p/")).await.unwrap();
        let db = server.database();
        db.ready(60 * SECOND).await.unwrap();
        let mut all = db.watch(.., Start::Now, Default::default()).await.unwrap();
        let mut leased = db.watch("z".., Start::Now, Default::default()).await.unwrap();
        ctl(server.address(), &format!("backup restore {}", folder.display())).await.unwrap();
        assert_eq!(next_delete(&mut leased).await.unwrap().key, "z");
        let mut changes = Vec::new();
        while changes.len() < 7 {
            changes.extend(all.next().await.unwrap().unwrap().changes);
        }
        assert_eq!(changes[0].key, "p/r/");
        assert!(changes[6].key.starts_with(b"p/r/") && changes[5].commit < changes[6].commit, "{changes:?}");
        assert_eq!(STOCK.get(&db, ("tea", 250)).await, Ok(Some(vec![1])));
        assert!(db.lock("report", 60 * SECOND).await.unwrap().token() > token);

        server.shutdown().await.unwrap();
        assert_eq!(db.get("a").await.unwrap_err().kind(), ErrorKind::Stopped);
        assert_eq!(db.put("a", "1").await.unwrap_err().kind(), ErrorKind::Stopped);
    });
}

/// K20, X15
#[test]
fn ctl_exports_no_record_of_a_freed_key_and_the_leases_of_a_former_prefix_end() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(single(dir.path()).set("txn.lease-prefix", "p/")).await.unwrap();
        let db = server.database();
        db.ready(60 * SECOND).await.unwrap();
        for key in ["freed", "leased"] {
            db.put_for(key, "v", 3600 * SECOND).await.unwrap();
        }
        db.put("freed", "v").await.unwrap();
        let exported = ctl(server.address(), "export").await.unwrap();
        assert!(exported.contains("p/o/leased") && !exported.contains("p/o/freed"), "{exported}");

        db.put_for("short", "v", 2 * SECOND).await.unwrap();
        let again = at(ServerConfig::single(dir.path()), server.address());
        drop(db);
        server.shutdown().await.unwrap();
        let server = Server::start(again).await.unwrap();
        let db = server.database();
        let is_gone = async || match db.get("short").await {
            Ok(None) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until("the key expires", is_gone).await;
        until("health names the prefix of the other lease", async || {
            let said = format!("{:?}", ctl(server.address(), "health").await);
            if said.contains("former txn.lease-prefix") { Ok(()) } else { Err(said) }
        })
        .await;
    });
}
