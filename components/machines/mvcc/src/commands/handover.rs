//! The handover: in-memory pessimistic locks go through the log before a planned end of the tenure (the leadership of
//! the range), such as a leader transfer (T27, T30).

use layer::{ReadError, Step};
use types::{Growth, KeyRange};

use crate::changes::Changes;
use crate::context::Context;
use crate::record::Lock;

/// Writes the unstored locks that fit one entry. They are stored locks at the next evaluation.
pub(super) fn hand_over(context: Context<'_>) -> Result<Step<()>, ReadError> {
    let unstored = context.memory.locks.unstored(&KeyRange::all());
    if unstored.is_empty() {
        return Ok(Step::Answer(()));
    }
    // A full disk is a reason for a transfer, and the memory for locks bounds these writes (T8).
    let mut changes = Changes::new(context, Growth::Ends);
    for (row, lock) in unstored {
        changes.add(|changes| {
            changes.put_lock(&row, &Lock::decode(&lock)?);
            Ok(())
        })?;
    }
    Ok(changes.write(None))
}
