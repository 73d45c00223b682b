//! `raftyard server` and `raftyard coordinator` as a user runs them.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use crate::support::program::{Program, run};

#[test]
fn the_sample_configuration_is_one() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sample.toml");
    for command in ["server", "coordinator"] {
        let (status, sample) = run(&[command, "--print-sample-config"], "");
        assert_eq!(status, Some(0));
        assert!(sample.contains("[coordinator]") && sample.contains("pd-endpoints"), "{sample}");
        std::fs::write(&file, sample).unwrap();
        // Another process may have the sample's ports.
        let data = dir.path().join("data");
        let own = ["--addr", "127.0.0.1:0", "--status-addr", "127.0.0.1:0", "--data-dir", data.to_str().unwrap()];
        let checked = run(&[&[command, "--config", file.to_str().unwrap(), "--config-check"], &own[..]].concat(), "");
        assert_eq!(checked, (Some(0), "config check successful".to_owned()));
        assert!(!data.exists(), "a check makes nothing");
    }
}

#[test]
fn the_settings_in_force_are_printed_as_a_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let print = ["server", "--print-config", "-C", file.path().to_str().unwrap()];
    std::fs::write(&file, "[coprocessor]\nregion-split-size = '1GB'\n[log]\nlevel = 'warn'").unwrap();
    let (status, printed) =
        run(&[&print[..], &["--single", "--log-level", "debug", "--labels", "zone=a"]].concat(), "");
    assert_eq!(status, Some(0), "{printed}");
    for line in ["region-max-size = 1610612736", "level = \"debug\"", "zone = \"a\"", "tick-ms = 50"] {
        assert!(printed.contains(line), "{line} is missing in {printed}");
    }
    std::fs::write(&file, &printed).unwrap();
    assert_eq!(run(&print, ""), (Some(0), printed));
}

#[test]
fn keys_of_tikv_without_effect_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let [file, log, data] = ["tikv.toml", "log", "data"].map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    std::fs::write(&file, "[rocksdb]\nmax-open-files = 40960\n[raftstore]\nprevote = true").unwrap();
    let own = ["server", "-C", &file, "--data-dir", &data, "--addr", "127.0.0.1:0", "--status-addr", "127.0.0.1:0"];
    let (status, said) = run(&[&own[..], &["--config-check"]].concat(), "");
    assert_eq!(status, Some(0), "{said}");
    assert!(said.contains("have no effect here: raftstore.prevote, rocksdb"), "{said}");
    let own = [&own[..], &["--log-file", &log, "--pd-endpoints", "127.0.0.1:1"]].concat();
    let store = Program::start(&own, "");
    wait_for(Path::new(&log), "have no effect here: raftstore.prevote, rocksdb");
    drop(store);
}

#[test]
fn shells_and_man_know_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let (status, script) = run(&["completions", shell], "");
        assert!(status == Some(0) && script.contains("consistency-check"), "{shell}: {script}");
    }
    let (status, page) = run(&["man"], "");
    assert!(status == Some(0) && page.contains(".TH raftyard 1"), "{page}");
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    let (status, said) = run(&["man", pages.to_str().unwrap()], "");
    assert_eq!(status, Some(0), "{said}");
    let page = std::fs::read_to_string(pages.join("raftyard-ctl-scan.1")).unwrap();
    assert!(page.contains("RAFTYARD_PD"), "{page}");
    let (status, said) = run(&["man", "/dev/null/pages"], "");
    assert!(status == Some(1) && said.contains("name a directory"), "{said}");
}

#[test]
fn a_pasted_error_is_explained() {
    let (_, error) = run(&["ctl", "--pd", "nowhere", "store"], "");
    let words: Vec<&str> = ["explain", "--pd"].into_iter().chain(error.split(' ')).collect();
    let (status, said) = run(&words, "");
    assert!(status == Some(0) && said.starts_with("RY-CTL-003") && said.contains("Remedy:"), "{error}: {said}");
    assert_eq!(run(&["explain", "RY-CTL-999"], "").0, Some(2));
}

