//! One test in a process of its own.

use std::io::{self, Read, Seek};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::Lane;

/// Longer than the bound that any test sets itself.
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
    /// The tests that passed and those that are ignored, or why the job failed.
    pub(super) verdict: Result<Counts, String>,
    pub(super) output: String,
    pub(super) elapsed: Duration,
    /// Of the test and of the processes that it has waited for.
    pub(super) cpu: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counts {
    pub(super) passed: u64,
    pub(super) ignored: u64,
}

impl Job {
    pub(super) fn run(self) -> Outcome {
        let began = Instant::now();
        let (verdict, output, cpu) = match self.execute() {
            Ok((status, output, cpu)) => (verdict(status, &output), output, cpu),
            Err(error) => (Err(format!("cannot be run: {error}")), String::new(), Duration::ZERO),
        };
        Outcome { name: self.name, lane: self.lane, verdict, output, elapsed: began.elapsed(), cpu }
    }

    fn execute(&self) -> io::Result<(ExitStatus, String, Duration)> {
        // A file and no pipe: a process that a failed test leaves behind would keep a pipe open.
        let mut file = tempfile::tempfile()?;
        let child = Command::new("nice")
            .args(["-n", if self.lane == Lane::Computing { LOW_PRIORITY } else { "0" }])
            .args(["timeout", "--foreground", "--kill-after=10", TIMEOUT_SECONDS])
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
    Ok(Counts { passed: count("passed"), ignored: count("ignored") })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_job_passes_only_with_a_summary_and_success() {
        let run = |script: &str| Job::script(Lane::Threads, script).run().verdict;
        let summary = "echo 'test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 7 filtered out'";
        assert_eq!(run(&format!("{summary}; {summary}")), Ok(Counts { passed: 4, ignored: 2 }));
        assert!(run("exit 0").unwrap_err().contains("before the test harness"));
        assert!(run(&format!("{summary}; exit 1")).unwrap_err().contains("exit status: 1"));
        assert!(run(&format!("{summary}; kill -9 $$")).is_err());
    }
}
