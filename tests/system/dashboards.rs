//! The dashboards and alerts of `etc/`, held against a Prometheus that watches a playground as `make dashboards` starts
//! them. Without `prometheus` and `promtool` the tests that need them print that they are skipped.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use client::http::{Method, request};
use net::Security;
use overview::problem::Kind;
use serde_json::Value;

use crate::etcd::Fronts;
use crate::support::ClusterShape;
use crate::support::program::Program;

const DASHBOARDS: [&str; 3] = ["cluster", "stores", "placement"];

/// How long an expression may stay without a value; only one that never gets any waits for so long.
const TIMEOUT: Duration = Duration::from_secs(180);

/// A pause between two rounds of questions: Prometheus has something new every two seconds.
const PAUSE: Duration = Duration::from_millis(500);

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn is_missing(tool: &str) -> bool {
    let missing = Command::new(tool).arg("--version").output().is_err();
    if missing {
        println!("skipped: {tool} cannot be run; install prometheus to check the dashboards and alerts");
    }
    missing
}

/// The panels of a dashboard that show something: all but the titles of rows.
fn panels(dashboard: &str) -> Vec<Value> {
    let dashboard: Value = serde_json::from_str(&read(&format!("etc/grafana/{dashboard}.json"))).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    panels.filter(|panel| panel["type"] != "row").cloned().collect()
}

#[test]
fn every_panel_says_what_to_do_and_has_a_unit() {
    // The playground of the other tests has no etcd port. The tests of that port look for the metrics of its dashboard.
    for dashboard in DASHBOARDS.into_iter().chain(["etcd"]) {
        let panels = panels(dashboard);
        assert!(!panels.is_empty());
        assert_eq!(panels.iter().map(|panel| panel["id"].as_u64()).collect::<BTreeSet<_>>().len(), panels.len());
        for panel in panels {
            let text = |pointer: &str| panel.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
            assert!(text("/description").ends_with('.'), "{panel:#}");
            assert!(!text("/fieldConfig/defaults/unit").is_empty(), "{panel:#}");
            assert_eq!(text("/datasource/uid"), "$datasource", "{panel:#}");
            // A range query would show the last value long after the data have stopped.
            assert!(panel["type"] != "stat" || panel["targets"][0]["instant"] == true, "{panel:#}");
        }
    }
}

#[test]
fn every_alert_has_a_test_and_a_section_for_operators() {
    let (rules, tests) = (read("etc/prometheus/alerts.yml"), read("etc/prometheus/alerts.test.yml"));
    let alerts: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(!alerts.is_empty());
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        let runbook = alert.lines().find_map(|line| line.trim().strip_prefix("runbook: ")?.split_once('#'));
        let (page, section) = runbook.unwrap_or_else(|| panic!("{name} has no runbook"));
        let headings: BTreeSet<String> = read(page)
            .lines()
            .filter_map(|line| line.strip_prefix("### ").or(line.strip_prefix("## ")))
            .map(anchor)
            .collect();
        assert!(headings.contains(section), "{name} names {section:?}, and {page} has {headings:?}");
        let url = format!("{{{{ $externalURL }}}}/user/viewer.html?{}#{section}", page.trim_start_matches("docs/"));
        assert!(alert.contains(&format!("runbook_url: {url:?}")), "{name} lacks the link {url}");
        assert!(alert.contains(" summary: "), "{name} does not say what to do");
        let test = tests.split("- name: ").find(|test| test.lines().next() == Some(name));
        let test = test.unwrap_or_else(|| panic!("{name} has no test"));
        let (_, behind) =
            test.split_once(&format!("alertname=\"{name}\"")).unwrap_or_else(|| panic!("{name} never fires"));
        assert!(behind.contains("exp_samples: []"), "{name} does not rest again");
    }
}

