//! Opening the engines of a process.

use std::path::Path;

use engine_rocks::raise_open_files_limit;
use slog::Logger;
use store::{Engines, StoreError};
use types::ClusterKind;

use crate::config::Config;

/// Opens the engines of a data directory, and makes them where there are none. `kind_if_new` is the kind that a new store may get.
///
/// # Errors
/// See [`embed::engines::open_for`].
pub(super) fn open(
    kind_if_new: ClusterKind,
    data_dir: &Path,
    config: &Config,
    logger: &Logger,
) -> Result<Engines, StoreError> {
    // First: the engines keep as many tables open as the limit allows.
    raise_open_files_limit();
    embed::engines::open_for(kind_if_new, data_dir, &config.log_engine, &config.state_engine, logger)
}
