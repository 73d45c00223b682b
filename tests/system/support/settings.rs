//! What the long suites set through the environment. Without it, every run of a test has the same seed and one round.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The seed of a test's first round.
pub fn seed() -> u64 {
    number("CHAOS_SEED").unwrap_or(1)
}

/// The seeds of a test's rounds. After the first round, a round begins only if it is likely to end within `length`.
pub fn seeds_for(length: Duration) -> impl Iterator<Item = u64> {
    let begin = Instant::now();
    let fits = move |ended: &u32| *ended == 0 || begin.elapsed() / *ended * (ended + 1) <= length;
    (0..).take_while(fits).map(|round| seed() + u64::from(round))
}

/// How long all tests of `make chaos` shall take together.
pub fn minutes() -> u64 {
    number("CHAOS_MINUTES").unwrap_or(0)
}

/// Whether `make chaos` or `make test-long` runs the tests.
pub fn is_long() -> bool {
    number("CHAOS_MINUTES").is_some()
}

/// The first figure for `make test`, and the second one for the long suites.
pub fn short_or_long<T>(short: T, long: T) -> T {
    if is_long() { long } else { short }
}

/// The pause between two requests of a client that works beside moves. Without it the clients take most of two cores,
/// and the moves take twice as long. The long suites have that time.
pub fn pause() -> Duration {
    if number("CHAOS_SEED").is_some() { Duration::ZERO } else { Duration::from_millis(20) }
}

/// `make upgrade` names the binary of a released version.
pub fn released() -> Option<PathBuf> {
    let released = env::var_os("RAFTYARD_RELEASED");
    if released.is_none() {
        println!("skipped: RAFTYARD_RELEASED names no binary of a released version");
    }
    released.map(PathBuf::from)
}

/// The released program, if it is of version 0.1.
pub fn first_release() -> Option<PathBuf> {
    release_if(is_first_version, "version 0.1")
}

/// The released program, if it is newer than version 0.1.
pub fn later_release() -> Option<PathBuf> {
    release_if(|program| !is_first_version(program), "version 0.2 or newer")
}

/// The released program, if it is newer than version 0.2.
pub fn release_with_etcd_port() -> Option<PathBuf> {
    release_if(|program| !is_first_version(program) && !is_of_version(program, "0.2"), "version 0.3 or newer")
}

/// The released program, if it is newer than version 0.3.
pub fn release_with_bench() -> Option<PathBuf> {
    let fits =
        |program: &Path| !is_first_version(program) && !["0.2", "0.3"].iter().any(|old| is_of_version(program, old));
    release_if(fits, "version 0.4 or newer")
}

/// The released program, if it is newer than version 0.4.
pub fn release_with_standby() -> Option<PathBuf> {
    let fits = |program: &Path| !["0.1", "0.2", "0.3", "0.4"].iter().any(|old| is_of_version(program, old));
    release_if(fits, "version 0.5 or newer")
}

fn release_if(fits: fn(&Path) -> bool, wanted: &str) -> Option<PathBuf> {
    let program = released()?;
    if !fits(&program) {
        println!("skipped: this test begins with {wanted}");
        return None;
    }
    Some(program)
}

/// Whether a released program is of version 0.1, which has no hosted coordinator, schedulers, transactions, backups or
/// recovery.
pub fn is_first_version(program: &Path) -> bool {
    is_of_version(program, "0.1")
}

pub fn is_of_version(program: &Path, version: &str) -> bool {
    let said = Command::new(program).arg("--version").output().unwrap().stdout;
    String::from_utf8_lossy(&said).contains(&format!(" {version}."))
}

/// A number from the environment.
pub fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name} is {text:?}: {error}")))
}
