//! The log of a process, and what stands in the log of its start.

use observe::{LogError, Logging};
use server::config::{Loaded, LogConfig};
use server::process::check;
use slog::{error, warn};

use super::Failure;

/// Starts to log as the configuration asks for, and logs the warnings about the configuration.
///
/// # Errors
/// When that has no meaning, or the file cannot be opened.
pub fn start(loaded: &Loaded) -> Result<Logging, Failure> {
    let logging = Logging::start(&loaded.config.log.logging()?)?;
    for warning in loaded.warnings() {
        warn!(logging.logger(), "{}", warning);
    }
    Ok(logging)
}

/// Finds out whether [`start`] would work, and changes nothing.
///
/// # Errors
/// When the file cannot be opened.
pub fn check(config: &LogConfig) -> Result<(), Failure> {
    let Some(path) = config.path() else { return Ok(()) };
    check::appendable(&path).map_err(|source| LogError::Open { path, source }.into())
}

/// Has a log file tell why the process does not start. Standard error tells it anyway.
pub fn record(config: &LogConfig, failure: &Failure) {
    let Some(file) = config.path() else { return };
    // The reason may be an error in the settings of the log itself.
    let config = config.logging().unwrap_or_else(|_| observe::LogConfig { file: Some(file), ..Default::default() });
    if let Ok(logging) = Logging::start(&config) {
        error!(logging.logger(), "the start failed"; "reason" => %failure);
    }
}
