//! The handover: writes the in-memory (*unstored*) pessimistic locks through raft before a leader transfer, a split or
//! a merge, which would lose them (T27, T30).

use layer::{ReadError, Step};
use types::{Growth, KeyRange};

use crate::changes::Changes;
use crate::context::Context;
use crate::record::Lock;

/// Writes as many unstored locks as fit into one raft entry. The store calls this again after the write, until none is
/// left.
pub(super) fn hand_over(context: Context<'_>) -> Result<Step<()>, ReadError> {
    let unstored = context.memory.locks.unstored(&KeyRange::all());
    if unstored.is_empty() {
        return Ok(Step::Answer(()));
    }
    // With `Growth::Ends`, the store accepts this write even when its disk is full. It must, because a full disk is a
    // reason for a leader transfer. That is safe, since the memory limit for locks bounds these writes (T8).
    let mut changes = Changes::new(context, Growth::Ends);
    for (row, lock) in unstored {
        changes.add(|changes| {
            changes.put_lock(&row, &Lock::decode(&lock)?);
            Ok(())
        })?;
    }
    Ok(changes.write(None))
}