#[test]
fn every_kind_of_problem_has_an_alert() {
    // These alerts read another metric, which tells more or needs no coordinator.
    let by_other_metric = [
        (Kind::NotFounded, "RaftyardNoStoreFound"),
        (Kind::NoQuorum, "RaftyardRegionsWithoutLeader"),
        (Kind::RegionsFrozen, "RaftyardRegionsStandStill"),
        (Kind::RegionsStalled, "RaftyardRegionsStandStill"),
        (Kind::ReplicasDiffer, "RaftyardReplicasDiffer"),
        (Kind::DiskFull, "RaftyardDiskFull"),
        (Kind::StoreSilent, "RaftyardStoreUnreachable"),
        (Kind::CoordinatorLeaderless, "RaftyardCoordinatorWithoutLeader"),
        (Kind::DiskNearlyFull, "RaftyardDiskNearlyFull"),
        (Kind::StoresOverloaded, "RaftyardStoresOverloaded"),
        (Kind::ReplicasMissing, "RaftyardReplicasMissing"),
        (Kind::StoreSheds, "RaftyardStoreShedsReplicas"),
        (Kind::RuleUnmet, "RaftyardNoStoreFits"),
        (Kind::SchedulersWait, "RaftyardSchedulersWait"),
        (Kind::CertificateExpires, "RaftyardCertificateEndsSoon"),
    ];
    let rules = read("etc/prometheus/alerts.yml");
    let selectors = rules.split("raftyard_health_problems{kind=").skip(1);
    let mut watched: BTreeSet<&str> = selectors.flat_map(|rest| rest.split('"').nth(1).unwrap().split('|')).collect();
    for (kind, alert) in by_other_metric {
        assert!(rules.contains(&format!("- alert: {alert}\n")), "{kind:?} has lost {alert}");
        watched.insert(kind.name());
    }
    for kind in Kind::ALL {
        assert!(watched.remove(kind.name()), "{} needs an alert in etc/prometheus/alerts.yml", kind.name());
    }
    assert!(watched.is_empty(), "alerts wait for kinds that do not exist: {watched:?}");
}

/// What a link to a heading ends in.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|letter| letter.is_alphanumeric() || [' ', '-'].contains(letter));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn promtool_accepts_the_configuration_and_every_alert_fires_and_rests() {
    if is_missing("promtool") {
        return;
    }
    for arguments in [["check", "config", "prometheus.yml"].as_slice(), &["test", "rules", "alerts.test.yml"]] {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("etc/prometheus");
        let output = Command::new("promtool").args(arguments).current_dir(directory).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !said.contains("FAILED"), "promtool {arguments:?}:\n{said}");
    }
}

#[test]
fn promtool_accepts_the_pages_of_the_coordinators_leader() {
    if is_missing("promtool") {
        return;
    }
    crate::support::run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        fronts.at(0).put("key", "value").await;
        let server = &fronts.cluster.stores[0];
        for address in [&server.status_address, &fronts.addresses[0]] {
            let (status, page) = crate::support::http::get(address, "/metrics").await.unwrap();
            let mut promtool = Command::new("promtool");
            promtool.args(["check", "metrics"]);
            let (checked, said) = Program::run(promtool, &page).end();
            assert!(status == 200 && checked.success(), "{address}: {said}");
        }
    });
}

