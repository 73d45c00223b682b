//! Opening the engines of a data directory, for embedded stores and for processes alike.

use std::path::Path;
use std::sync::Arc;

use engine::{Disk, LogEngine};
use engine_rocks::{Keys, LogEngineConfig, RocksLogEngine, RocksStateEngine, StateEngineConfig};
use slog::{Logger, warn};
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
    open_for(ClusterKind::Raw, false, data_dir, log, state, logger)
}

/// Opens the engines in the folders `log`, `state` and `snapshots` of a data directory, and makes them where there are
/// none. Where the disk has no free space for that, the reserve is given up first.
///
/// The state engine gets the filters for rows unless the store is raw. `kind_if_new` counts while the directory holds
/// no store. `wants_expiry` raises the format for good (X7), so it does not count in a store with a layer, which has no
/// raw keys.
///
/// # Errors
/// `Locked` when another process has them open; `MissingFolder` when only one of the engines is there; the engines' own
/// otherwise.
pub fn open_for(
    kind_if_new: ClusterKind,
    wants_expiry: bool,
    data_dir: &Path,
    log: &LogEngineConfig,
    state: &StateEngineConfig,
    logger: &Logger,
) -> Result<Engines, StoreError> {
    // A first start makes the log engine before the state engine. So a state engine alone has lost its log, also if it
    // holds no key yet: a young store has all its data in the log (D14).
    if !engine_rocks::is_empty(&data_dir.join("state")) {
        require_folder(data_dir, "log")?;
    }
    let disk = DataDisk::open(data_dir)?;
    store::make_room(&disk, logger);
    let disk_bytes = disk.space().map_or(u64::MAX, |space| space.capacity);
    RocksStateEngine::check(&data_dir.join("state"))?;
    let holds_compactions = disk.holds_compactions();
    let log = LogEngineConfig { holds_compactions, ..log.for_disk(disk_bytes) };
    let log = RocksLogEngine::open(&data_dir.join("log"), &log, logger.clone())?;
    engine::fail_point!("engines-log-opened");
    let ident = log.ident()?;
    if ident.is_some() {
        require_folder(data_dir, "state")?;
    }
    let kind = ident.map_or(kind_if_new, |ident| ident.kind);
    let has_layer = matches!(kind, ClusterKind::Layer(_));
    if wants_expiry && has_layer {
        warn!(logger, "TTL is for raw keys, and this cluster has none: remove storage.enable-ttl");
    }
    let state = StateEngineConfig { holds_compactions, ..state.with_expiry(wants_expiry && !has_layer) };
    let keys = match kind {
        ClusterKind::Raw => Keys::Raw,
        ClusterKind::Open | ClusterKind::Layer(_) => Keys::Rows,
    };
    let state = RocksStateEngine::open_for(keys, &data_dir.join("state"), &state.for_disk(disk_bytes), logger.clone())?;
    let files = Directory::open(&data_dir.join("snapshots"))?;
    Ok(Engines { log: Arc::new(log), state: Arc::new(state), files: Arc::new(files), disk: Arc::new(disk) })
}

/// Notes the error of a start that has failed by EIO at a read. It may be the read of a compaction, so the next start
/// must run none (H2).
#[doc(hidden)]
pub fn note_failed_read(disk: &dyn Disk, cause: &str, logger: &Logger) {
    if let Err(error) = disk.set_failed_read(Some(cause)) {
        warn!(logger, "the file READ_ERROR is not written: the next start tries again"; "reason" => %error);
    }
}

/// Checks that a data directory has the engine in the folder `name`, for a caller who knows that the engine was made.
/// Changes nothing.
///
/// # Errors
/// `MissingFolder`.
pub fn require_folder(data_dir: &Path, name: &str) -> Result<(), StoreError> {
    let folder = data_dir.join(name);
    if engine_rocks::is_empty(&folder) {
        let cause = format!("{} is empty or missing, but the store has used it before", folder.display());
        return Err(StoreError::MissingFolder { cause });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_store_with_a_layer_does_not_get_ready_for_ttl() {
        for (kind, keeps_ends) in [(ClusterKind::Open, true), (ClusterKind::TXN, false)] {
            let data = tempfile::tempdir().unwrap();
            let log = LogEngineConfig::default();
            let state = StateEngineConfig::default();
            let engines = open_for(kind, true, data.path(), &log, &state, &observe::discard_logger()).unwrap();
            assert_eq!(engines.state.keeps_ends(), keeps_ends, "{kind}");
        }
    }
}
