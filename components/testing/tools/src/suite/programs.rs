//! Has Cargo build the test programs, and asks each program for its tests.

use std::io::{self, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use cargo_metadata::{Artifact, Message};

use super::Lane;
use super::job::Job;
use crate::DETERMINISTIC;

/// All tests of the packages that the flags select. Cargo's own output goes to the terminal.
pub(super) fn build(cargo_flags: &[String]) -> io::Result<Vec<Job>> {
    let script = crate::root().join("scripts/cargo").display().to_string();
    let mut cargo = Command::new(&script)
        .args(["test", "--no-run", "--message-format", "json-render-diagnostics"])
        .args(cargo_flags)
        .stdout(Stdio::piped())
        .spawn()?;
    let mut programs = Vec::new();
    for message in Message::parse_stream(BufReader::new(cargo.stdout.take().expect("it is piped"))) {
        match message? {
            Message::CompilerArtifact(artifact) if artifact.profile.test => programs.push(artifact),
            _ => {}
        }
    }
    if !cargo.wait()?.success() {
        return Err(io::Error::other("the tests cannot be built"));
    }
    eprintln!("{} test programs are built", programs.len());
    // Cargo reports in the order in which it finishes.
    programs.sort_by_key(|program| (program.target.name.clone(), program.target.src_path.clone()));
    // Only Cargo can run the examples in the documentation. They are chosen by their names: `--doc` would build all
    // that the crate `features` names, RocksDB too.
    let flags = cargo_flags.iter().map(String::as_str);
    let examples = [&script, "test"].into_iter().chain(flags).chain(["--", "(line"]).map(str::to_owned).collect();
    let name = "documentation".to_owned();
    let directory = crate::root().to_owned();
    let mut jobs = vec![Job { name, lane: Lane::Computing, command: examples, directory }];
    for program in &programs {
        jobs.extend(tests_of(program)?);
    }
    Ok(jobs)
}

fn tests_of(program: &Artifact) -> io::Result<Vec<Job>> {
    let path = program.executable.as_ref().expect("a test program is executable");
    let listed = Command::new(path).args(["--list", "--format", "terse"]).stderr(Stdio::inherit()).output()?;
    if !listed.status.success() {
        return Err(io::Error::other(format!("{path} does not list its tests: {}", listed.status)));
    }
    let target = program.target.name.as_str();
    let lane = match target {
        "system" => Lane::Processes,
        _ if DETERMINISTIC.contains(&target) || target == "raftyard_sim" => Lane::Computing,
        _ => Lane::Threads,
    };
    // As under Cargo, a test begins in the directory of its package.
    let mut parents = program.target.src_path.as_std_path().ancestors();
    let directory = parents.find(|parent| parent.join("Cargo.toml").exists()).unwrap_or(Path::new("."));
    let job = |test: &str| Job {
        name: format!("{target}::{test}"),
        lane,
        command: [path.as_str(), "--exact", test, "--nocapture"].map(str::to_owned).into(),
        directory: directory.to_owned(),
    };
    Ok(String::from_utf8_lossy(&listed.stdout)
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .map(job)
        .collect())
}