#[test]
fn a_wrong_configuration_is_told_in_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("raftyard.toml");
    for (text, part) in [
        ("[server]\nadrr = \"a:1\"", "did you mean \"server.addr\"?"),
        ("[sevrer]\naddr = \"a:1\"", "did you mean \"server\"?"),
        ("[server]\naddr = \"a\"", "server.addr"),
        ("[log]\nlevel = \"loud\"", "raftyard.toml:2: log.level is \"loud\", must be"),
        ("[server]\nreserve-percent = 51", "raftyard.toml:2: server.reserve-percent is 51, must be 0 to 50"),
        ("[server]\ndata-dir = \"~/data\"", "raftyard.toml:2: server.data-dir is"),
        ("[storage]\napi-version = 2", "no equal here"),
        ("[server", "raftyard.toml"),
    ] {
        std::fs::write(&file, text).unwrap();
        let (status, said) = run(&["server", "-C", file.to_str().unwrap(), "--config-check"], "");
        assert_eq!(status, Some(2), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
        assert!(said.contains(part) && said.contains("(RY-"), "{part:?} is missing in {said}");
    }
    let log = dir.path().join("log");
    let logged = ["server", "-C", file.to_str().unwrap(), "--log-file", log.to_str().unwrap()];
    assert_eq!(run(&[&logged[..], &["--config-check"]].concat(), "").0, Some(2));
    assert!(!log.exists(), "a check makes nothing");
    assert_eq!(run(&logged, "").0, Some(2));
    assert!(std::fs::read_to_string(&log).unwrap().contains("raftyard.toml"), "the log has the reason, too");
    let (status, said) = run(&["server", "-C", "/does/not/exist.toml"], "");
    assert_eq!((status, said.lines().count()), (Some(2), 1), "{said}");
    assert_eq!(run(&["server", "--no-such-flag"], "").0, Some(2));
}

#[test]
fn an_address_in_use_is_told_in_one_line() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let data = tempfile::tempdir().unwrap();
    let log = data.path().join("log");
    for command in ["server", "coordinator"] {
        let arguments = [
            command,
            "--addr",
            &address,
            "--data-dir",
            data.path().to_str().unwrap(),
            "--log-file",
            log.to_str().unwrap(),
        ];
        let (status, said) = run(&arguments, "");
        assert_eq!(status, Some(1), "{said}");
        assert!(said.starts_with("raftyard: ") && said.contains(&address) && said.contains("(RY-SERVER-"), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
        let logged = std::fs::read_to_string(&log).unwrap();
        let reason =
            logged.lines().find(|line| line.contains("the start failed")).unwrap_or_else(|| panic!("{logged}"));
        assert!(reason.contains(&address), "{reason}");
        std::fs::remove_file(&log).unwrap();
    }
}

#[test]
fn a_store_that_waits_for_others_says_how_many() {
    let data = tempfile::tempdir().unwrap();
    let [coordinator_dir, store_dir] = ["c", "s"].map(|name| data.path().join(name).to_str().unwrap().to_owned());
    let any = ["--addr", "127.0.0.1:0", "--log-level", "info"];
    let own = ["coordinator", "--data-dir", &coordinator_dir, "--status-addr", "127.0.0.1:0", "--replicas", "3"];
    let mut coordinator = Program::start(&[&own[..], &any].concat(), "");
    let endpoint = address(&coordinator.wait_for("status_address="));
    let status = testkit::ports::free_address();
    let own = ["server", "--data-dir", &store_dir, "--status-addr", &status, "--pd-endpoints", &endpoint];
    let mut store = Program::start(&[&own[..], &any].concat(), "");
    let line = store.wait_for("waiting for enough stores");
    assert!(line.contains("[joined=1] [needed=3]"), "{line}");
    // The line of the log comes before the status port has the count.
    testkit::wait::until("the count at /readyz", || {
        let mut connection = TcpStream::connect(&status).unwrap();
        connection.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).unwrap();
        assert!(answer.contains("503"), "{answer}");
        answer.contains("1 of 3")
    });
    // The configuration of the store itself is sound while the store runs, for a check before a restart. Another store
    // finds the port taken.
    let other_dir = data.path().join("other").to_str().unwrap().to_owned();
    for (dir, expected) in [(&store_dir, Some(0)), (&other_dir, Some(1)), (&store_dir, Some(0))] {
        let own = ["server", "--data-dir", dir, "--addr", &status, "--status-addr", "127.0.0.1:0", "--config-check"];
        let (code, said) = run(&own, "");
        assert_eq!((code, said.contains(&status)), (expected, expected == Some(1)), "{said}");
    }
}

