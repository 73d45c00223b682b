//! Opening the engines of a process.

use std::path::Path;

use engine_rocks::raise_open_files_limit;
use slog::Logger;
use store::{Engines, StoreError};

use crate::config::Config;

/// Opens the engines of a data directory, and makes them where there are none.
///
/// # Errors
/// See [`embed::engines::open`].
pub(super) fn open(data_dir: &Path, config: &Config, logger: &Logger) -> Result<Engines, StoreError> {
    // First: the engines keep as many tables open as the limit allows.
    raise_open_files_limit();
    embed::engines::open(data_dir, &config.log_engine, &config.state_engine, logger)
}
