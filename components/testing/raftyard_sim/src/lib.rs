//! Runs simulated clusters, one seed after the other or many at once, and says how to replay what failed.
//!
//! The simulation itself is the crate `sim`, which knows no thread, no real clock and no file. What it must not know is
//! here: several clusters run beside each other, each on a thread of its own, and what failed is written to a file.
//!
//! The program is the example `raftyard-sim`: `cargo install --git` then finds one program in this repository, the
//! store's, and needs no name of a package.
//!
//! Reading order: `arguments`, `seeds`, `crew`, `summary`, `coverage`, `failure`, `groups`, `hunts`.

mod arguments;
mod coverage;
mod crew;
mod failure;
mod groups;
mod hunts;
mod seeds;
mod summary;

use std::process::ExitCode;

use clap::Parser;

use arguments::Arguments;
use coverage::Coverage;
use crew::{Crew, run_all};

/// The exit status of a soak that has missed a profile.
const NO_VERDICT: u8 = 3;

/// Runs what the arguments of the process ask for.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(file) = &arguments.hunts {
        // Many planted bugs end in a panic.
        std::panic::set_hook(Box::new(|_| {}));
        let chosen =
            hunts::choose_seeds(file, arguments.jobs).inspect_err(|error| eprintln!("{}: {error}", file.display()));
        return if matches!(chosen, Ok(true)) { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    // A panic of the code under test is a failure like any other, told with its seed; here, in one line, is where it
    // was.
    std::panic::set_hook(Box::new(|panic| eprintln!("{panic}")));
    let mut coverage = Coverage::new(&arguments.profile.0);
    match run_all(&Crew::new(&arguments), &mut coverage) {
        Ok(summary) => {
            if arguments.is_soak() {
                print!("{coverage}");
            }
            println!("{}", summary.with_groups());
            let missed = coverage.missed();
            if summary.has_failed() {
                ExitCode::FAILURE
            } else if missed.is_empty() {
                ExitCode::SUCCESS
            } else {
                println!("no verdict: the soak has missed {}; give it more seeds, runs or minutes", missed.join(", "));
                ExitCode::from(NO_VERDICT)
            }
        }
        Err(error) => {
            eprintln!("a thread could not be started: {error}; lower --jobs or raise the limit of processes");
            ExitCode::FAILURE
        }
    }
}
