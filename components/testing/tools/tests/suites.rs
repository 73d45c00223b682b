//! The scripts around the suites, in a small repository of their own.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// Each target passes, unless a file says that it is broken.
const MAKEFILE: &str = ".DEFAULT:\n\t@echo $@ >>target/ran; test ! -f target/$@.broken\n";

fn shell(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-c", script]).current_dir(directory).env("RAFTYARD_SUITE_LOCK", directory.join("lock"));
    command.env("SCRIPTS", Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../scripts"));
    command.env_remove("RAFTYARD_SUITE").env_remove("CARGO_TARGET_DIR").env_remove("MAKEFLAGS").env_remove("ARGS");
    command
}

#[test]
fn a_result_outlasts_an_edit_and_names_its_commit() {
    let directory = TempDir::new().unwrap();
    let run = |script: &str| {
        let output = shell(directory.path(), script).output().unwrap();
        let words = Vec::from_iter(str::from_utf8(&output.stdout).unwrap().split_whitespace()).join(" ");
        (output.status.success(), words)
    };
    if !run("git --version").0 {
        return println!("skipped: git is not installed");
    }
    fs::write(directory.path().join("Makefile"), MAKEFILE).unwrap();
    let (is_made, commit) =
        run("mkdir -p scripts target components/testing/sim/tests && cp \"$SCRIPTS/test-all\" scripts && \
        touch components/testing/sim/tests/hunts.txt target/chaos.broken && echo target >.gitignore && git init -q && \
        git add . && git -c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -qm first && \
        git rev-parse --short=8 HEAD");
    assert!(is_made);
    let (has_passed, table) = run("scripts/test-all");
    assert!(!has_passed && table.contains(&format!("chaos FAILED {commit} ")), "{table}");

    let (has_passed, table) = run("echo edit >page.md; rm target/{ran,chaos.broken}; scripts/test-all failed");
    assert!(has_passed && table.contains(&format!("chaos ok {commit}+ ")), "{table}");
    assert!(table.contains(&format!("verify ok {commit} ")) && !table.contains("not run"), "{table}");
    assert_eq!(run("cat target/ran").1, "chaos");

    assert!(!run("ARGS=one_test scripts/test-all chaos").0, "one test must not count as the part");
    assert!(!run("scripts/test-all --release none").0, "the parts of a release have not run");
    assert!(run("scripts/test-all --release").0);
    let (has_passed, table) = run(
        "echo 'test a::b ... skipped (0.0 s, CPU 0.0 s)' >target/test-all/test.log; scripts/test-all --release none",
    );
    assert!(!has_passed && table.ends_with("skipped in all parts: a::b"), "{table}");
}

#[test]
fn a_suite_waits_for_another_one_and_names_it() {
    let directory = TempDir::new().unwrap();
    let start = |words: &str| {
        let mut command = shell(directory.path(), &format!("\"$SCRIPTS/alone\" {words} 2>&1"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    };
    let line = |output: &mut dyn Read| BufReader::new(output).lines().next().unwrap().unwrap();
    let mut first = start("first \"$SCRIPTS/alone\" inner sh -c 'echo begun; cat; touch ended; exit 7'");
    assert_eq!(line(first.stdout.as_mut().unwrap()), "begun");
    let mut second = start("second test -f ended");
    let said = line(second.stdout.as_mut().unwrap());
    assert!(said.starts_with("second waits for first in "), "{said}");
    // The wait closes the first one's input, which ends it.
    assert_eq!(first.wait().unwrap().code(), Some(7));
    assert!(second.wait().unwrap().success());
}
