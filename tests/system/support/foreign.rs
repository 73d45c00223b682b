//! Programs in other languages, which use a cluster through TiKV's clients and say whether the cluster kept its
//! promises.
//!
//! A line `harness: kill ADDRESS` or `harness: restart ADDRESS` on such a program's standard output asks for something
//! that is done to the cluster's processes; a line `done` on its standard input answers. Its log is its standard error.
//! The steps of an upgrade are `stop ADDRESS`, `upgrade ADDRESS` and `finish upgrade`.
//! The line `harness: disturb` leaves the cluster to the test, while the program's load goes on.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Output, Stdio};

use net::CertificateFiles;
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use crate::support::Cluster;
use crate::support::process::this_version;

/// Lines of the client's log that are shown when a test fails.
const TAIL_LINES: usize = 60;

/// Tells why the tests with a client do not run. Returns nothing, for the place of the program that there is not.
///
/// # Panics
/// With `RAFTYARD_NO_SKIP` in the environment, as under `make clients`.
pub fn skip<T>(client: &str, why: &str) -> Option<T> {
    assert!(std::env::var_os("RAFTYARD_NO_SKIP").is_none(), "the tests with {client} cannot run: {why}");
    // Not by a macro: the test harness keeps to itself what tests that pass print by one.
    let line = format!("skipped: the tests with {client}: {why}\n");
    io::stderr().write_all(line.as_bytes()).unwrap();
    None
}

/// The line by which a tool says that it could not fetch what a program is made of.
///
/// # Panics
/// When the tool says none of the phrases: then the program is wrong, which is no reason to skip its tests.
pub fn reason_not_here(output: &Output, phrases: &[&str]) -> String {
    let said = [&output.stderr[..], &output.stdout].concat();
    let said = String::from_utf8_lossy(&said);
    let reason = said.lines().rfind(|line| phrases.iter().any(|phrase| line.contains(phrase)));
    reason.unwrap_or_else(|| panic!("what the program is made of is wrong:\n{said}")).to_owned()
}

/// Has a program show a certificate.
pub fn secure(program: &mut Command, files: &CertificateFiles) {
    program.arg("-ca").arg(&files.ca).arg("-cert").arg(&files.cert).arg("-key").arg(&files.key);
}

/// Runs a program until it ends, and does what it asks for.
///
/// # Panics
/// When the program says that something was wrong, or a process of the cluster panicked.
pub async fn check(program: Command, cluster: &mut Cluster) {
    obey(program, async |request| serve(cluster, request).await).await;
    cluster.assert_no_panic();
}

/// Runs a program until it ends, and passes its requests to `serve`.
///
/// # Panics
/// When the program says that something was wrong.
pub async fn obey(program: Command, mut serve: impl AsyncFnMut(&str)) {
    let mut run = Run::start(program);
    while let Some(line) = run.next_line().await {
        println!("{line}");
        if let Some(request) = line.strip_prefix("harness: ") {
            serve(request).await;
            run.answer("done");
        }
    }
    run.assert_success();
}

/// Runs a program that leaves the cluster to the test, and does `disturb` under the program's load.
///
/// # Panics
/// As soon as the program says that something was wrong.
pub async fn under_load(program: Command, disturb: impl Future<Output = ()>) {
    let mut run = Run::start(program);
    let first = run.next_line().await;
    assert_eq!(first.as_deref(), Some("harness: disturb"), "the load has not begun");
    // The program is silent until it gets the answer, unless it fails.
    let mut next = Box::pin(Run::read(run.output.take().unwrap()));
    tokio::select! {
        () = disturb => run.answer("done"),
        (_, line) = &mut next => panic!("the load has ended early, with the line {line:?}: see the end of its log"),
    }
    let (output, mut line) = next.await;
    run.output = Some(output);
    while let Some(said) = line {
        println!("{said}");
        line = run.next_line().await;
    }
    run.assert_success();
}

/// Does what the program asks for.
async fn serve(cluster: &mut Cluster, request: &str) {
    if request == "finish upgrade" {
        let said = cluster.ctl(&["upgrade", "finish", "--yes", "--timeout", "50"]).unwrap();
        assert!(said.contains("The upgrade is finished."), "{said}");
        return;
    }
    let (verb, address) = request.split_once(' ').unwrap();
    let store = cluster.stores.iter().position(|store| store.address == address);
    if let Some(store) = store.filter(|_| cluster.shape.is_hosted && verb == "kill") {
        // So the client loses the coordinator too.
        cluster.lead_coordinator(store).await;
    }
    let stores = cluster.stores.iter_mut();
    let mut processes = stores.chain([&mut cluster.coordinator]);
    let process = processes.find(|process| process.address == address).unwrap();
    match verb {
        "kill" => process.kill(),
        "restart" => {
            process.start();
            process.ready().await;
        }
        "stop" => process.stop_in_order().await,
        "upgrade" => process.start_as(&this_version()).await,
        _ => panic!("the program asks for {request:?}, which the harness does not know"),
    }
}

/// A run of a program. Dropping it ends the program.
struct Run {
    child: Child,
    input: ChildStdin,
    /// Away while a line is waited for.
    output: Option<BufReader<ChildStdout>>,
    log: NamedTempFile,
}

impl Run {
    fn start(mut command: Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(log.path()).unwrap());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let input = child.stdin.take().unwrap();
        Self { child, input, output: Some(output), log }
    }

    /// The next line that the program prints; `None` when it has ended.
    async fn next_line(&mut self) -> Option<String> {
        let (output, line) = Self::read(self.output.take().unwrap()).await;
        self.output = Some(output);
        line
    }

    async fn read(mut output: BufReader<ChildStdout>) -> (BufReader<ChildStdout>, Option<String>) {
        let read = move || {
            let mut line = String::new();
            let length = output.read_line(&mut line).unwrap();
            (output, (length > 0).then(|| line.trim_end().to_owned()))
        };
        spawn_blocking(read).await.unwrap()
    }

    /// Gives the program a line.
    fn answer(&mut self, line: &str) {
        writeln!(self.input, "{line}").unwrap();
    }

    /// # Panics
    /// When the program says that something was wrong.
    fn assert_success(&mut self) {
        let status = self.child.wait().unwrap();
        assert!(status.success(), "the program ended with {status}: what it found stands at the end of its log");
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let log = fs::read(self.log.path()).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
            eprintln!("======== the end of the log of the program ========\n{tail}");
        }
    }
}
