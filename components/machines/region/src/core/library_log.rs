//! The log lines of the raft library.
//!
//! The library logs every message of an election, and five lines for each peer that starts. That is too much for a
//! store with a thousand regions. The region logs the important events itself, such as "role changed".

use slog::{Drain, Level, Logger, Never, OwnedKVList, Record, o};

/// A logger for the library: lines below the level `warning` appear only if the level `debug` is on.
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
        (level.is_at_least(Level::Warning) || Drain::is_enabled(&self.0, Level::Debug))
            && Drain::is_enabled(&self.0, level)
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
        slog::debug!(logger, "a detail");
        slog::info!(logger, "a step");
        slog::warn!(logger, "a doubt");
        slog::error!(logger, "a fault");
        let said = said.lock().unwrap();
        said.clone()
    }

    #[test]
    fn the_library_is_heard_in_full_or_when_something_is_wrong() {
        assert_eq!(said(Level::Info), ["a doubt", "a fault"]);
        assert_eq!(said(Level::Debug), ["a detail", "a step", "a doubt", "a fault"]);
        assert_eq!(said(Level::Error), ["a fault"]);
    }
}
