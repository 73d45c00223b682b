//! Opening the engines of a data directory, for embedded stores and for processes alike.

use std::path::Path;
use std::sync::Arc;

use engine::{Disk, LogEngine};
use engine_rocks::{Keys, LogEngineConfig, RocksLogEngine, RocksStateEngine, StateEngineConfig};
use slog::Logger;
use snapshot::{DataDisk, Directory};
use store::{Engines, StoreError};
use types::ClusterKind;

/// [`open_for`] a store of raw keys.
///
/// # Errors
/// As `open_for`.
pub fn open(
    data_dir: &Path,
    log: &LogEngineConfig,
    state: &StateEngineConfig,
    logger: &Logger,
) -> Result<Engines, StoreError> {
    open_for(ClusterKind::Raw, data_dir, log, state, logger)
}

/// Opens the engines in the folders `log`, `state` and `snapshots` of a data directory, and makes them where there are none.
/// Where the disk has no free space for that, the reserve is given up first.
///
/// The state engine gets the filters for rows unless the store is raw. `kind_if_new` counts while the directory holds no store.
///
/// # Errors
/// `Locked` when another process has them open; the engines' own otherwise.
pub fn open_for(
    kind_if_new: ClusterKind,
    data_dir: &Path,
    log: &LogEngineConfig,
    state: &StateEngineConfig,
    logger: &Logger,
) -> Result<Engines, StoreError> {
    let disk = DataDisk::open(data_dir)?;
    store::make_room(&disk, logger);
    let disk_bytes = disk.space().map_or(u64::MAX, |space| space.capacity);
    RocksStateEngine::check(&data_dir.join("state"))?;
    let log = RocksLogEngine::open(&data_dir.join("log"), &log.for_disk(disk_bytes), logger.clone())?;
    engine::fail_point!("engines-log-opened");
    let keys = match log.ident()?.map_or(kind_if_new, |ident| ident.kind) {
        ClusterKind::Raw => Keys::Raw,
        ClusterKind::Open | ClusterKind::Layer(_) => Keys::Rows,
    };
    let state = RocksStateEngine::open_for(keys, &data_dir.join("state"), &state.for_disk(disk_bytes), logger.clone())?;
    let files = Directory::open(&data_dir.join("snapshots"))?;
    Ok(Engines { log: Arc::new(log), state: Arc::new(state), files: Arc::new(files), disk: Arc::new(disk) })
}
