//! The level of a cluster says which features all of its stores know (C17). It rises when an upgrade is finished.

/// GC respects the history point (E15). Level 0 is that of the releases up to 0.3.
pub const HISTORY: u32 = 1;
/// Each store authorizes requests by the policy (J5).
pub const RIGHTS: u32 = 1;
/// A damaged store rebuilds itself (H5).
pub const REBUILD: u32 = 2;
/// Each revoke knows tickets, and each leader takes seals (X16).
pub const TICKETS: u32 = 2;
/// Each store refuses the puts of a full prefix (J21).
pub const QUOTAS: u32 = 2;
/// Each store knows the marker of a restore, values with their revisions, and bcrypt (M1).
pub const ETCD_FILES: u32 = 2;
/// Each store refuses the writes of clients in a standby (M8).
pub const STANDBY: u32 = 2;
/// Each coordinator keeps the band of its timestamps and the faults of standbys, and each etcd gateway knows the marker
/// of a reset (M19, M20, E9).
pub const FAILOVER: u32 = 3;
/// The level of this program.
pub const NEWEST: u32 = FAILOVER;
