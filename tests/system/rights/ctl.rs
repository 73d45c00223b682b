//! `raftyard ctl` with rights on, and the commands of `docs/rights.md`.

use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use client::http::{Method, request};
use rights::{Change, DENIED, Key, Policy, ROOT, Right, Scope};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::ports::free_address;

use super::{ADMIN, Guarded, STORE, etcd_prefix, hashed, prefix, raw, transactional};
use crate::support::process::this_version;
use crate::support::program::Program;
use crate::support::program::terminal::Terminal;
use crate::support::run;
use crate::support::wait::TIMEOUT;

const PAGE: &str = include_str!("../../../docs/rights.md");

/// The lines of the first block of a language below a heading of the page.
fn block(heading: &str, language: &str) -> Vec<&'static str> {
    let section = PAGE.split_once(heading).unwrap().1;
    section.split_once(&format!("```{language}\n")).unwrap().1.lines().take_while(|line| *line != "```").collect()
}

/// A shell in which `ctl` asks only this address.
fn shell(directory: &Path, address: &str, text: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", this_version().parent().unwrap()).current_dir(directory);
    shell.arg("-c").arg(format!("export RAFTYARD_PD={address}\n{text}"));
    shell
}

/// The same with the certificate of the servers.
pub(super) fn shell_at(guarded: &Guarded, text: &str) -> Command {
    let files = guarded.files(STORE);
    let mut shell = shell(guarded.dir.path(), guarded.address(0), text);
    shell.env("RAFTYARD_CA_PATH", files.ca).env("RAFTYARD_CERT_PATH", files.cert).env("RAFTYARD_KEY_PATH", files.key);
    shell
}

#[track_caller]
pub(super) fn ends_with(wanted: i32, command: Command, input: &str) -> String {
    let shown = format!("{command:?}");
    let (status, said) = Program::run(command, input).end();
    assert_eq!(status.code(), Some(wanted), "{shown}\n{said}");
    said
}

fn key(bytes: &'static [u8]) -> Key {
    Key(Bytes::from_static(bytes))
}

#[test]
fn the_commands_of_the_page_keep_two_applications_apart() {
    run(async {
        let directory = TempDir::new().unwrap();
        let address = free_address();
        let line = |text: &str| shell(directory.path(), &address, &format!("exec {text}"));
        let ctl = |user: &str, words: &str| line(&format!("raftyard ctl --certs-dir certs/{user} {words}"));
        let commands = block("## Two applications", "sh");
        assert_eq!(commands.len(), 10);
        let mut server = None;
        for text in commands {
            let mut command = line(text);
            if text.starts_with("raftyard server") {
                command.env("RAFTYARD__SERVER__ADDR", &address).env("RAFTYARD__SERVER__STATUS_ADDR", free_address());
                server.insert(Program::run(command, "")).wait_for("serves transactions at");
            } else {
                ends_with(0, command, "");
            }
        }

        for (words, part) in [
            ("kv put shop/tea 12", "is set"),
            ("kv txn --if shop/tea 12 --put shop/rum 3", "committed"),
            ("kv get shop/tea", "12"),
            ("kv scan --prefix shop/ --reverse", "shop/rum\t3"),
            ("kv count --prefix shop/", "2"),
            ("watch --prefix shop/ --snapshot --once", "shop/tea"),
        ] {
            let said = ends_with(0, ctl("shop", words), "");
            assert!(said.contains(part), "{words}: {said}");
        }
        // The audit's first refusal is this one, so the commands above have asked for nothing foreign.
        let refusal = block("## Two applications", "text")[0];
        assert!(ends_with(4, ctl("shop", "kv scan --prefix blog/"), "").contains(refusal));
        let first = server.as_mut().unwrap().wait_for("audit: refused");
        assert!(first.contains("blog/"), "{first}");

        for words in ["export --prefix shop/", "backup create saved --prefix shop/"] {
            assert!(ends_with(0, ctl("shop", words), "").contains("2 pairs"), "{words}");
        }
        ends_with(0, ctl("", "user grant shop raftyard:hold"), "");
        ends_with(0, ctl("shop", "backup follow followed --prefix shop/ --once"), "");
        ends_with(0, ctl("shop", "kv delete-range --prefix shop/"), "");
        assert!(ends_with(4, ctl("shop", "restore saved"), "").contains("lacks the role root"));
        for words in [
            "kv get shop/tea",
            "kv put shop/tea 0",
            "watch --prefix shop/",
            "export",
            "backup create stolen --prefix shop/",
            "health",
            "store",
            "user list",
            "auth disable",
        ] {
            let said = ends_with(4, ctl("blog", words), "");
            assert!(said.contains(DENIED), "{words}: {said}");
        }
        ends_with(0, ctl("", "user delete blog"), "");
        assert!(ends_with(4, ctl("blog", "kv get blog/a"), "").contains("has no user"));

        ends_with(0, ctl("", "user add root --role root"), "");
        ends_with(0, ctl("", "user revoke admin root"), "");
        assert!(ends_with(4, ctl("", "auth show"), "").contains("a server's certificate"));
        ends_with(0, line(block("## The way back in", "sh")[0]), "new\n");
    });
}

