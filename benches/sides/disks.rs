//! The engines of a replica, opened in a directory of their own.

use std::path::Path;
use std::sync::Arc;

use engine_rocks::{Keys, LogEngineConfig, RocksLogEngine, RocksStateEngine, StateEngineConfig};
use snapshot::{DataDisk, Directory};
use store::Engines;

use crate::harness::sample::EngineUse;

/// Opens both engines as a store would.
///
/// # Errors
/// The engines'.
pub fn open(directory: &Path, keys: Keys) -> Result<Engines, String> {
    let logger = observe::discard_logger;
    let log = RocksLogEngine::open(&directory.join("log"), &LogEngineConfig::default(), logger());
    let state = RocksStateEngine::open_for(keys, &directory.join("state"), &StateEngineConfig::default(), logger());
    let in_words = |error: engine::EngineError| error.to_string();
    let files = Directory::open(&directory.join("snapshots")).map_err(|error| error.to_string())?;
    Ok(Engines {
        log: Arc::new(log.map_err(in_words)?),
        state: Arc::new(state.map_err(in_words)?),
        files: Arc::new(files),
        disk: Arc::new(DataDisk::open(directory).map_err(|error| error.to_string())?),
    })
}

/// What engines have done since they were opened, summed.
pub fn engine_use<'a>(engines: impl Iterator<Item = &'a Engines>) -> EngineUse {
    EngineUse { syncs: engines.map(|engines| engines.log.statistics().syncs).sum() }
}
