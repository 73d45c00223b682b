//! The tables and blob files of an engine: their list, the check of one file, and the hold on compactions (H2, H6).

mod blob;
mod table;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::{DataFile, DataFiles, EngineError, Family, Result};
use rocksdb::LiveFile;
use rustix::fs::{Advice, fadvise};
use slog::{Logger, warn};
use types::{KeyRange, successor};

use crate::database::Database;
use crate::error::Engine;

pub(crate) struct RocksFiles {
    db: Arc<Database>,
    engine: Engine,
    is_held: AtomicBool,
    logger: Logger,
}

impl RocksFiles {
    /// `is_held` says how the database was opened.
    pub(crate) fn new(db: &Arc<Database>, engine: Engine, is_held: bool, logger: &Logger) -> Self {
        Self { db: Arc::clone(db), engine, is_held: is_held.into(), logger: logger.clone() }
    }

    /// Whether no compaction may run, also none by hand.
    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }

    fn file(&self, name: &str, bytes: u64, keys: Option<KeyRange>) -> DataFile {
        DataFile { name: format!("{}/{}", self.engine.name(), name.trim_start_matches('/')), bytes, keys }
    }

    fn table(&self, live: LiveFile) -> DataFile {
        let is_of_regions = self.engine == Engine::State && live.column_family_name != Family::Meta.name();
        let start = live.start_key.unwrap_or_default().into();
        let end = live.end_key.map(|last| successor(&last)).unwrap_or_default();
        self.file(&live.name, live.size as u64, is_of_regions.then_some(KeyRange { start, end }))
    }

    fn read(&self, name: &str) -> Result<()> {
        let path = self.db.path().join(name);
        let file = File::open(&path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => damaged(self.engine, format!("{} is missing", path.display())),
            _ => self.engine.file_error("read", &path, error),
        })?;
        // The kernel's copy may be whole while the disk's is not, or the reverse.
        let _only_advice = fadvise(&file, 0, None, Advice::DontNeed);
        if name.ends_with(blob::SUFFIX) {
            blob::verify(file, &path)
        } else {
            table::verify(self.engine, &path, &self.logger)
        }
    }
}

/// The error for a file of which we know ourselves that it is damaged.
fn damaged(engine: Engine, what: String) -> EngineError {
    EngineError::Corruption { engine: engine.name(), cause: format!("Corruption: {what}") }
}

impl DataFiles for RocksFiles {
    fn list(&self) -> Result<Vec<DataFile>> {
        let failed = |error| self.engine.error("list the files", error);
        let mut files: Vec<_> =
            self.db.live_files().map_err(failed)?.into_iter().map(|live| self.table(live)).collect();
        for name in blob::names(&self.db).map_err(failed)? {
            let bytes = self.db.path().join(&name).metadata().map_or(0, |found| found.len());
            files.push(self.file(&name, bytes, Some(KeyRange::all())));
        }
        Ok(files)
    }

    fn verify(&self, file: &DataFile) -> Result<()> {
        let read = self.read(file.name.rsplit('/').next().unwrap_or_default());
        // After the read: a compaction may have deleted the file meanwhile.
        let is_in_use = || Ok::<_, EngineError>(self.list()?.iter().any(|live| live.name == file.name));
        if read.is_err() && !is_in_use()? { Ok(()) } else { read }
    }

    fn hold_compactions(&self, is_held: bool) {
        if self.is_held.swap(is_held, Ordering::AcqRel) == is_held {
            return;
        }
        let option = [("disable_auto_compactions", if is_held { "true" } else { "false" })];
        // The log engine's only family has the name of the first one.
        let mut families =
            Family::ALL.into_iter().chain([Family::Expiry]).filter_map(|of| self.db.cf_handle(of.name()));
        if let Err(error) = families.try_for_each(|family| self.db.set_options_cf(family, &option)) {
            warn!(self.logger, "compactions go on as before"; "engine" => self.engine.name(), "cause" => %error);
            // So the next call tries again.
            self.is_held.store(!is_held, Ordering::Release);
        }
    }
}
