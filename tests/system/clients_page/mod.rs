//! The programs of `docs/clients.md`, at a playground, and with TLS at a server that the page's own command starts.
//! Only the addresses change.
//!
//! The programs in Go and Java take seconds to build, and etcd3gw to install, so only `make clients` runs them.

mod page;
mod rust;
mod server;

use std::fs;
use std::io;
use std::process::Command;

use tempfile::TempDir;

use self::page::{block, blocks, fits, quoted, read, replace_once, session};
use self::server::Server;
use crate::support::foreign::{reason_not_here, skip};
use crate::support::program::Program;
use crate::support::run;
use crate::{client_go, client_java};

/// What Python says when it has no pip, or when pip cannot fetch a package.
const NOT_HERE: [&str; 2] = ["No module named pip", "No matching distribution found"];

#[test]
fn curl_puts_gets_and_watches() {
    if Command::new("curl").arg("--version").output().is_err() {
        skip::<()>("curl", "curl is not installed");
        return;
    }
    run(async {
        for server in [Server::playground(), Server::with_tls().await] {
            let text = server.addressed(&block("console"));
            let [put, get, watch] = &session(&text)[..] else { panic!("the page has no put, get and watch:\n{text}") };
            let start = |line: &str| {
                let line = match &server.client {
                    None => line.to_owned(),
                    Some([ca, cert, key]) => {
                        let line = replace_once(line, "127.0.0.1", "https://127.0.0.1");
                        format!("{line} --cacert {ca} --cert {cert} --key {key}")
                    }
                };
                let mut shell = Command::new("sh");
                shell.args(["-c", &format!("exec {line}")]).env("no_proxy", "*");
                Program::run(shell, "")
            };
            let expect = |program: &mut Program, shown: &str| {
                let answer = program.wait_for("{");
                assert!(fits(&answer, shown), "the page shows {shown}, and the answer is {answer}");
            };
            expect(&mut start(put.command), put.output[0]);
            expect(&mut start(get.command), get.output[0]);
            let mut watching = start(watch.command);
            expect(&mut watching, watch.output[0]);
            expect(&mut start(put.command), put.output[0]);
            expect(&mut watching, watch.output[1]);
            let (status, said) = server.get_fruit();
            assert_eq!(status, Some(5), "TiKV's clients must not find etcd's key: {said}");
        }
    });
}

/// Runs a program to its successful end, and gives its output.
fn output_of(mut command: Command) -> String {
    command.env("no_proxy", "*");
    let (status, said) = Program::run(command, "").end();
    assert!(status.success(), "{status}:\n{said}");
    said
}

#[test]
fn etcdctl_writes_and_reads() {
    if Command::new("etcdctl").arg("version").output().is_err() {
        skip::<()>("etcdctl", "etcdctl is not installed");
        return;
    }
    let server = Server::playground();
    let [_, lines] = blocks("sh");
    let mut shell = Command::new("sh");
    shell.args(["-ec", &server.addressed(&lines)]);
    shell.env("ETCDCTL_DIAL_TIMEOUT", "60s").env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    assert!(output_of(shell).lines().any(|line| line == "apple"));
}

