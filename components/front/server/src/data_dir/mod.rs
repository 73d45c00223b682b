//! A data directory: its engines, and the small files beside them.

pub mod intent;
pub mod role;

use std::fs::{self, File};
use std::io::{self, Write};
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
pub(crate) fn open_engines(
    kind_if_new: ClusterKind,
    data_dir: &Path,
    config: &Config,
    logger: &Logger,
) -> Result<Engines, StoreError> {
    // First: the engines keep as many tables open as the limit allows.
    raise_open_files_limit();
    embed::engines::open_for(kind_if_new, data_dir, &config.log_engine, &config.state_engine, logger)
}

/// Writes a file in `dir`, which is made if it is not there; durable when it returns, whole or not at all.
pub(crate) fn replace(dir: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fail_point!("file-written");
    fs::rename(&temporary, path)?;
    fail_point!("file-renamed");
    File::open(dir)?.sync_all()
}
