//! One test in a process of its own.

use std::io::{self, Read, Seek};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::Lane;

/// Longer than the bound that any test of `make test` sets itself.
const TIMEOUT_SECONDS: &str = "900";
/// How `timeout` ends when the time is over.
const TIMED_OUT: i32 = 124;
/// Beside a busy core of another lane, a computing test gets a tenth of the core.
const LOW_PRIORITY: &str = "10";

/// A command whose output has the summary of Rust's test harness.
pub(super) struct Job {
    pub(super) name: String,
    pub(super) lane: Lane,
    pub(super) command: Vec<String>,
    pub(super) directory: PathBuf,
}

pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) lane: Lane,
    /// The tests that passed and those that did not run, or why the job failed.
    pub(super) verdict: Result<Counts, String>,
    pub(super) output: String,
    pub(super) elapsed: Duration,
    /// Of the test and of the processes that it has waited for.
    pub(super) cpu: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counts {
    pub(super) passed: u64,
    pub(super) skipped: u64,
}

impl Job {
    pub(super) fn run(self) -> Outcome {
        let began = Instant::now();
        let (verdict, output, cpu) = match self.execute() {
            Ok((status, output, cpu)) => (verdict(status, &output), output, cpu),
            Err(error) => (Err(format!("cannot be run: {error}")), String::new(), Duration::ZERO),
        };
        // Other work on the machine makes tests miss their deadlines.
        let verdict = verdict.map_err(|why| format!("{why}, at a load average of {}", load_average()));
        Outcome { name: self.name, lane: self.lane, verdict, output, elapsed: began.elapsed(), cpu }
    }

    fn execute(&self) -> io::Result<(ExitStatus, String, Duration)> {
        // A file and no pipe: a process that a failed test leaves behind would keep a pipe open.
        let mut file = tempfile::tempfile()?;
        // Zero is no bound.
        let timeout = if self.lane == Lane::Long { "0" } else { TIMEOUT_SECONDS };
        let child = Command::new("nice")
            .args(["-n", if self.lane == Lane::Computing { LOW_PRIORITY } else { "0" }])
            .args(["timeout", "--foreground", "--kill-after=10", timeout])
            .args(&self.command)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file.try_clone()?)
            .spawn()?;
        let (status, cpu) = wait(child)?;
        let mut output = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut output)?;
        Ok((status, String::from_utf8_lossy(&output).into_owned(), cpu))
    }

    #[cfg(test)]
    pub(super) fn script(lane: Lane, script: &str) -> Self {
        let command = ["sh", "-c", script].map(str::to_owned).into();
        Self { name: script.to_owned(), lane, command, directory: ".".into() }
    }
}

/// Over the last minute.
fn load_average() -> String {
    let all = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    all.split_whitespace().next().unwrap_or("?").to_owned()
}

/// Waits for a process, and tells the CPU time that it used.
fn wait(child: Child) -> io::Result<(ExitStatus, Duration)> {
    let mut status = 0;
    // SAFETY: `rusage` consists of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid during the call, and no one else waits for this child.
    if unsafe { libc::wait4(child.id() as libc::pid_t, &mut status, 0, &mut usage) } < 0 {
        return Err(io::Error::last_os_error());
    }
    let time = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
    Ok((ExitStatus::from_raw(status), time(usage.ru_utime) + time(usage.ru_stime)))
}

fn verdict(status: ExitStatus, output: &str) -> Result<Counts, String> {
    match status.code() {
        Some(0) => {}
        Some(TIMED_OUT) => return Err(format!("did not end within {TIMEOUT_SECONDS} s")),
        _ => return Err(format!("ended with {status}")),
    }
    let summaries: Vec<&str> = output.lines().filter_map(|line| line.strip_prefix("test result: ok. ")).collect();
    if summaries.is_empty() {
        return Err("ended before the test harness gave its verdict".to_owned());
    }
    let parts = || summaries.iter().flat_map(|summary| summary.split(';'));
    let count = |word: &str| parts().filter_map(|part| part.strip_suffix(word)?.trim().parse::<u64>().ok()).sum();
    // The harness cannot skip a test that has begun. Such a test says why it stops, and returns.
    let stopped = u64::from(remarks(output, "skipped: ").next().is_some());
    Ok(Counts { passed: u64::saturating_sub(count("passed"), stopped), skipped: count("ignored") + stopped })
}

/// The rest of each line of a test's output that begins with `mark`.
pub(super) fn remarks<'a>(output: &'a str, mark: &'a str) -> impl Iterator<Item = &'a str> {
    // On one thread, the harness begins the first line with the test's name.
    let behind_name = |line: &'a str| Some(line.strip_prefix("test ")?.split_once(" ... ")?.1);
    output.lines().filter_map(move |line| behind_name(line).unwrap_or(line).strip_prefix(mark))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_test_that_stops_for_a_lack_has_not_passed() {
        for (line, skipped) in [("skipped: no Go", 1), ("test a::b ... skipped: no Go", 1), ("keys skipped: 3", 0)] {
            let output = format!("{line}\ntest result: ok. 1 passed; 0 failed; 0 ignored");
            assert_eq!(verdict(ExitStatus::default(), &output), Ok(Counts { passed: 1 - skipped, skipped }), "{line}");
        }
    }

    #[test]
    fn a_job_passes_only_with_a_summary_and_success() {
        let run = |script: &str| Job::script(Lane::Threads, script).run().verdict;
        let summary = "echo 'test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 7 filtered out'";
        assert_eq!(run(&format!("{summary}; {summary}")), Ok(Counts { passed: 4, skipped: 2 }));
        assert!(run("exit 0").unwrap_err().contains("before the test harness"));
        assert!(run(&format!("{summary}; exit 1")).unwrap_err().contains("exit status: 1, at a load average of "));
        assert!(run(&format!("{summary}; kill -9 $$")).is_err());
    }
}
