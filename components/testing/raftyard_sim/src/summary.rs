//! What all runs together were.

use std::fmt;
use std::time::Duration;

use sim::{Failure, LockCounts, Report, WatchCounts};

use crate::failure::Severity;
use crate::groups::Groups;

/// The names of the checkers that have not had a quiet soak yet. Their findings are reported, and do not change the
/// exit status.
pub(crate) const NEW_CHECKERS: &[&str] = &[];

/// Sums over runs.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// Runs that ended well.
    passed: u64,
    /// Runs that did not.
    failed: Groups,
    /// Runs that a new checker has ended.
    reported: Groups,
    steps: u64,
    operations: u64,
    transactions: u64,
    /// Registers of which nobody knows whether they were legal.
    undecided: u64,
    simulated: Duration,
    /// How many regions ended in others.
    merges: u64,
    /// How many regions recoveries have made.
    successors: u64,
    /// Operators of schedulers that finished during the faults.
    scheduled: u64,
    locks: LockCounts,
    watches: WatchCounts,
    /// How long it took.
    pub(crate) real: Duration,
    /// The trace of the newest run, for comparing two.
    last_hash: u64,
}

impl Summary {
    /// Counts a run that ended well.
    pub(crate) fn add(&mut self, report: &Report) {
        self.passed += 1;
        self.steps += report.steps;
        self.operations += report.operations;
        self.transactions += report.transactions;
        self.undecided += report.undecided_registers;
        self.simulated += report.simulated;
        self.merges += report.merges;
        self.successors += report.successors;
        self.scheduled += report.scheduled.iter().sum::<u64>();
        self.locks.add(&report.locks);
        self.watches.add(&report.watches);
        self.last_hash = report.hash;
    }

    /// Counts a run that went wrong.
    pub(crate) fn add_failure(&mut self, failure: &Failure, new_checkers: &[&str]) -> Severity {
        if failure.what.split_once(": ").is_some_and(|(checker, _)| new_checkers.contains(&checker)) {
            self.reported.add(failure);
            Severity::Reported
        } else {
            self.failed.add(failure);
            Severity::Failed
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed.count() > 0
    }

    fn runs(&self) -> u64 {
        self.passed + self.failed.count() + self.reported.count()
    }

    /// The groups of failures, and then the sums. A single run needs no groups: the line of its failure says all.
    pub(crate) fn with_groups(&self) -> String {
        let sections = [("Reports of new checkers", &self.reported), ("Failures", &self.failed)];
        let shown = sections.into_iter().filter(|(_, groups)| self.runs() > 1 && groups.count() > 0);
        let groups: Vec<_> = shown.map(|(title, groups)| format!("{title}, by kind of message:\n{groups}")).collect();
        format!("{}{self}", groups.concat())
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let real = self.real.as_secs_f64().max(1e-9);
        let simulated = self.simulated.as_secs_f64();
        write!(
            f,
            "{} runs, {} failed; {:.2} simulated hours, {} operations, {} transactions, {} merges, {} successors, {} moves of schedulers, {} events in {real:.1} s: {:.0} simulated seconds, \
             {:.0} operations and {:.0} events per second",
            self.runs(),
            self.failed.count(),
            simulated / 3600.0,
            self.operations,
            self.transactions,
            self.merges,
            self.successors,
            self.scheduled,
            self.steps,
            simulated / real,
            self.operations as f64 / real,
            self.steps as f64 / real,
        )?;
        if self.locks.kept > 0 {
            write!(f, "; {}", self.locks)?;
        }
        if self.watches.marks > 0 {
            write!(f, "; {}", self.watches)?;
        }
        if self.reported.count() > 0 {
            write!(f, "; {} REPORTED by new checkers", self.reported.count())?;
        }
        if self.undecided > 0 {
            write!(f, "; {} registers UNDECIDED", self.undecided)?;
        }
        if self.passed == 1 && self.runs() == 1 { write!(f, "; trace {:016x}", self.last_hash) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::tests::failure;

    #[test]
    fn the_groups_of_several_runs_stand_before_the_sums() {
        let mut summary = Summary::default();
        summary.add_failure(&failure(8, "rest: region 1 moves"), &[]);
        assert!(summary.with_groups().starts_with("1 runs, 1 failed;"));
        summary.add_failure(&failure(7, "rest: region 2 moves"), &[]);
        let text = summary.with_groups();
        let lines = Vec::from_iter(text.lines().map(str::trim));
        assert_eq!(lines[..2], ["Failures, by kind of message:", "2  rest: region # moves"]);
        assert!(lines[2].starts_with("make sim SEED=7 PROFILE=disk ARGS='--api raw "), "{text}");
        assert!(lines[3].starts_with("2 runs, 2 failed;"), "{text}");
    }

    #[test]
    fn a_new_checker_only_reports() {
        let mut summary = Summary::default();
        for seed in [1, 2] {
            assert_eq!(summary.add_failure(&failure(seed, "rest: a region moves"), &["rest"]), Severity::Reported);
        }
        assert!(!summary.has_failed());
        let text = summary.with_groups();
        assert!(text.starts_with("Reports of new checkers, by kind of message:\n     2  rest: "), "{text}");
        assert!(text.contains("2 runs, 0 failed;") && text.ends_with("; 2 REPORTED by new checkers"), "{text}");

        for what in ["restart: a vote is lost", "panic: rest: a region moves", "rest"] {
            assert_eq!(summary.add_failure(&failure(3, what), &["rest"]), Severity::Failed);
        }
        assert!(summary.has_failed());
    }
}