#[test]
fn the_script_makes_an_equal_policy() {
    run(async {
        let old = Guarded::start(transactional(1)).await;
        let odd = ["--", "-h", r#"it's "$(exit 1)" `a` \n; * #%s"#, " grün "];
        let [json_rows, other_rows] = txn::table::ranges("-my table").map(Scope::from);
        let [half, _] = txn::table::ranges("half").map(Scope::from);
        let scopes = [
            Scope::All,
            half,
            prefix("-a' $b\\"),
            Scope::Range(key(b""), key(b"\0\n")),
            Scope::Range(key(b"\xff"), key(b"")),
            Scope::Range(key(b"k"), key(b"k\0")),
            etcd_prefix("/app/"),
            Scope::Etcd(key(b"k"), key(b"")),
            Scope::Etcd(key(b"k"), key(b"k\0")),
            Scope::Etcd(key(b"\0"), key(b"\0")),
            Scope::Etcd(key(b""), key(b"\0")),
            Scope::Leases("default".into()),
            Scope::Leases("-it's".into()),
        ];
        for (at, scope) in scopes.into_iter().enumerate() {
            old.grant(odd[at % 4], [Right::Read, Right::Write, Right::ReadWrite][at % 3], scope).await;
        }
        for scope in [json_rows, other_rows, Scope::Leases("left".into())] {
            old.grant("temporary", Right::Read, scope).await;
        }
        old.revoke("temporary", Scope::Leases("left".into())).await;
        old.change(Change::AddRole { role: ROOT.into() }).await;
        let password = hashed("secret");
        old.add_user(odd[2], &odd, Some(password)).await;
        let confine = Some(key(b"-\xfd"));
        old.change(Change::AddUser { user: odd[1].into(), password: None, roles: Vec::new(), confine }).await;
        old.enable().await;

        let roles = old.ctl(ADMIN, &["role", "list"]).unwrap();
        assert!(roles.contains("--etcd --prefix /app/"), "{roles}");
        assert_eq!(roles.matches("--table").count(), 1, "{roles}");
        let shown: Value = serde_json::from_str(&old.ctl(ADMIN, &["auth", "show", "--json"]).unwrap()).unwrap();
        assert_eq!(
            shown["users"][0],
            json!({ "name": "-h", "roles": [], "has_password": false, "password_hash": null, "confine": "2DFD" })
        );
        assert_eq!(shown["roles"][5]["grants"], json!([{ "right": "read", "table": "-my table" }]));
        let script = old.ctl(ADMIN, &["auth", "show", "--script"]).unwrap();
        assert!(script.ends_with("auth enable"), "{script}");
        assert!(!script.contains(json!(password)["hash"].as_str().unwrap()));

        let new = Guarded::start(transactional(1)).await;
        let said = ends_with(0, shell_at(&new, &script), "");
        assert!(said.contains(&format!("{} needs a new password", odd[2])), "{said}");
        let mut wanted = old.admin(STORE).auth().await.unwrap().policy;
        wanted.users.values_mut().for_each(|user| user.password = None);
        let made = new.admin(STORE).auth().await.unwrap().policy;
        assert_eq!(Policy { revision: wanted.revision, ..made }, wanted);

        for (status, words) in [
            (0, "revoke --table half -- -h"),
            (4, "revoke --table half -- -h"),
            (4, "grant r read --prefix etcd/"),
            (2, "grant r --all"),
            (2, "grant r read"),
            (2, "grant r read --prefix ''"),
            (2, "grant r read --all --prefix a"),
            (2, "grant r read --etcd --table t"),
            (2, r"grant r read --etcd --to '\000'"),
        ] {
            ends_with(status, shell_at(&new, &format!("raftyard ctl role {words}")), "");
        }
    });
}

#[test]
fn a_lost_root_password_is_replaced_with_the_certificate_of_a_server() {
    run(async {
        let guarded = Guarded::start(transactional(1)).await;
        let ctl = |words: &str| shell_at(&guarded, &format!("exec raftyard ctl {words}"));
        ends_with(0, ctl("user add root --role root --password-stdin"), "\u{feff}lost one\r\n");
        guarded.change(Change::Enable { force: false }).await;
        let security = guarded.security("operator");
        let logs_in = async |password: &str| {
            let body = Some(json!({ "name": "root", "password": password }).to_string().into());
            let answer =
                request(&guarded.etcd[0], Method::Post, "/v3/auth/authenticate", body, TIMEOUT, &security).await;
            answer.unwrap().status == 200
        };
        assert!(logs_in("lost one").await);
        for input in ["\n".to_owned(), "x".repeat(1025)] {
            ends_with(2, ctl("user passwd root"), &input);
        }

        let mut terminal = Terminal::run(ctl("user passwd root"), 24, 80);
        let mut seen = String::new();
        for question in ["Password:", "Again:"] {
            seen += &terminal.wait_for(question);
            terminal.press("sesame\n");
        }
        let (status, rest) = terminal.end();
        assert_eq!(status, Some(0), "{rest}");
        assert!(logs_in("sesame").await);
        assert!(!logs_in("lost one").await);
        assert!([seen, rest, guarded.logs()].iter().all(|text| !text.contains("sesame")));
    });
}

#[test]
#[ignore = "three servers, and a wait for a dead store"]
fn a_change_names_its_late_stores_and_holds_at_the_others() {
    run(async {
        let mut guarded = Guarded::start(raw(3)).await;
        guarded.user_with("shop", &[(Right::ReadWrite, prefix("shop/"))]).await;
        guarded.enable().await;
        let saved = guarded.dir.path().join("saved");
        guarded.ctl("shop", &["kv", "put", "shop/tea", "12"]).unwrap();
        guarded.ctl("shop", &["export", "--prefix", "shop/"]).unwrap();
        guarded.ctl("shop", &["backup", "create", saved.to_str().unwrap(), "--prefix", "shop/"]).unwrap();

        let view = guarded.admin(STORE).hosting().await.unwrap();
        let id_of =
            |at: usize| *view.voters.iter().find(|id| view.address_of(**id) == Some(guarded.address(at))).unwrap();
        let at = if view.leader == Some(id_of(1)) { 2 } else { 1 };
        let late = id_of(at);
        guarded.cluster.stores[at].kill();
        let said = ends_with(3, shell_at(&guarded, "raftyard ctl role revoke shop --prefix shop/"), "");
        assert!(said.contains(&format!("holds at all stores except {late}:")), "{said}");
        assert!(guarded.ctl("shop", &["kv", "get", "shop/tea"]).unwrap_err().contains(DENIED));
    });
}
