//! The errors that clients have seen, counted by kind.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

/// The beginning of a message tells kinds apart; whole messages hold keys and addresses.
const KIND_CHARACTERS: usize = 80;

#[derive(Default)]
pub struct Errors(Mutex<BTreeMap<String, usize>>);

impl Errors {
    pub fn add(&self, error: &dyn fmt::Display) {
        let kind = error.to_string().chars().take(KIND_CHARACTERS).collect();
        *self.0.lock().unwrap().entry(kind).or_default() += 1;
    }

    pub fn count(&self) -> usize {
        self.0.lock().unwrap().values().sum()
    }
}

/// A line for each kind.
impl fmt::Display for Errors {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.lock().unwrap().iter().try_for_each(|(kind, count)| write!(formatter, "\n  {count} × {kind}"))
    }
}
