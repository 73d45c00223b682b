//! What a run of the tests prints.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use super::Lane;
use super::job::{Counts, Outcome, remarks};

/// How many of the slowest tests are named.
const SLOWEST: usize = 10;

/// How many lines of a failed test's first panic the summary repeats: a long log is often read only at its end.
const PANIC_LINES: usize = 4;

/// The outcomes so far. It prints as the summary of the run.
pub(super) struct Report {
    show_output: bool,
    began: Instant,
    outcomes: Vec<Outcome>,
    /// When each lane's last test ended.
    lanes: BTreeMap<Lane, Duration>,
}

impl Report {
    pub(super) fn new(show_output: bool) -> Self {
        Self { show_output, began: Instant::now(), outcomes: Vec::new(), lanes: BTreeMap::new() }
    }

    /// Takes an outcome, and returns the lines to print now.
    pub(super) fn add(&mut self, outcome: Outcome) -> String {
        let word = match &outcome.verdict {
            Ok(Counts { passed: 0, skipped: 1.. }) => "skipped",
            Ok(_) => "ok",
            Err(_) => "FAILED",
        };
        let output = if self.show_output || outcome.verdict.is_err() { outcome.output.as_str() } else { "" };
        let lines = format!("test {} ... {word} ({})\n{output}", outcome.name, times(&outcome));
        self.lanes.insert(outcome.lane, self.began.elapsed());
        self.outcomes.push(outcome);
        lines
    }

    pub(super) fn has_passed(&self) -> bool {
        self.outcomes.iter().all(|outcome| outcome.verdict.is_ok())
    }
}

fn times(outcome: &Outcome) -> String {
    format!("{:.1} s, CPU {:.1} s", outcome.elapsed.as_secs_f64(), outcome.cpu.as_secs_f64())
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out)?;
        for (lane, end) in &self.lanes {
            let tests = || self.outcomes.iter().filter(|outcome| outcome.lane == *lane);
            let cpu: Duration = tests().map(|outcome| outcome.cpu).sum();
            writeln!(out, "lane {lane:?}: {} tests in {} s, CPU {} s", tests().count(), end.as_secs(), cpu.as_secs())?;
        }
        let mut programs: BTreeMap<&str, Duration> = BTreeMap::new();
        for Outcome { name, cpu, .. } in &self.outcomes {
            *programs.entry(name.split("::").next().unwrap_or(name)).or_default() += *cpu;
        }
        let mut programs = Vec::from_iter(programs);
        programs.sort_by_key(|(_, cpu)| Reverse(*cpu));
        let programs: Vec<String> = programs.iter().map(|(name, cpu)| format!("{name} {}", cpu.as_secs())).collect();
        writeln!(out, "\nCPU seconds of each program: {}", programs.join(", "))?;
        writeln!(out, "\nthe slowest tests:")?;
        let mut slowest: Vec<&Outcome> = self.outcomes.iter().collect();
        slowest.sort_by_key(|outcome| Reverse(outcome.elapsed));
        for outcome in slowest.iter().take(SLOWEST) {
            writeln!(out, "  {}: {}", outcome.name, times(outcome))?;
        }
        writeln!(out)?;
        let mut sum = Counts::default();
        let mut failed = 0;
        for Outcome { name, verdict, output, .. } in &self.outcomes {
            for reason in remarks(output, "skipped: ").chain(remarks(output, "ignored, ")) {
                writeln!(out, "{name}: skipped: {reason}")?;
            }
            for note in remarks(output, "stale: ") {
                writeln!(out, "{name}: {note}")?;
            }
            match verdict {
                Ok(counts) => {
                    sum = Counts { passed: sum.passed + counts.passed, skipped: sum.skipped + counts.skipped }
                }
                Err(why) => {
                    failed += 1;
                    writeln!(out, "FAILED: {name} {why}")?;
                    let panic = output.lines().skip_while(|line| !line.contains("panicked at"));
                    for line in panic.take(PANIC_LINES) {
                        writeln!(out, "| {line}")?;
                    }
                }
            }
        }
        writeln!(out, "finished in {} s", self.began.elapsed().as_secs())?;
        writeln!(out, "tests: {} passed, {failed} failed, {} skipped", sum.passed, sum.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_the_slowest_the_skipped_and_the_failed() {
        let mut report = Report::new(false);
        for number in 0..12 {
            let (verdict, output) = match number {
                0 => (Ok(Counts { passed: 0, skipped: 1 }), "skipped: no Go\n"),
                1 => (Err("crashed".to_owned()), "some output\npanicked at\nthe cause\n"),
                _ => (Ok(Counts { passed: 1, skipped: 0 }), "some output\nstale: a seed\n"),
            };
            let output = output.to_owned();
            let name = format!("t{number}");
            let elapsed = Duration::from_secs(number);
            let lines = report.add(Outcome { name, lane: Lane::Threads, verdict, output, elapsed, cpu: elapsed });
            assert_eq!(lines.contains("some output"), number == 1);
        }
        let summary = report.to_string();
        let slowest: Vec<&str> =
            summary.lines().filter_map(|line| line.strip_prefix("  ")?.split(':').next()).collect();
        assert_eq!(slowest, ["t11", "t10", "t9", "t8", "t7", "t6", "t5", "t4", "t3", "t2"]);
        let failure = "FAILED: t1 crashed\n| panicked at\n| the cause\n";
        for line in [
            "t0: skipped: no Go",
            "t2: a seed",
            failure,
            "program: t11 11, t10 10",
            "tests: 10 passed, 1 failed, 1 skipped",
        ] {
            assert!(summary.contains(line), "{summary}");
        }
    }
}
