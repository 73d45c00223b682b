//! etcd's clients for Java and Python at three servers. The programs are in `tests/etcd_clients`.

use std::process::Command;

use tempfile::TempDir;

use super::Fronts;
use crate::client_java::program::Program;
use crate::support::{ClusterShape, foreign, run};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/etcd_clients");

#[test]
#[ignore = "make clients runs it"]
fn jetcd_locks_and_elects() {
    let Some(program) = Program::build_from("etcd_clients") else { return };
    run(async {
        let Fronts { mut cluster, addresses } = Fronts::start(ClusterShape::default(), &[]).await;
        for mode in ["lock", "election"] {
            foreign::check(program.command(&addresses, mode), &mut cluster).await;
        }
    });
}

#[test]
#[ignore = "make clients runs it"]
fn etcd3gw_watches_a_large_value_and_catches_up() {
    check_python("etcd3gw", "large_watches.py");
}

#[test]
#[ignore = "make clients runs it"]
fn grpcio_takes_a_target_of_three_addresses() {
    check_python("grpcio", "three_addresses.py");
}

fn check_python(package: &str, script: &str) {
    let libraries = TempDir::new().unwrap();
    let mut pip = Command::new("python3");
    pip.current_dir(SOURCES).args(["-m", "pip", "install", package, "--constraint", "constraints.txt"]);
    pip.args(["--no-compile", "--disable-pip-version-check", "--target"]).arg(libraries.path());
    let installed = pip.output().unwrap();
    assert!(installed.status.success(), "pip has failed:\n{}", String::from_utf8_lossy(&installed.stderr));
    run(async {
        let Fronts { mut cluster, addresses } = Fronts::start(ClusterShape::default(), &[]).await;
        let mut python = Command::new("python3");
        python.current_dir(SOURCES).env("PYTHONPATH", libraries.path()).env("no_proxy", "*");
        python.args(["-u", script]).arg(addresses.join(","));
        foreign::check(python, &mut cluster).await;
    });
}