#[test]
#[ignore = "make clients runs it"]
fn etcd3gw_writes_and_reads() {
    let libraries = TempDir::new().unwrap();
    let mut pip = Command::new("python3");
    pip.arg("-m").args(quoted("pip install etcd3gw").split(' '));
    pip.args(["--constraint", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/etcd_clients/constraints.txt")]);
    let installed = pip.args(["--no-compile", "--target"]).arg(libraries.path()).output().unwrap();
    assert!(installed.status.success(), "pip has failed:\n{}", String::from_utf8_lossy(&installed.stderr));
    run(async {
        for server in [Server::playground(), Server::with_tls().await] {
            let tls = server.client.as_ref().map(|[ca, cert, key]| {
                format!(", protocol='https', ca_cert={ca:?}, cert_cert={cert:?}, cert_key={key:?}")
            });
            let port = server.etcd_address.rsplit(':').next().unwrap();
            let program = replace_once(&block("python"), "2479", &format!("{port}{}", tls.unwrap_or_default()));
            let mut python = Command::new("python3");
            python.env("PYTHONPATH", libraries.path()).args(["-c", &program]);
            python.env_remove("REQUESTS_CA_BUNDLE").env_remove("CURL_CA_BUNDLE");
            assert!(output_of(python).lines().any(|line| line == "apple"));
        }
    });
}

#[test]
#[ignore = "make clients runs it"]
fn the_default_ports_need_no_flags() {
    let script = r#"
        raftyard=$0
        trap 'kill $!; wait' EXIT
        start() {
            "$raftyard" "$@" --data-dir "$1" >"$1.out" </dev/null &
            timeout 100 sh -c "until grep -qs \"etcd's clients\" $1.out; do sleep 0.1; done"
        }
        ip link set lo up
        start playground --api txn --example-ports --stores 1 --regions 1
        "$raftyard" ctl --pd 127.0.0.1:20160 kv put --etcd fruit apple
        etcdctl --endpoints 127.0.0.1:2479 get fruit | grep apple
        kill $!; wait
        start server --single --etcd-addr 127.0.0.1:2379
        "$raftyard" ctl kv put fruit apple
    "#;
    let in_namespace = Command::new("unshare").args(["-rn", "ip", "link"]).output();
    if !in_namespace.is_ok_and(|output| output.status.success()) {
        skip::<()>("the default ports", "`unshare -rn ip link` fails");
        return;
    }
    let directory = TempDir::new().unwrap();
    let mut shell = Command::new("unshare");
    shell.args(["-rn", "sh", "-ec", script, env!("CARGO_BIN_EXE_raftyard")]).current_dir(directory.path());
    output_of(shell);
}

#[test]
fn python_writes_and_reads() {
    let libraries = TempDir::new().unwrap();
    let mut pip = Command::new("python3");
    // The newest version that the page names. A later release must not change the result of this test.
    pip.arg("-m").args(format!("{}<=0.0.4", quoted("pip install tikv-client")).split(' '));
    pip.args(["--no-compile", "--disable-pip-version-check", "--target"]).arg(libraries.path());
    let lack = match pip.output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some("Python is not installed".to_owned()),
        result => result.map(|output| (!output.status.success()).then(|| reason_not_here(&output, &NOT_HERE))).unwrap(),
    };
    if let Some(lack) = lack {
        skip::<()>("Python's tikv-client", &lack);
        return;
    }
    run(async {
        let server = Server::playground();
        let python = || {
            let mut python = Command::new("python3");
            // The client's threads can crash an interpreter that is shutting down.
            let program = server.addressed(include_str!("tikv_fruit.py")) + "\nimport os; os._exit(0)";
            python.env("PYTHONPATH", libraries.path()).args(["-u", "-c", &program]);
            python
        };
        server.expect_apple(python).await;
    });
}

#[test]
#[ignore = "make clients runs it"]
fn go_writes_and_reads() {
    let Some(module) = client_go::program::Program::build() else { return };
    run(async {
        for server in [Server::playground(), Server::with_tls().await] {
            let mut source = server.addressed(&block("go"));
            if let Some([ca, cert, key]) = &server.client {
                let security = format!("config.NewSecurity({ca:?}, {cert:?}, {key:?}, nil)");
                let update = format!("config.UpdateGlobal(func(c *config.Config) {{ c.Security = {security} }})");
                source = replace_once(&source, "func main() {", &format!("func main() {{\n{update}"));
                source = replace_once(&source, "import (", "import (\n\"github.com/tikv/client-go/v2/config\"");
            }
            let file = server.dir.path().join("fruit.go");
            fs::write(&file, source).unwrap();
            server.expect_apple(|| module.other(&file)).await;
        }
    });
}

#[test]
#[ignore = "make clients runs it"]
fn java_writes_and_reads() {
    let Some(project) = client_java::program::Program::build() else { return };
    run(async {
        for server in [Server::playground(), Server::with_tls().await] {
            let mut source = block("java");
            if let Some([ca, cert, key]) = &server.client {
                let plain = r#"TiConfiguration.createDefault("127.0.0.1:20160")"#;
                let settings = format!(
                    "TiConfiguration tls = {plain}; tls.setTlsEnable(true); tls.setTrustCertCollectionFile({ca:?}); \
                     tls.setKeyCertChainFile({cert:?}); tls.setKeyFile({key:?});"
                );
                source = replace_once(&replace_once(&source, plain, "tls"), "try (", &format!("{settings} try ("));
            }
            let file = server.dir.path().join("Fruit.java");
            fs::write(&file, server.addressed(&source)).unwrap();
            server.expect_apple(|| project.other(&file)).await;
        }
    });
}

#[test]
fn the_page_names_the_versions_that_the_tests_run() {
    let version =
        |start: &str, sign: char| quoted(start).rsplit_once(sign).unwrap().1.split(' ').next().unwrap().to_owned();
    let go = format!("github.com/tikv/client-go/v2 {}\n", version("go get github.com/tikv/client-go/v2", '@'));
    assert!(read("tests/client_go/go.mod").contains(&go), "{go}");
    let pom = read("tests/client_java/pom.xml").replace([' ', '\n'], "");
    for (group, artifact) in [("org.tikv", "tikv-client-java"), ("org.slf4j", "slf4j-simple")] {
        let java = format!("{artifact}</artifactId><version>{}<", version(&format!("{group}:{artifact}"), ':'));
        assert!(pom.contains(&java), "{java}");
    }
    assert_eq!(pom.matches("<dependency>").count(), 2, "the page must name each dependency that its program gets");
    let rust = format!("name = \"tikv-client\"\nversion = \"{}.", version("cargo add tikv-client", '@'));
    assert!(read("Cargo.lock").contains(&rust), "{rust}");
}
