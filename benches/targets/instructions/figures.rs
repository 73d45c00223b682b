//! The committed figures in `benches/instructions.txt`, and how far a count may be from its figure.
//!
//! A line has a part, its figure, a checksum, and the reason for the figure. Only `--record` writes the checksum, and
//! it raises no figure without a reason. So an edit by hand fails the check.
//!
//! A bench runs no tests, so `tools/tests/instructions.rs` includes this file.

use std::collections::BTreeMap;
use std::fmt::Write;

const HEAD: &str = "\
# Instructions for a request in CI's build. `.ci/run record [REASON]` writes this file, and benches/README.md has the rules.
# part, figure, checksum, reason
";
const BUILD: &str = "build: ";

/// The share by which a count may differ from its figure.
const TOLERANCE: f64 = 0.05;
/// The same with another compiler, another source of RocksDB, or another allocator.
const TOLERANCE_OF_OTHER_BUILDS: f64 = 0.25;
/// A count within this share is the same count, and leaves its line as it is.
const NOISE: f64 = 0.01;

/// The file's content.
#[derive(Default)]
pub struct Committed {
    build: String,
    lines: BTreeMap<String, Line>,
}

struct Line {
    figure: u64,
    reason: String,
}

impl Committed {
    /// A line with a wrong checksum gives no figure.
    pub fn parse(text: &str) -> Self {
        let build = text.lines().find_map(|line| line.strip_prefix(BUILD)).unwrap_or_default().to_owned();
        let line = |text: &str| {
            let mut words = text.split_whitespace();
            let (part, figure, sum) = (words.next()?, words.next()?.parse().ok()?, words.next()?);
            let line = Line { figure, reason: words.collect::<Vec<_>>().join(" ") };
            (sum == line.checksum(&build, part)).then(|| (part.to_owned(), line))
        };
        Self { lines: text.lines().filter_map(line).collect(), build }
    }

    /// The file's text.
    pub fn text(&self) -> String {
        let mut text = format!("{HEAD}{BUILD}{}\n", self.build);
        for (part, line) in &self.lines {
            let whole = format!("{part:8} {:>7} {} {}", line.figure, line.checksum(&self.build, part), line.reason);
            writeln!(text, "{}", whole.trim_end()).expect("a string takes all text");
        }
        text
    }

    /// Takes the lower counts, and with a reason also the higher and the new ones. The counts of another build are all
    /// new.
    pub fn renewed(mut self, build: &str, counts: &[(&str, u64)], reason: &str) -> Self {
        if self.build != build {
            self = Self { build: build.to_owned(), ..Self::default() };
        }
        let mut lines = BTreeMap::new();
        for &(part, count) in counts {
            let new = |reason: &str| Line { figure: count, reason: reason.to_owned() };
            let line = match self.lines.remove(part) {
                Some(old) if old.change(count) < -NOISE => new(""),
                Some(old) if old.change(count) <= NOISE || reason.is_empty() => old,
                None if reason.is_empty() => continue,
                _ => new(reason),
            };
            lines.insert(part.to_owned(), line);
        }
        Self { lines, ..self }
    }

    /// A sentence for each count that does not fit its figure.
    pub fn faults(&self, build: &str, counts: &[(&str, u64)]) -> Vec<String> {
        let mut tolerance = TOLERANCE;
        if !self.lines.is_empty() && self.build != build {
            println!("  the figures are those of: {}\n  this build is: {build}", self.build);
            if !self.build.starts_with(std::env::consts::ARCH) {
                println!("  the counts of another kind of processor are not compared");
                return Vec::new();
            }
            tolerance = TOLERANCE_OF_OTHER_BUILDS;
            println!(
                "  so a count may differ by {} %, until `.ci/run record REASON` adopts this build",
                tolerance * 100.0
            );
        }
        let fault = |&(part, count): &(&str, u64)| {
            let Some(line) = self.lines.get(part) else {
                return Some(format!("{part} has no figure, or an edited one: run `.ci/run record REASON`"));
            };
            let change = line.change(count);
            let remedy = if change > 0.0 {
                "take the cost back, or run `.ci/run record REASON`"
            } else {
                "keep the gain with `.ci/run record`"
            };
            (change.abs() > tolerance).then(|| {
                format!("{part} takes {count} instructions, {:+.1} % from {}: {remedy}", change * 100.0, line.figure)
            })
        };
        counts.iter().filter_map(fault).collect()
    }
}

impl Line {
    /// The share by which a count is above the figure.
    fn change(&self, count: u64) -> f64 {
        count as f64 / self.figure as f64 - 1.0
    }

    fn checksum(&self, build: &str, part: &str) -> String {
        let text = format!("{build} {part} {} {}", self.figure, self.reason);
        format!("{:04x}", text.bytes().fold(0_u16, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into())))
    }
}
