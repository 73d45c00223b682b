//! The check of one table.
//!
//! RocksDB's C interface verifies only a whole database, without a pause. But an ingest verifies each block of its
//! files, one file after the other, before it takes any of them. So an empty database is asked to ingest the table and
//! then a file that does not exist. If it fails for the second file, the table is whole. The table is only read.

use std::ffi::{CStr, CString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use engine::{EngineError, Result};
use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr, DB, Options};
use slog::{Discard, Logger, o, warn};

use crate::database::Database;
use crate::error::Engine;
use crate::options::info_logger;

/// The directory of the empty database, beside the tables.
const SCRATCH: &str = "scrub.check";

const ABSENT: &str = "absent-on-purpose";

const READAHEAD_BYTES: usize = 1 << 20;

pub(super) fn verify(engine: Engine, table: &Path, logger: &Logger) -> Result<()> {
    let scratch = table.with_file_name(SCRATCH);
    // A crash may have left it.
    let _ = std::fs::remove_dir_all(&scratch);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_info_logger(info_logger(Logger::root(Discard, o!())));
    #[expect(clippy::disallowed_methods, reason = "this database never gets a key")]
    let refusal = match DB::open(&options, &scratch) {
        Ok(db) => refusal_to_ingest(&Database::from(db), [table, &scratch.join(ABSENT)]),
        Err(error) => format!("{SCRATCH}: {error}"),
    };
    let _ = std::fs::remove_dir_all(&scratch);
    let cause = || format!("{refusal} ({})", table.display());
    match refusal.split(':').next() {
        _ if refusal.contains(ABSENT) => Ok(()),
        Some("Corruption") if !refusal.contains(SCRATCH) => {
            Err(EngineError::Corruption { engine: engine.name(), cause: cause() })
        }
        Some("IO error") if !refusal.contains(SCRATCH) => {
            Err(EngineError::Io { engine: engine.name(), operation: "read", cause: cause() })
        }
        _ => {
            warn!(logger, "a table cannot be checked"; "cause" => cause());
            Err(EngineError::Busy { engine: engine.name(), reason: "a table cannot be checked, see the log" })
        }
    }
}

fn refusal_to_ingest(db: &DB, files: [&Path; 2]) -> String {
    let files = files.map(|path| CString::new(path.as_os_str().as_bytes()).expect("a path has no zero"));
    let pointers = files.each_ref().map(|file| file.as_ptr());
    let mut error = std::ptr::null_mut();
    // SAFETY: the database and the paths live during the call, and the options are new. RocksDB gives a text that ends
    // in a zero, or none.
    unsafe {
        let options = ffi::rocksdb_ingestexternalfileoptions_create();
        ffi::rocksdb_ingestexternalfileoptions_set_allow_db_generated_files(options, 1);
        ffi::rocksdb_ingestexternalfileoptions_set_verify_checksums_before_ingest(options, 1);
        ffi::rocksdb_ingestexternalfileoptions_set_verify_checksums_readahead_size(options, READAHEAD_BYTES);
        ffi::rocksdb_ingest_external_file(db.as_raw_ptr(), pointers.as_ptr(), pointers.len(), options, &raw mut error);
        ffi::rocksdb_ingestexternalfileoptions_destroy(options);
        assert!(!error.is_null(), "RocksDB has ingested a file that does not exist");
        let refusal = CStr::from_ptr(error).to_string_lossy().into_owned();
        ffi::rocksdb_free(error.cast());
        refusal
    }
}
