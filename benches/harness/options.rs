//! What the caller wants measured, and how long.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use crate::sides::service::this_build;

/// Fewer rounds than this say nothing about spread; they are for trying a change out.
const ROUNDS: usize = 5;
const SECONDS: f64 = 3.0;
/// The part of a turn before it is measured: caches fill, memtables rotate for the first time.
const WARM_UP_SHARE: f64 = 1.0 / 3.0;

/// What `instructions` does with the committed figures, which are those of CI's build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Figures {
    /// Nothing.
    Ignore,
    /// Fails when a count is far from its figure.
    Check,
    /// Writes the counts as the new figures.
    Record,
}

/// The options of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long a turn is measured.
    pub measured: Duration,
    /// How long a turn runs before it is measured.
    pub warm_up: Duration,
    /// How many turns each contender takes.
    pub rounds: usize,
    /// Where data goes.
    pub directory: PathBuf,
    /// The program `raftyard` that this build is compared with.
    pub before: Option<PathBuf>,
    /// Also measure what takes minutes by itself.
    pub large: bool,
    /// How many stores the model of placement has, if not the usual number.
    pub stores: Option<u64>,
    /// The size of a target, if not the usual one. The top of `main.rs` says what it counts.
    pub size: Option<u64>,
    /// Whether `sustained` has one store instead of three.
    pub single: bool,
    /// Whether callgrind runs this process, for `instructions`.
    pub counted: bool,
    /// What `instructions` does with the committed figures.
    pub figures: Figures,
    /// Only name the targets.
    pub list: bool,
    wanted: Vec<String>,
}

impl Options {
    /// Reads the process's arguments and environment.
    ///
    /// # Errors
    /// A sentence that says which of them cannot be understood.
    pub fn from_process() -> Result<Self, String> {
        let seconds: f64 = environment("RAFTYARD_BENCH_SECONDS", SECONDS)?;
        if !(0.1..=3600.0).contains(&seconds) {
            return Err(format!("RAFTYARD_BENCH_SECONDS={seconds}: must be from 0.1 to 3600"));
        }
        let stores: u64 = environment("RAFTYARD_BENCH_STORES", 0)?;
        if stores != 0 && !(10..=10_000).contains(&stores) {
            return Err(format!("RAFTYARD_BENCH_STORES={stores}: must be from 10 to 10000"));
        }
        let before = std::env::var_os("RAFTYARD_BENCH_BEFORE").filter(|path| !path.is_empty()).map(PathBuf::from);
        if let Some(program) = before.as_ref().filter(|program| !program.is_file()) {
            return Err(format!("RAFTYARD_BENCH_BEFORE={}: no such program", program.display()));
        }
        let default_directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
        let mut options = Self {
            measured: Duration::from_secs_f64(seconds),
            warm_up: Duration::from_secs_f64(seconds * WARM_UP_SHARE),
            rounds: environment("RAFTYARD_BENCH_ROUNDS", ROUNDS)?.max(1),
            directory: environment("RAFTYARD_BENCH_DIR", default_directory)?,
            before,
            large: false,
            stores: (stores != 0).then_some(stores),
            size: None,
            single: false,
            counted: false,
            figures: Figures::Ignore,
            list: false,
            wanted: Vec::new(),
        };
        for argument in std::env::args().skip(1) {
            match argument.as_str() {
                // Cargo says this to every bench.
                "--bench" => {}
                "--large" => options.large = true,
                "--single" => options.single = true,
                "--counted" => options.counted = true,
                "--check" => options.figures = Figures::Check,
                "--record" => options.figures = Figures::Record,
                "--list" => options.list = true,
                flag if flag.starts_with("--size=") => {
                    let size = flag["--size=".len()..].parse().ok().filter(|size| *size >= 2);
                    options.size = Some(size.ok_or_else(|| format!("{flag}: give a number from 2"))?);
                }
                flag if flag.starts_with('-') => {
                    return Err(format!(
                        "{flag} is unknown: give ids of targets, --list, --large, --single or --size=N"
                    ));
                }
                id => options.wanted.push(id.to_lowercase()),
            }
        }
        Ok(options)
    }

    /// The names and programs of the builds that take turns. This build is the first.
    pub fn builds(&self) -> Vec<(&'static str, &Path)> {
        let mut builds = vec![("after", this_build())];
        builds.extend(self.before.as_deref().map(|program| ("before", program)));
        builds
    }

    /// Whether a target is to be measured, or a part of it.
    pub fn wants(&self, id: &str) -> bool {
        let id = id.to_lowercase();
        self.wants_part(&id) || self.wanted.iter().any(|wanted| is_part(wanted, &id))
    }

    /// Whether a part of a target is to be measured, like `r1-64-16`.
    pub fn wants_part(&self, id: &str) -> bool {
        self.wanted.is_empty() || self.wanted.iter().any(|wanted| is_part(&id.to_lowercase(), wanted))
    }
}

/// Whether an id is a target's, or that of a part of it: `r1` and `r1-64`, and not `r11`.
fn is_part(id: &str, target: &str) -> bool {
    id.strip_prefix(target).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} rounds, {:.1} s measured behind {:.1} s of warm-up, data in {}",
            self.rounds,
            self.measured.as_secs_f64(),
            self.warm_up.as_secs_f64(),
            self.directory.display()
        )?;
        match &self.before {
            Some(program) => write!(f, "\nbefore: {}", program.display())?,
            None => write!(f, "\nno other build to compare with: the ratios ÷ before are left out")?,
        }
        if self.rounds < ROUNDS {
            write!(f, "\nfewer than {ROUNDS} rounds: the figures below are a glance, not a measurement")?;
        }
        Ok(())
    }
}

fn environment<T: FromStr>(name: &str, default: T) -> Result<T, String> {
    match std::env::var(name) {
        Ok(text) => text.parse().map_err(|_| format!("{name}={text} cannot be understood")),
        Err(_) => Ok(default),
    }
}
