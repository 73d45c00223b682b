//! Builds the tests, and runs each of them in a process of its own.
//!
//! Cargo runs one test program after the other. But the tests with real processes mostly wait, and the simulator only
//! computes. So here the tests run in lanes, side by side.
//!
//! Reading order: this file, `programs`, `job`, `report`.

mod job;
mod programs;
mod report;

use std::collections::BTreeMap;
use std::io;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::mpsc::channel;

use job::Job;
use report::Report;

const USAGE: &str = "usage: run-tests [--no-run | --list] [--long [--light=PART_OF_A_NAME]…] [--show-output] \
    [PART_OF_A_NAME]… -- FLAGS_OF_CARGO_TEST…";

/// Tests of one lane share the lane's workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// Clusters of real processes.
    Processes,
    /// Tests with threads and real timers.
    Threads,
    /// Tests that no delay can disturb. They have a low priority, and take the time that the other lanes leave.
    Computing,
    /// Tests with a full load, after the other lanes. Each has the machine to itself, and bounds its own time.
    Long,
}

impl Lane {
    /// How many workers go on with clusters when this lane has ended.
    fn helpers(self) -> usize {
        match self {
            Self::Computing => 2,
            Self::Threads => 1,
            Self::Processes | Self::Long => 0,
        }
    }

    fn workers(self, cores: usize) -> usize {
        match self {
            // Each cluster reserves gigabytes of disk.
            Self::Processes => cores.min(4),
            Self::Threads | Self::Computing => cores,
            Self::Long => 1,
        }
    }
}

#[derive(Debug, Default, PartialEq)]
struct Options {
    no_run: bool,
    list: bool,
    /// Whether ignored tests run too, and all go into the lane of long tests.
    long: bool,
    /// A test whose name contains one of these keeps its usual lane.
    light: Vec<String>,
    show_output: bool,
    /// A test runs when its name contains one of these, or when there are none.
    filters: Vec<String>,
    cargo_flags: Vec<String>,
}

impl Options {
    fn parse(mut arguments: impl Iterator<Item = String>) -> io::Result<Self> {
        let mut options = Self::default();
        for argument in arguments.by_ref().take_while(|argument| argument != "--") {
            if let Some(part) = argument.strip_prefix("--light=") {
                options.light.push(part.to_owned());
                continue;
            }
            match argument.as_str() {
                "--no-run" => options.no_run = true,
                "--long" => options.long = true,
                "--list" => options.list = true,
                "--show-output" => options.show_output = true,
                flag if flag.starts_with('-') => return Err(io::Error::other(format!("{flag} is unknown\n{USAGE}"))),
                _ => options.filters.push(argument),
            }
        }
        options.cargo_flags = arguments.collect();
        Ok(options)
    }

    fn selects(&self, job: &Job) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|part| job.name.contains(part))
    }
}

/// Does what the arguments of the process ask for.
pub fn main() -> ExitCode {
    match Options::parse(std::env::args().skip(1)).and_then(|options| test(&options)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Whether all tests have passed.
fn test(options: &Options) -> io::Result<bool> {
    let mut jobs = programs::build(&options.cargo_flags)?;
    jobs.retain(|job| options.selects(job));
    // Each part must match: a renamed test would leave its suite in silence.
    if let Some(part) = options.filters.iter().find(|part| !jobs.iter().any(|job| job.name.contains(*part))) {
        return Err(io::Error::other(format!("no test has {part:?} in its name; --list shows the names")));
    }
    if options.long {
        for job in &mut jobs {
            job.command.push("--include-ignored".to_owned());
            if !options.light.iter().any(|part| job.name.contains(part)) {
                job.lane = Lane::Long;
            }
        }
    }
    if options.list {
        jobs.iter().for_each(|job| println!("{}", job.name));
    }
    if options.list || options.no_run {
        return Ok(true);
    }
    let report = run(jobs, options.show_output);
    print!("{report}");
    Ok(report.has_passed())
}

fn run(jobs: Vec<Job>, show_output: bool) -> Report {
    let mut report = Report::new(show_output);
    let (long, usual) = jobs.into_iter().partition(|job| job.lane == Lane::Long);
    run_lanes(usual, &mut report);
    run_lanes(long, &mut report);
    report
}

fn run_lanes(jobs: Vec<Job>, report: &mut Report) {
    let mut lanes: BTreeMap<Lane, Vec<Job>> = BTreeMap::new();
    for job in jobs {
        lanes.entry(job.lane).or_default().push(job);
    }
    let queues: Vec<_> = lanes.into_iter().map(|(lane, jobs)| (lane, Mutex::new(jobs.into_iter()))).collect();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (sender, outcomes) = channel();
    std::thread::scope(|scope| {
        for (lane, queue) in &queues {
            for worker in 0..lane.workers(cores) {
                // The clusters take longest, and leave CPU time unused once the other lanes have ended.
                let helps = worker < lane.helpers();
                let later = queues.iter().filter(move |(other, _)| helps && *other == Lane::Processes);
                let jobs = std::iter::once(queue).chain(later.map(|(_, queue)| queue)).flat_map(|queue| {
                    std::iter::from_fn(|| queue.lock().expect("no worker panics with the lock").next())
                });
                let sender = sender.clone();
                scope.spawn(move || jobs.map(Job::run).try_for_each(|outcome| sender.send(outcome)));
            }
        }
        drop(sender);
        for outcome in outcomes {
            print!("{}", report.add(outcome));
        }
    });
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn parse(line: &str) -> io::Result<Options> {
        Options::parse(line.split(' ').map(str::to_owned))
    }

    #[test]
    fn filters_stand_before_the_flags_of_cargo() {
        let options = parse("merge --show-output split -- --workspace --list").unwrap();
        assert_eq!((options.show_output, options.list), (true, false));
        assert_eq!(
            (options.filters.join(" "), options.cargo_flags.join(" ")),
            ("merge split".into(), "--workspace --list".into())
        );
        assert!(parse("--test chaos").unwrap_err().to_string().contains("usage"));
    }

    #[test]
    fn lanes_run_side_by_side_and_one_failure_fails_the_run() {
        // Each end of a named pipe waits for the other end.
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe").display().to_string();
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let pair = || {
            let writer = Job::script(
                Lane::Processes,
                &format!("echo 'test result: ok. 1 passed;' > {pipe}; echo 'test result: ok. 1 passed;'"),
            );
            vec![writer, Job::script(Lane::Computing, &format!("cat {pipe}"))]
        };
        assert!(run(pair(), false).has_passed());
        let mut jobs = pair();
        jobs.push(Job::script(Lane::Threads, "exit 101"));
        assert!(!run(jobs, false).has_passed());
    }
}
