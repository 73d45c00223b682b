//! INSTRUCTIONS: what a request costs in three [stepped](crate::sides::stepped::Stepped) stores, as callgrind counts
//! it.
//!
//! Other work on the machine does not change the count, so it shows a gain of one percent. It has raft, apply, the
//! layer and both engines, but not the kernel, gRPC or the threads. The bench starts itself under callgrind, with
//! `--counted`. The profiles stay in the bench's directory, for `callgrind_annotate`.
//!
//! A count repeats because the keys have fixed seeds, the stores' clock stands still, and RocksDB's background threads
//! do not count. Valgrind shows the same processor on all machines with AVX2.
//!
//! Reading order: [`loads`], [`figures`].

mod figures;
mod loads;

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use self::figures::Committed;
use self::loads::{PARTS, Part};
use crate::harness::machine::cores;
use crate::harness::options::{Figures, Options};
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/instructions.txt");
/// The C library chooses its `memcpy` by the processor. This asks for the plainest one. Callgrind would count each byte
/// of a `rep movsb`.
const PLAIN_LIBC: &str =
    "glibc.cpu.hwcaps=-AVX2,-AVX_Fast_Unaligned_Load,-ERMS,-FSRM,-SSSE3:glibc.cpu.x86_rep_movsb_threshold=0x40000000";

/// Counts all parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let parts: Vec<&Part> = PARTS.iter().filter(|part| options.wants_part(&id(part))).collect();
    if options.counted {
        return parts.iter().try_for_each(|part| part.run(options));
    }
    if options.figures == Figures::Ignore && Command::new("valgrind").arg("--version").output().is_err() {
        report.skipped("INSTRUCTIONS", "instructions of a request", "valgrind is not installed");
        return Ok(());
    }
    let mut counts = Vec::new();
    for together in parts.chunks(cores()) {
        let children: Vec<Child> = together.iter().map(|part| start(part, options)).collect::<Result<_, _>>()?;
        let ended: Vec<_> = together.iter().zip(children).map(|(part, child)| finish(part, child, options)).collect();
        for (part, count) in together.iter().zip(ended) {
            let count = count?;
            report.add("INSTRUCTIONS", format!("{}: {}", part.name, part.what), Spread::of([count as f64]), Goal::None);
            counts.push((part.name, count));
        }
    }
    settle(options.figures, &counts)
}

/// Does with the counts what the caller has asked for.
fn settle(mode: Figures, counts: &[(&str, u64)]) -> Result<(), String> {
    if mode == Figures::Ignore {
        return Ok(());
    }
    let build = std::env::var("RAFTYARD_BENCH_BUILD").map_err(|_| "only the counts of `.ci/run` have figures")?;
    let build = format!("{}, {build}", std::env::consts::ARCH);
    let mut committed = Committed::parse(&std::fs::read_to_string(FILE).map_err(|error| format!("{FILE}: {error}"))?);
    if mode == Figures::Record {
        let reason = std::env::var("RAFTYARD_BENCH_REASON").unwrap_or_default();
        committed = committed.renewed(&build, counts, &reason.split_whitespace().collect::<Vec<_>>().join(" "));
    }
    let faults = committed.faults(&build, counts);
    faults.iter().for_each(|fault| println!("  {fault}"));
    if !faults.is_empty() {
        return Err(format!("{} counts do not fit benches/instructions.txt: see above", faults.len()));
    }
    if mode == Figures::Record {
        std::fs::write(FILE, committed.text()).map_err(|error| format!("{FILE}: {error}"))?;
    }
    Ok(())
}

fn id(part: &Part) -> String {
    format!("instructions-{}", part.name)
}

fn profile(part: &Part, options: &Options) -> PathBuf {
    options.directory.join(format!("{}.callgrind", id(part)))
}

fn in_words(error: std::io::Error) -> String {
    format!("callgrind: {error}")
}

fn start(part: &Part, options: &Options) -> Result<Child, String> {
    std::fs::create_dir_all(&options.directory).map_err(in_words)?;
    let mut callgrind = Command::new("valgrind");
    callgrind.args(["--quiet", "--tool=callgrind", "--collect-atstart=no", "--toggle-collect=*counted_requests*"]);
    callgrind.arg(format!("--callgrind-out-file={}", profile(part, options).display()));
    callgrind.arg(std::env::current_exe().map_err(in_words)?).args([&id(part), "--counted"]);
    callgrind.env("GLIBC_TUNABLES", PLAIN_LIBC).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(in_words)
}

/// Waits for callgrind, and returns the instructions of one request.
fn finish(part: &Part, callgrind: Child, options: &Options) -> Result<u64, String> {
    let output = callgrind.wait_with_output().map_err(in_words)?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        return Err(format!("callgrind has ended ({}): {said}", output.status));
    }
    let profile = profile(part, options);
    println!("  {}", profile.display());
    let text = std::fs::read_to_string(&profile).map_err(in_words)?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals:")?.trim().parse::<u64>().ok());
    let total = total.filter(|total| *total > 0).ok_or_else(|| format!("{} has no count", profile.display()))?;
    Ok(total / part.requests as u64)
}
