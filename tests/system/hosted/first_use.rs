//! The first minutes with servers: certificates, the line that says how to connect, the choice of the kind, and the ids
//! of stores.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use server::data_dir::intent;
use testkit::ports::free_address;
use types::{ClusterKind, InstanceId, StoreId};

use crate::support::process::{Process, this_version};
use crate::support::program::terminal::Terminal;
use crate::support::program::{self, Program};
use crate::support::run;
use crate::support::wait::until;

fn server(name: &str, directory: &Path) -> Process {
    Process::new(name, "server", directory).setting("COORDINATOR__INITIAL_REGIONS", "1")
}

/// The command at the end of the line of a server that has these words.
async fn proposed(server: &Process, words: &str) -> String {
    until(&format!("{} says {words:?}", server.name), async || {
        let log = server.log_of_this_start();
        let line = log.lines().find(|line| line.starts_with("raftyard: ") && line.contains(words));
        line.map(|line| line[line.rfind("raftyard ctl ").unwrap()..].to_owned()).ok_or(log.clone())
    })
    .await
}

fn shell(line: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", line]).env("PATH", this_version().parent().unwrap());
    shell
}

/// Pastes a line into a shell. Gives the output, which is the error if the command has failed.
fn paste(line: &str) -> Result<String, String> {
    let (status, said) = Program::run(shell(line), "").end();
    if status.success() { Ok(said) } else { Err(said) }
}

fn json(line: &str) -> Value {
    let Output { status, stdout, stderr } = shell(&format!("{line} --json")).stdin(Stdio::null()).output().unwrap();
    assert!(status.success(), "{line}: {}", String::from_utf8_lossy(&stderr));
    serde_json::from_slice(&stdout).unwrap()
}

#[test]
fn servers_with_certificates_say_how_to_connect_and_are_numbered() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let certs = directory.path().join("my certs").to_str().unwrap().to_owned();
        for words in ["create", "server fourth 127.0.0.1", "client reports --read-only"] {
            paste(&format!("raftyard cert {words} --certs-dir '{certs}'")).unwrap();
        }
        let etcd = free_address();
        let mut servers = [
            server("first", directory.path()).flag("--certs-dir", &certs),
            server("second", directory.path()).variable("RAFTYARD_CERTS_DIR", &certs).flag("--etcd-addr", &etcd),
            server("third", directory.path())
                .flag("--certs-dir", &certs)
                .variable("RAFTYARD_SECURITY_CA_PATH", "ca.pem"),
            server("fourth", directory.path()).flag("--certs-dir", &format!("{certs}/fourth")),
        ];
        let seeds: Vec<String> = servers[..3].iter().map(|server| server.address.clone()).collect();
        servers.iter_mut().for_each(|server| server.seeds.clone_from(&seeds));
        servers[..3].iter_mut().for_each(Process::start);
        let init = proposed(&servers[0], "waits for its cluster").await;

        let refusal = paste(&format!("{} --timeout 100", init.replace("--api txn", "--api raw"))).unwrap_err();
        assert!(refusal.contains(&format!("seed {} for kind txn", seeds[1])), "{refusal}");
        let founding = json(&format!("{init} --timeout 100"));
        assert_eq!((&founding["founded"], &founding["kind"]), (&true.into(), &"txn".into()));
        assert!(servers[2].log_of_this_start().contains("did you mean RAFTYARD_CA_PATH?"));
        paste(&proposed(&servers[1], &format!("etcd's clients at https://{etcd}")).await).unwrap();

        // The fourth server has chosen its id at the same moment as store 2.
        let cluster = founding["cluster_id"].as_u64().unwrap().into();
        let ident = engine::StoreIdent { cluster, store: StoreId(2), instance: InstanceId(7), kind: ClusterKind::Raw };
        std::fs::create_dir(&servers[3].data_dir).unwrap();
        intent::write(&servers[3].data_dir, ident).unwrap();
        servers[3].start();
        let connect = proposed(&servers[3], "store 4 serves transactions").await;
        assert!(connect.contains(&format!("--pd {} ", seeds.join(","))), "{connect}");
        let stores = json(&connect);
        let ids: Vec<&Value> = stores["stores"].as_array().unwrap().iter().map(|store| &store["store"]["id"]).collect();
        assert_eq!(serde_json::json!(ids), serde_json::json!([1, 2, 3, 4]));

        let ctl = |client: &str, words: &str| {
            paste(&format!("raftyard ctl --pd {} --certs-dir '{certs}/{client}' {words}", seeds[0]))
        };
        ctl("", "put fruit apple").unwrap();
        // On a terminal, a hint has the program's path, the address and the certificates.
        let mut asking = Command::new(this_version());
        asking
            .args(["ctl", "config", "show", "unknown", "--pd", &seeds[0], "--certs-dir", &certs])
            .env("PATH", "/none");
        let (_, said) = Terminal::run(asking, 24, 200).end();
        let hint = said.split('`').find(|part| part.ends_with(" config")).unwrap();
        assert!(hint.contains(&seeds[0]), "{said}");
        paste(&format!("PATH=/none; {hint}")).unwrap();
        for words in ["put fruit pear", "config set max-replicas 1", "log-level debug"] {
            let refusal = ctl("reports", words).unwrap_err();
            assert!(refusal.contains("may only read"), "{words}: {refusal}");
        }
        assert!(ctl("reports", "get fruit").unwrap().contains("apple"));
        servers.iter().for_each(Process::assert_no_panic);
    });
}

#[test]
fn a_person_is_asked_for_the_kind_and_a_script_is_told() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let mut single = server("single", directory.path());
        single.start_once_with(&["--single"]);
        let init = proposed(&single, "has no kind yet").await;
        assert_eq!(single.get("/health").await.unwrap().0, 200);
        let ctl = |words: &[&str]| program::run(&[&["ctl", "--pd", &single.address], words].concat(), "");
        let answer = |words: &[&str], keys: &str| {
            let mut terminal = Terminal::start(&[&["ctl", "--pd", &single.address], words].concat(), 24, 200);
            terminal.wait_for("Kind? [TXN/raw] ");
            terminal.press(keys);
            terminal.end().0
        };
        for words in [&["init"][..], &["put", "fruit", "apple"], &["split", "m"]] {
            assert_eq!(answer(words, "no\n"), Some(4), "{words:?}");
        }
        let piped = format!("echo apple | raftyard ctl --pd {} kv put fruit", single.address);
        let (status, said) = Terminal::run(shell(&piped), 24, 200).end();
        assert!(status == Some(2) && said.contains("init --api txn"), "{said}");
        let (status, said) = ctl(&["init"]);
        assert!(status == Some(0) && said.contains("has no kind yet"), "{said}");

        assert_eq!(answer(&["put", "fruit", "apple"], "\n"), Some(0));
        assert!(paste(&init).unwrap().contains("kind: txn"));
        assert!(ctl(&["get", "fruit"]).1.contains("apple"));
        let (status, said) = ctl(&["init", "--api", "raw"]);
        assert!(status == Some(4) && said.contains("kind txn for life"), "{said}");
        let second = Terminal::start(&["ctl", "--pd", &single.address, "put", "fruit", "pear"], 24, 200);
        assert_eq!(second.end().0, Some(0), "a cluster with a kind needs no question");
    });
}