/// systemd starts a server again after status 1, and never after status 2.
#[test]
fn only_a_refusal_that_lasts_has_status_2() {
    let data = tempfile::tempdir().unwrap();
    let [own, raw, txn] = ["c", "raw", "txn"].map(|name| data.path().join(name).to_str().unwrap().to_owned());
    let any = ["--addr", "127.0.0.1:0", "--status-addr", "127.0.0.1:0", "--log-level", "info"];
    let mut coordinator =
        Program::start(&[&["coordinator", "--data-dir", &own, "--replicas", "1"][..], &any].concat(), "");
    let endpoint = address(&coordinator.wait_for("status_address="));
    let server = |dir, kind| [&["server", "--data-dir", dir, "--api", kind, "--join", &endpoint][..], &any].concat();
    let ends = |dir, kind, wanted, code| {
        let (status, said) = run(&server(dir, kind), "");
        assert!(status == Some(wanted) && said.contains(code), "{status:?}: {said}");
    };
    Program::start(&server(&raw, "raw"), "").wait_for("store serves");
    ends(&txn, "txn", 2, "RY-COORDINATOR-036");
    ends(&raw, "txn", 2, "RY-SERVER-012");
    ends(&own, "raw", 2, "RY-SERVER-007");

    let policy = data.path().join("raw/POLICY");
    std::fs::write(&policy, "damaged").unwrap();
    ends(&raw, "raw", 2, "RY-SERVER-015");
    // A read that fails, as on a bad cable.
    std::fs::remove_file(&policy).unwrap();
    std::fs::create_dir(&policy).unwrap();
    ends(&raw, "raw", 1, "RY-SERVER-015");
}

/// The address in a line of the log that says that a process serves.
fn address(line: &str) -> String {
    let (_, rest) = line.split_once("[address=").unwrap();
    rest.split(']').next().unwrap().to_owned()
}

#[test]
fn a_store_and_a_coordinator_find_each_other_and_stop_in_order() {
    let data = tempfile::tempdir().unwrap();
    let dir = |name: &str| data.path().join(name).to_str().unwrap().to_owned();
    let any = ["--addr", "127.0.0.1:0", "--status-addr", "127.0.0.1:0", "--log-level", "info"];
    let coordinator_dir = dir("coordinator");
    let own = ["coordinator", "--data-dir", &coordinator_dir, "--replicas", "1", "--split-keys", "g,p"];
    let mut coordinator = Program::start(&[&own[..], &any].concat(), "");
    let endpoint = address(&coordinator.wait_for("status_address="));
    let store_dir = dir("store");
    let own = ["server", "--data-dir", &store_dir, "--pd-endpoints", &endpoint, "--labels", "zone=a"];
    let mut store = Program::start(&[&own[..], &any].concat(), "");
    store.wait_for("\"store serves\"");
    store.terminate();
    let (status, said) = store.end();
    assert_eq!(status.code(), Some(0), "{said}");
    assert!(said.contains("stopping: making the state engine durable") && said.contains("stopping: done"), "{said}");
    coordinator.terminate();
    let (status, said) = coordinator.end();
    assert_eq!(status.code(), Some(0), "{said}");
}

#[test]
fn a_log_that_is_rotated_goes_on_in_a_new_file() {
    let data = tempfile::tempdir().unwrap();
    let [log, old] = ["store.log", "store.log.1"].map(|name| data.path().join(name));
    let any = ["--addr", "127.0.0.1:0", "--status-addr", "127.0.0.1:0", "--log-file", log.to_str().unwrap()];
    // Nothing listens at port 1: the store waits for its coordinator.
    let own = ["server", "--data-dir", data.path().to_str().unwrap(), "--pd-endpoints", "127.0.0.1:1"];
    let store = Program::start(&[&own[..], &any].concat(), "");
    wait_for(&log, "waiting for the coordinator");
    std::fs::rename(&log, &old).unwrap();
    store.signal(libc::SIGHUP);
    wait_for(&log, "log file opened anew");
    store.terminate();
    let (status, said) = store.end();
    assert_eq!(status.code(), Some(0), "{said}");
}

#[test]
fn nohup_keeps_a_server_alive_when_its_terminal_closes() {
    let data = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new("nohup");
    command.args([env!("CARGO_BIN_EXE_raftyard"), "server", "--data-dir", data.path().to_str().unwrap()]);
    command.args(["--addr", "127.0.0.1:0", "--status-addr", "127.0.0.1:0", "--pd-endpoints", "127.0.0.1:1"]);
    let mut store = Program::run(command, "");
    store.wait_for("waiting for the coordinator");
    store.signal(libc::SIGHUP);
    store.terminate();
    let (status, said) = store.end();
    assert!(status.success() && said.contains("SIGTERM") && !said.contains("SIGHUP"), "{said}");
}

/// Waits until a file has a text.
fn wait_for(file: &Path, part: &str) {
    let has_part = || std::fs::read_to_string(file).is_ok_and(|text| text.contains(part));
    testkit::wait::until(&format!("{} has {part:?}", file.display()), has_part);
}
