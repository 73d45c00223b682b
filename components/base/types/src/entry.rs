//! What proposing and applying must agree on about log entries, beside their messages in `proto/raftyard/log.proto`.

use crate::epoch::CommandKind;

/// The version of most entries that this build writes. What an older build would silently skip, such as a new kind of
/// command, must come with a new version: two replicas of different builds would apply it differently.
pub const ENTRY_VERSION: u32 = 2;

/// The version of entries that freeze, thaw or absorb a region.
pub const MERGE_ENTRY_VERSION: u32 = 3;

/// The version of entries that change records of the system region (C1).
pub const RECORDS_ENTRY_VERSION: u32 = 4;

/// The version of entries with a guarded batch.
pub const GUARDED_ENTRY_VERSION: u32 = 5;

/// The version of entries with a timed write or an expiry (X4), and the newest that this build reads.
pub const TIMED_ENTRY_VERSION: u32 = 6;

/// The oldest version of entries that this build reads.
pub const OLDEST_ENTRY_VERSION: u32 = 1;

/// The context of a normal entry that changes the region itself, and not only its data: a split, or a step of a
/// merge. Code that handles entries without decoding them sees by it that the entry's commit must be recorded (D1). All
/// other normal entries have no context.
pub const BOUNDARY_CONTEXT: &[u8] = &[1];

/// The version of an entry that holds such a command.
pub const fn version_of(command: CommandKind) -> u32 {
    match command {
        CommandKind::Freeze | CommandKind::Thaw | CommandKind::Absorb => MERGE_ENTRY_VERSION,
        _ => ENTRY_VERSION,
    }
}

/// The context of a normal entry that holds such a command.
pub const fn context_of(command: CommandKind) -> &'static [u8] {
    if command.changes_version() { BOUNDARY_CONTEXT } else { &[] }
}
