//! The entries that a peer has not applied when a recovery ends it (U8).

use engine::{Entry, StateBatch, StateRead};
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
    state: &dyn StateRead,
    region: &RegionDescriptor,
    tail: Vec<Entry>,
) -> Result<StateBatch, ApplyError> {
    let mut pending = PendingBatch::default();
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
