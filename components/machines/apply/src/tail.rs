//! The entries that a peer has not applied when a recovery ends it (U8).

use engine::{Entry, StateBatch, StateEngine};
use types::RegionDescriptor;

use crate::applier::ApplyError;
use crate::entry::{self, Content};
use crate::execute::execute;
use crate::pending::PendingBatch;

/// The changes of the users' commands that were proposed under the region's version. All other entries are skipped.
///
/// # Errors
/// When the engine or an entry cannot be read.
pub fn execute_tail(
    state: &dyn StateEngine,
    region: &RegionDescriptor,
    tail: Vec<Entry>,
) -> Result<StateBatch, ApplyError> {
    let mut pending = PendingBatch::default();
    // Before the first command: a put of the tail must remove the key's stored end (X2).
    pending.ends.may_exist = state.has_ends();
    for entry in tail {
        if let Content::Commands { region_version, commands } = entry::read(region.id, entry)?
            && region_version == region.epoch.version
        {
            for command in commands {
                let _no_client_waits = execute(&mut pending, state, region, command)?;
            }
        }
    }
    Ok(pending.batch)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::memory::MemDisk;
    use engine::{Family, StateRead, ends};
    use types::ColumnFamily;

    use super::*;
    use crate::build;
    use crate::testing::{descriptor, entry};

    #[test]
    fn a_put_in_the_tail_removes_the_end_of_its_key() {
        let disk = MemDisk::default();
        disk.keep_ends();
        let state = disk.open_state().unwrap();
        let mut stored = StateBatch::default();
        stored.put(ColumnFamily::Default, "k", "old");
        stored.put(Family::Expiry, "k", ends::encode(1));
        state.write(&stored).unwrap();

        let put = build::batch(vec![build::put(ColumnFamily::Default, "k", "new")]);
        state.write(&execute_tail(&state, &descriptor(), vec![entry(6, vec![put])]).unwrap()).unwrap();
        assert_eq!(state.get(ColumnFamily::Default.into(), b"k").unwrap().unwrap(), "new");
        assert_eq!(ends::read(&state, b"k").unwrap(), None);
    }
}
