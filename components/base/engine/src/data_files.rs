//! The finished files of an engine, for the scrub (H2, H6).

use types::KeyRange;

use crate::Result;

/// A table or a blob file. Its bytes never change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataFile {
    /// Its path in the data directory, such as `state/000012.sst`.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// The keys of regions that it may hold. `None` if it holds logs or the store's own records.
    pub keys: Option<KeyRange>,
}

/// The files in which an engine keeps its data.
pub trait DataFiles: Send + Sync {
    /// The files that are in use now.
    fn list(&self) -> Result<Vec<DataFile>>;

    /// Reads a whole file from the disk, past all caches, and compares its checksums. A file that is no longer in use
    /// passes.
    ///
    /// # Errors
    /// `Corruption` when the file is damaged, and `Io` when it cannot be read. Other errors say nothing about the file.
    fn verify(&self, file: &DataFile) -> Result<()>;

    /// Stops all compactions, or lets them go on. A compaction that meets damage ends the engine's writes.
    fn hold_compactions(&self, is_held: bool);
}
