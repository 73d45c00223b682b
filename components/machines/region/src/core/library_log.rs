//! The log lines of the raft library.
//!
//! The library logs every message of an election, and five lines for each peer that starts. That is too much for a
//! store with a thousand regions. The region logs the important events itself, such as "role changed".
//!
//! The library's lines below the level `info` never appear. They show whole entries, with values and secrets.

use slog::{Drain, Level, Logger, Never, OwnedKVList, Record, o};

/// A logger for the library: lines of the level `info` appear only if the level `debug` is on.
pub(super) fn library_logger(logger: &Logger) -> Logger {
    Logger::root(Quiet(logger.clone()), o!())
}

struct Quiet(Logger);

impl Drain for Quiet {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        if self.is_enabled(record.level()) { Drain::log(&self.0, record, values) } else { Ok(()) }
    }

    fn is_enabled(&self, level: Level) -> bool {
        match level {
            Level::Trace | Level::Debug => false,
            Level::Info => Drain::is_enabled(&self.0, Level::Debug),
            Level::Warning | Level::Error | Level::Critical => Drain::is_enabled(&self.0, level),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::{Arc, Mutex};

    use super::*;

    /// Keeps what is said at a level and above.
    struct Kept {
        least: Level,
        said: Arc<Mutex<Vec<String>>>,
    }

    impl Drain for Kept {
        type Ok = ();
        type Err = Never;

        fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
            if self.is_enabled(record.level()) {
                self.said.lock().unwrap().push(record.msg().to_string());
            }
            Ok(())
        }

        fn is_enabled(&self, level: Level) -> bool {
            level.is_at_least(self.least)
        }
    }

    fn said(least: Level) -> Vec<String> {
        let said = Arc::default();
        let logger = library_logger(&Logger::root(Kept { least, said: Arc::clone(&said) }, o!("region_id" => 1)));
        slog::trace!(logger, "an entry");
        slog::debug!(logger, "a message");
        slog::info!(logger, "a step");
        slog::warn!(logger, "a doubt");
        slog::error!(logger, "a fault");
        let said = said.lock().unwrap();
        said.clone()
    }

    #[test]
    fn no_level_shows_the_entries_of_the_library() {
        assert_eq!(said(Level::Info), ["a doubt", "a fault"]);
        assert_eq!(said(Level::Debug), ["a step", "a doubt", "a fault"]);
        assert_eq!(said(Level::Trace), said(Level::Debug));
        assert_eq!(said(Level::Error), ["a fault"]);
    }
}
