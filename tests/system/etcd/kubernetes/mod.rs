//! Kubernetes on the port: real apiservers under faults, through an upgrade and between two sites, kubeadm's preflight,
//! and the tests of the apiserver's storage. The Go code is in `tests/kubernetes`.

mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use serde_json::Value;
use tempfile::TempDir;
use testkit::ports::free_address;

use super::Fronts;
use crate::support::process::this_version;
use crate::support::program::Program;
use crate::support::settings::release_with_etcd_port;
use crate::support::{Cluster, ClusterShape, foreign, run, run_within};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const STORAGE: &str = "k8s.io/apiserver/pkg/storage/etcd3";
/// Its lines that begin with `Test` name the storage tests that must fail.
const PAGE: &str = "docs/internals/kubernetes.md";
const REGION_BYTES: u64 = 256 << 10;

fn go(arguments: &[&str]) -> Command {
    let mut command = Command::new("go");
    command.args(arguments).current_dir(Path::new(ROOT).join("tests/kubernetes")).stdin(Stdio::null());
    command
}

/// The path of a program of Kubernetes.
fn kubernetes(name: &str) -> PathBuf {
    PathBuf::from(env::var_os("KUBERNETES_BIN").expect("KUBERNETES_BIN names the programs' directory")).join(name)
}

fn version(name: &str, arguments: &[&str]) -> String {
    let output = Command::new(kubernetes(name)).args(arguments).output().unwrap();
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn build_load() -> PathBuf {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("kubernetes_load");
    assert!(go(&["build", "-buildvcs=false", "-o", program.to_str().unwrap(), "./load"]).status().unwrap().success());
    program
}

fn load(program: &Path, cluster: &Cluster, addresses: &[String]) -> Command {
    println!("{}", version("kube-apiserver", &["--version"]));
    // The apiservers' logs stay with those of the servers after a failure.
    let dir = cluster.stores[0].data_dir.with_file_name("apiservers");
    fs::create_dir(&dir).unwrap();
    let mut load = Command::new(program);
    load.arg("-program").arg(kubernetes("kube-apiserver")).arg("-dir").arg(dir);
    load.args(["-listen", &[free_address(), free_address()].join(",")]);
    load.args(["-etcd", &addresses.join(","), "-servers", &cluster.endpoints().join(",")]);
    load
}

#[test]
#[ignore = "make kubernetes runs it"]
fn apiservers_list_watch_and_compact_under_faults() {
    let program = build_load();
    run_within(Duration::from_secs(900), async {
        let shape = ClusterShape::default()
            .setting("RAFTSTORE__REGION_MAX_SIZE", REGION_BYTES * 3 / 2)
            .setting("RAFTSTORE__REGION_SPLIT_SIZE", REGION_BYTES)
            .setting("RAFTSTORE__REGION_SPLIT_CHECK_DIFF", REGION_BYTES / 8)
            .setting("RAFTSTORE__SPLIT_REGION_CHECK_TICK_INTERVAL_MS", 300);
        let Fronts { mut cluster, addresses } = Fronts::start(shape, &[]).await;
        foreign::check(load(&program, &cluster, &addresses), &mut cluster).await;

        let objects = mvcc::key::encode_range(b"etcd/k//registry/podtemplates/", b"etcd/k//registry/podtemplates0");
        let routes = cluster.routes().await;
        let borders = routes.iter().filter(|route| objects.contains(&route.descriptor.range.start)).count();
        println!("the objects lie in {} regions", borders + 1);
        assert!(borders >= 3, "the objects' regions have hardly split");
    });
}

#[test]
#[ignore = "make kubernetes runs it"]
fn deployment_scales_through_an_upgrade() {
    let Some(released) = release_with_etcd_port() else { return };
    let program = build_load();
    run_within(Duration::from_secs(900), async {
        let Fronts { mut cluster, addresses } =
            Fronts::start_placed(ClusterShape::default(), &[], |process, _| process.of_version(&released)).await;
        let mut command = load(&program, &cluster, &addresses);
        command.arg("-manager").arg(kubernetes("kube-controller-manager"));
        foreign::check(command, &mut cluster).await;
    });
}

/// Moves this thread, and all that it starts, to a new network. kubeadm opens fixed ports, and needs a default route.
fn enter_own_network() {
    // SAFETY: the call takes no memory.
    assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNET) }, 0, "this test needs root");
    for words in [
        "link set lo up",
        "link add v0 type veth peer name v1",
        "address add 192.0.2.1/24 dev v0",
        "link set v0 up",
        "link set v1 up",
        "route add default via 192.0.2.2",
    ] {
        assert!(Command::new("ip").args(words.split(' ')).status().unwrap().success(), "ip {words}");
    }
}

