//! INSTRUCTIONS: what a write costs in three [stepped](Stepped) stores, as callgrind counts it.
//!
//! Other work on the machine does not change the count, so it shows a gain of one percent. It has raft, apply and both engines, but
//! not the kernel, the network or the threads. The bench starts itself under callgrind, with `--counted`. The profiles stay in the
//! bench's directory, for `callgrind_annotate`.

use std::process::Command;

use super::turns::directory;
use crate::harness::load::{Keys, Load};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::stepped::Stepped;

/// So many writes are counted, behind as many that are not.
const WRITES: usize = 4096;

/// The name of a part, the writes that begin together, and the regions.
const PARTS: [(&str, usize, usize); 3] = [("lone", 1, 16), ("few", 256, 16), ("many", 256, 1024)];

/// Counts all parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    if !options.counted && Command::new("valgrind").arg("--version").output().is_err() {
        report.skipped("INSTRUCTIONS", "instructions of a write", "valgrind is not installed");
        return Ok(());
    }
    for (name, writers, regions) in PARTS {
        let part = format!("instructions-{name}");
        if !options.wants_part(&part) {
            continue;
        }
        if options.counted {
            return write(Load { writers, regions, value_bytes: 256, rate: None }, options);
        }
        let what = format!("instructions of a write, {writers} at a time on {regions} regions");
        report.add("INSTRUCTIONS", what, Spread::of([count(&part, options)? / WRITES as f64]), Goal::None);
    }
    Ok(())
}

fn count(part: &str, options: &Options) -> Result<f64, String> {
    let in_words = |error: std::io::Error| format!("callgrind: {error}");
    std::fs::create_dir_all(&options.directory).map_err(in_words)?;
    let profile = options.directory.join(format!("{part}.callgrind"));
    let mut callgrind = Command::new("valgrind");
    callgrind.args(["--quiet", "--tool=callgrind", "--collect-atstart=no", "--toggle-collect=*counted_writes*"]);
    callgrind.arg(format!("--callgrind-out-file={}", profile.display()));
    callgrind.arg(std::env::current_exe().map_err(in_words)?).args([part, "--counted"]);
    let output = callgrind.output().map_err(in_words)?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        return Err(format!("callgrind has ended ({}): {said}", output.status));
    }
    println!("  {}", profile.display());
    let text = std::fs::read_to_string(&profile).map_err(in_words)?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals:")?.trim().parse().ok());
    total.filter(|total| *total > 0.0).ok_or_else(|| format!("{} has no count", profile.display()))
}

fn write(load: Load, options: &Options) -> Result<(), String> {
    let directory = directory(options)?;
    let (mut cluster, mut keys) = (Stepped::open(directory.path(), load.regions)?, Keys::new(load, 0));
    let mut write =
        || -> usize { (0..WRITES / load.writers).map(|_| cluster.write((0..load.writers).map(|_| keys.next()))).sum() };
    write();
    match counted_writes(&mut write) {
        WRITES => Ok(()),
        acknowledged => Err(format!("only {acknowledged} of {WRITES} writes were acknowledged")),
    }
}

/// Callgrind counts while a function of this name runs.
#[inline(never)]
fn counted_writes(write: &mut dyn FnMut() -> usize) -> usize {
    std::hint::black_box(write())
}