#[test]
fn every_panel_and_every_alert_has_an_answer() {
    if is_missing("prometheus") {
        return;
    }
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("etc/prometheus/playground.sh"));
    command.args([env!("CARGO_BIN_EXE_raftyard"), "playground", "--traffic", "200"]);
    let free = testkit::ports::free_port();
    command.env("PROMETHEUS_PORT", free.to_string()).process_group(0);
    // A group of its own is not told when a person interrupts the tests.
    // SAFETY: the closure makes one system call, which is allowed between fork and exec.
    unsafe {
        command.pre_exec(|| match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        })
    };
    let mut watched = Program::run(command, "");
    let group = Group(watched.id());

    let line = watched.wait_for("Prometheus  http://");
    let prometheus = line.split(['/', ' ']).find(|word| word.starts_with("127.0.0.1:")).unwrap().to_owned();
    let files = line.split(['(', ' ', ')']).find_map(|word| word.strip_suffix("/prometheus.log")).unwrap().to_owned();
    assert!(Path::new(&files).is_dir(), "{line}");
    watched.wait_for("serving until SIGTERM");
    // Two alerts are for a single coordinator, which the playground does not have.
    let (data, status) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", testkit::ports::free_port()));
    let flags = ["--addr", "127.0.0.1:0", "--status-addr", &status, "--data-dir", data.path().to_str().unwrap()];
    let _single = Program::start(&[&["coordinator"], &flags[..]].concat(), "");

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut waiting = panel_expressions();
        waiting.extend(alert_expressions(&prometheus).await);
        // Three servers list all stores, and each store counts once.
        waiting.push(r#"count(up{job="raftyard-store"}) == 3"#.to_owned());
        // Nor has the playground an etcd port.
        let fronts = Fronts::single(ClusterShape::default()).await;
        let targets = format!("- targets: ['{status}', '{}']", fronts.cluster.stores[0].status_address);
        fs::write(Path::new(&files).join("coordinators.yml"), targets).unwrap();
        for path in ["/user/viewer.html", "/user/alerts.md"] {
            let answer = request(&prometheus, Method::Get, path, None, TIMEOUT, &Security::default()).await.unwrap();
            assert_eq!(answer.status, 200, "the alerts link to {path}");
        }
        let deadline = Instant::now() + TIMEOUT;
        loop {
            fronts.at(0).put("key", "value").await;
            let mut without_value = Vec::new();
            for expression in waiting {
                if !has_value(&ask(&prometheus, &format!("/api/v1/query?query={}", encoded(&expression))).await) {
                    without_value.push(expression);
                }
            }
            if without_value.is_empty() {
                break;
            }
            assert!(Instant::now() < deadline, "no value has:\n{}", without_value.join("\n"));
            waiting = without_value;
            tokio::time::sleep(PAUSE).await;
        }
    });

    // As Ctrl-C does.
    group.signal(libc::SIGINT);
    let (status, said) = watched.end();
    assert_eq!(status.code(), Some(0), "{said}");
    assert!(said.contains("store 3 is stopped"), "{said}");
    assert!(TcpStream::connect(&prometheus).is_err(), "Prometheus was left behind");
    assert!(!Path::new(&files).exists(), "{files} was left behind");
}

/// The processes that a shell started from a test, and the shell. They end with the test, however it ends.
struct Group(libc::pid_t);

impl Group {
    fn signal(&self, signal: i32) {
        // SAFETY: a plain system call with a group that this test has made.
        unsafe { libc::kill(-self.0, signal) };
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.signal(libc::SIGKILL);
        }
    }
}

/// What the panels ask, with the variables replaced as Grafana does.
fn panel_expressions() -> Vec<String> {
    let panels = DASHBOARDS.into_iter().flat_map(panels);
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap().clone());
    let expressions = targets.map(|target| target["expr"].as_str().unwrap().to_owned());
    expressions.map(|text| text.replace("$cluster", "playground").replace("$__rate_interval", "10s")).collect()
}

/// What the alerts compare with their bounds.
async fn alert_expressions(prometheus: &str) -> Vec<String> {
    let answer = ask(prometheus, "/api/v1/rules?type=alert").await;
    let rules = answer["groups"][0]["rules"].as_array().unwrap().clone();
    let compared = rules.iter().map(|rule| {
        let query = rule["query"].as_str().unwrap();
        let parts: Vec<_> = query.rsplitn(3, ' ').collect();
        let [bound, comparison, compared] = parts[..] else { panic!("{query} compares nothing") };
        assert!(bound.parse::<f64>().is_ok() && [">", "<", "=="].contains(&comparison), "{query}");
        compared.to_owned()
    });
    let compared: Vec<_> = compared.collect();
    assert_eq!(compared.len(), read("etc/prometheus/alerts.yml").matches("- alert: ").count());
    compared
}

/// Whether an answer holds a number.
fn has_value(answer: &Value) -> bool {
    let samples = answer["result"].as_array().unwrap();
    samples.iter().any(|sample| sample["value"][1].as_str().unwrap() != "NaN")
}

/// The data of an answer of Prometheus.
async fn ask(prometheus: &str, path: &str) -> Value {
    let answer = request(prometheus, Method::Get, path, None, TIMEOUT, &Security::default()).await.unwrap();
    let body: Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!(answer.status, 200, "{path}: {body:#}");
    body["data"].clone()
}

/// A text as a part of a URL.
fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
