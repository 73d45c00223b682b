//! `raftyard bench` with TLS, as a user who has one prefix.

use std::process::Command;

use rights::Right;
use serde_json::Value;

use super::{Guarded, STORE, etcd_prefix, hashed, prefix, raw, transactional};
use crate::support::certificates::Authority;
use crate::support::program::Program;
use crate::support::run;

/// The printed command must quote it.
const PREFIX: &str = "app's/";

struct User<'a> {
    guarded: &'a Guarded,
    is_etcd: bool,
}

impl User<'_> {
    fn bench(&self, words: &[&str]) -> Command {
        let files = self.guarded.files("app");
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftyard"));
        command.args(["bench", "--keys", "200", "--clients", "4", "--timeout", "100", "--pd", self.guarded.address(0)]);
        if self.is_etcd {
            command.arg("--etcd").arg(&self.guarded.etcd[0]);
        }
        command.arg("--ca-path").arg(files.ca).arg("--cert-path").arg(files.cert).arg("--key-path").arg(files.key);
        command.args(words);
        command
    }

    fn kv(&self, words: &[&str]) -> String {
        let first: &[&str] = if self.is_etcd { &["--etcd", "kv"] } else { &["kv"] };
        self.guarded.ctl(STORE, &[first, words].concat()).unwrap()
    }

    fn assert_keys(&self, count: &str) {
        let said = self.kv(&["count", "--prefix", PREFIX]);
        assert!(said.lines().any(|line| line == count), "{said}");
    }

    fn leaves_only_foreign_keys(&self) {
        let (status, said) = Program::run(self.bench(&[]), "").end();
        assert!(status.code() == Some(1) && said.contains("give a --prefix"), "{said}");

        let endless = |load| Program::run(self.bench(&[load, "--prefix", PREFIX, "--seconds", "999"]), "");
        let mut interrupted = endless("put");
        let line = interrupted.wait_for("keys below");
        let own = line.split_once("keys below ").unwrap().1.split(',').next().unwrap();
        interrupted.wait_for("put …");
        self.kv(&["put", &format!("{own}00000007-foreign"), "stays"]);
        interrupted.signal(libc::SIGINT);
        let (status, said) = interrupted.end();
        assert!(status.code() == Some(130) && said.contains("PER SECOND"), "{said}");
        self.assert_keys("1");

        let mut killed = endless("scan");
        let line = killed.wait_for("--clean");
        killed.wait_for("scan …");
        killed.signal(libc::SIGKILL);
        killed.end();
        self.assert_keys("201");
        let printed = line.split_once("with: ").unwrap().1;
        let shell = |command: &str| Command::new("sh").args(["-c", command]).output().unwrap();
        assert_eq!(shell(&printed.replace("--keys 200", "--keys 100")).status.code(), Some(1));
        let cleaned = shell(printed);
        assert!(cleaned.status.success(), "{cleaned:?}");
        self.assert_keys("1");
    }

    fn runs_all_loads(&self) {
        let output = self.bench(&["--prefix", PREFIX, "--seconds", "1", "--json"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        for load in (0..5).map(|at: usize| &report["loads"][at]) {
            assert!(load["requests"].as_u64() > Some(0) && load["errors"] == 0 && load["p99_ms"].is_f64(), "{report}");
        }
        self.assert_keys("0");
    }
}

async fn a_password_needs_only_the_authority(guarded: &Guarded) {
    guarded.add_user("bo", &["app"], Some(hashed("secret"))).await;
    let foreign = Authority::new("foreign");
    let dir = tempfile::tempdir().unwrap();
    for (files, password, expected) in [
        (guarded.files("app"), "secret\n", "there are no keys below"),
        (guarded.files("app"), "wrong\n", "cannot log in as bo"),
        (foreign.issue(dir.path(), "other", |_| {}), "secret\n", "is of no authority"),
    ] {
        let words = ["bench", "--clean", "0000000000000001", "--user", "bo", "--prefix", PREFIX, "--timeout", "100"];
        let port = ["--etcd", &guarded.etcd[0], "--ca-path", files.ca.to_str().unwrap()];
        let (_, said) = Program::start(&[&words[..], &port[..]].concat(), password).end();
        assert!(said.contains(expected) && !said.contains("check whether the port"), "{said}");
    }
}

async fn with_each_api(check: fn(&User<'_>)) {
    for shape in [raw(1), transactional(1).setting("ETCD__CLIENT_CERT_AUTH", false)] {
        let guarded = Guarded::start(shape).await;
        guarded.user_with("app", &[(Right::ReadWrite, prefix(PREFIX))]).await;
        guarded.enable().await;
        check(&User { guarded: &guarded, is_etcd: false });
        if !guarded.etcd.is_empty() {
            guarded.grant("app", Right::ReadWrite, etcd_prefix(PREFIX)).await;
            check(&User { guarded: &guarded, is_etcd: true });
            a_password_needs_only_the_authority(&guarded).await;
        }
    }
}

#[test]
fn a_bench_deletes_its_own_keys_and_no_others() {
    run(with_each_api(|user| user.leaves_only_foreign_keys()));
}

#[test]
#[ignore = "runs 15 loads of a second: make test-long"]
fn a_bench_runs_all_loads_in_all_apis() {
    run(with_each_api(|user| user.runs_all_loads()));
}
