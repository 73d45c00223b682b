//! Compactions on request.

use types::KeyRange;

use super::StoreHandle;

impl StoreHandle {
    /// Compacts a range of stored keys. Blocks until the end.
    ///
    /// # Errors
    /// A sentence that says why the compaction has not begun, or has failed.
    pub fn compact(&self, range: &KeyRange) -> Result<(), String> {
        let state = &self.engines().state;
        if self.soundness().is_in_doubt() {
            return Err("a damaged store compacts nothing: see `raftyard ctl health`".to_owned());
        }
        let errors = state.background_errors();
        if !self.parts.disk.compact(range).map_err(|error| error.to_string())? {
            let refusal = "a compaction writes before it frees space, and the disk is too full for that: try again \
                           when fewer writes run, remove other programs' files, or enlarge the disk";
            return Err(refusal.to_owned());
        }
        if state.background_errors() > errors {
            return Err("the compaction has failed: read the store's log, and check the space on its disk".to_owned());
        }
        Ok(())
    }
}
