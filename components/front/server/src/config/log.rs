//! The section `[log]`.

use std::path::{Path, PathBuf};

use observe::{LogFormat, parse_level};

use super::section::section;
use super::{ConfigError, paths};

section! {
    /// The log of what happens.
    LogConfig {
        /// The lowest level that is logged: `trace`, `debug`, `info`, `warn`, `error` or `critical`.
        level: String = "info".to_owned();
        /// `text` (the unified log format) or `json`.
        format: String = "text".to_owned();
        /// The file to append to; empty for standard error.
        file: String = String::new();
        /// A request that takes so long is logged, with its key and its phases. Zero logs none.
        slow_threshold_ms: u64 = layer::slow::THRESHOLD.as_millis() as u64;
    }
}

impl LogConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        self.logging()?;
        paths::check("log.file", Path::new(&self.file))
    }

    /// The settings as the logger takes them.
    ///
    /// # Errors
    /// When the level or the format has no meaning.
    pub fn logging(&self) -> Result<observe::LogConfig, ConfigError> {
        let wrong = |key: &str, value: &str, allowed: &str| ConfigError::Value {
            key: format!("log.{key}"),
            problem: format!("is {value:?}, must be {allowed}"),
        };
        let level = parse_level(&self.level)
            .map_err(|_| wrong("level", &self.level, "fatal, error, warn, info, debug or trace"))?;
        let format = match self.format.to_ascii_lowercase().as_str() {
            "text" => LogFormat::Text,
            "json" => LogFormat::Json,
            _ => return Err(wrong("format", &self.format, "text or json")),
        };
        Ok(observe::LogConfig { level, format, file: self.path(), ..observe::LogConfig::default() })
    }

    /// The log file, if there is one with a path that can be used.
    pub fn path(&self) -> Option<PathBuf> {
        let path = Path::new(&self.file);
        (!self.file.is_empty() && paths::check("log.file", path).is_ok()).then(|| path.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_without_meaning_are_named() {
        let with = |level: &str, format: &str| {
            let config = LogConfig { level: level.to_owned(), format: format.to_owned(), ..LogConfig::default() };
            config.validate().map_err(|error| error.to_string())
        };
        assert_eq!(with("warn", "json"), Ok(()));
        assert!(with("loud", "text").is_err_and(|error| error.contains("log.level") && error.contains("loud")));
        assert!(with("info", "xml").is_err_and(|error| error.contains("log.format") && error.contains("xml")));
    }
}