/// What kubeadm's preflight says at a new cluster. This machine is no node, so each failed check is only a warning.
async fn preflight(shape: ClusterShape) -> String {
    let fronts = Fronts::start(shape, &[]).await;
    let endpoints = Vec::from_iter(fronts.addresses.iter().map(|address| format!("http://{address}")));
    let dir = TempDir::new().unwrap();
    let config = dir.path().join("kubeadm.yaml");
    let text = include_str!("../../../kubernetes/kubeadm.yaml")
        .replace("$PORT", free_address().rsplit_once(':').unwrap().1)
        .replace("$VERSION", &version("kubeadm", &["version", "--output=short"]))
        .replace("$ENDPOINTS", &format!("{endpoints:?}"))
        .replace("$DIR", dir.path().to_str().unwrap());
    fs::write(&config, text).unwrap();
    let mut kubeadm = Command::new(kubernetes("kubeadm"));
    // Without PATH it starts no tool such as modprobe. A dry run pulls no image, and writes only to this directory.
    kubeadm.env_clear().env("KUBEADM_INIT_DRYRUN_DIR", dir.path());
    kubeadm.args(["init", "phase", "preflight", "--dry-run", "--ignore-preflight-errors=all", "--config"]).arg(config);
    let (status, said) = Program::run(kubeadm, "").end();
    assert!(status.success(), "{said}");
    said
}

#[test]
#[ignore = "make kubernetes runs it"]
fn kubeadm_accepts_the_version_and_refuses_an_older_one() {
    enter_own_network();
    run(async {
        let said = preflight(ClusterShape::default()).await;
        assert!(!said.contains("ExternalEtcdVersion"), "{said}");
        let said = preflight(ClusterShape::default().setting("ETCD__VERSION", "3.5.13")).await;
        let refusals = said.lines().filter(|line| line.contains("ExternalEtcdVersion") && line.contains("3.5.13"));
        assert_eq!(refusals.count(), 3, "{said}");
    });
}

/// A test of Go, or a subtest.
#[derive(Default)]
struct Outcome {
    /// `pass`, `fail` or `skip`; another word if the test has not ended.
    action: String,
    output: String,
}

/// Runs the tests of the apiserver's storage, each on a fresh server.
fn storage_tests() -> BTreeMap<String, Outcome> {
    // Without the optimiser, the first build is much shorter.
    let mut command =
        go(&["test", "-json", "-count=1", "-vet=off", "-timeout=30m", "-gcflags=k8s.io/...=-N -l -dwarf=false"]);
    let output = command.arg(STORAGE).env("RAFTYARD", this_version()).stderr(Stdio::inherit()).output().unwrap();
    let mut tests: BTreeMap<String, Outcome> = BTreeMap::new();
    let mut outside = String::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let event: Value = serde_json::from_str(line).unwrap();
        match (event["Test"].as_str(), event["Output"].as_str()) {
            (Some(name), Some(text)) => tests.entry(name.to_owned()).or_default().output += text,
            (Some(name), None) => {
                tests.entry(name.to_owned()).or_default().action = event["Action"].as_str().unwrap().to_owned()
            }
            (None, text) => outside += text.unwrap_or_default(),
        }
    }
    // After a panic or a failed build, Go does not print this line.
    assert!(outside.lines().any(|line| line == "FAIL" || line == "PASS"), "not all tests have run:\n{outside}");
    tests
}

#[test]
#[ignore = "make kubernetes runs it"]
fn storage_tests_fail_only_as_listed() {
    let tests = storage_tests();
    // A test fails with each of its subtests, so it counts only if it has no subtest with its outcome.
    let ended_with = |action: &str| -> BTreeSet<&str> {
        let all: Vec<&str> =
            tests.iter().filter(|(_, test)| test.action == action).map(|(name, _)| name.as_str()).collect();
        all.iter().copied().filter(|name| !all.iter().any(|other| other.starts_with(&format!("{name}/")))).collect()
    };
    let failed = ended_with("fail");
    println!(
        "{STORAGE}: {} tests pass, {} fail, {} skip",
        ended_with("pass").len(),
        failed.len(),
        ended_with("skip").len()
    );
    let page = fs::read_to_string(Path::new(ROOT).join(PAGE)).unwrap();
    let listed: BTreeSet<&str> = page.lines().filter(|line| line.starts_with("Test")).collect();
    let new: Vec<_> = failed.difference(&listed).collect();
    for name in &new {
        println!("{}", tests[**name].output);
    }
    let gone: Vec<_> = listed.difference(&failed).collect();
    assert!(
        new.is_empty() && gone.is_empty(),
        "{PAGE} lacks the failures {new:#?}\nand lists these, which do not fail: {gone:#?}"
    );
}
