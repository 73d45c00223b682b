//! What `make chaos` sets through the environment. Without it, every run of a test has the same seed and one round.

use std::env;

/// The seed of a test's first round.
pub fn seed() -> u64 {
    number("CHAOS_SEED").unwrap_or(1)
}

/// For how long further rounds begin.
pub fn minutes() -> u64 {
    number("CHAOS_MINUTES").unwrap_or(0)
}

/// A number from the environment.
pub fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name} is {text:?}: {error}")))
}
