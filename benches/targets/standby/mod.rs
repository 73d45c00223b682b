//! STANDBY: what a standby at a far site may lose, how long a switchover stops writes, and the replicator's memory.

mod memory;
mod pair;
mod recovery_point;
mod switchover;

use std::path::Path;

use crate::harness::options::Options;
use crate::harness::report::{Figure, Report};

/// Measures one part with one build.
type Turn = fn(&Path, &Options) -> Result<Vec<Figure>, String>;

const PARTS: [(&str, Turn); 5] = [
    ("STANDBY-rpo", recovery_point::measure),
    ("STANDBY-switchover", switchover::measure),
    ("STANDBY-memory-backlog", memory::after_a_pause),
    ("STANDBY-memory-restart", memory::after_a_restart),
    ("STANDBY-memory-tiny", memory::with_tiny_values),
];

/// Measures the wanted parts. Each build takes one turn in each part.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    for (id, turn) in PARTS.into_iter().filter(|(id, _)| options.wants_part(id)) {
        let mut builds = Vec::new();
        for (name, program) in options.builds() {
            println!("  {id}, {name}");
            builds.push(turn(program, options)?);
        }
        report.compare(&builds[0], builds.get(1).map(Vec::as_slice));
    }
    Ok(())
}

fn words(error: impl ToString) -> String {
    error.to_string()
}
