//! The *policy*: a cluster's users and roles (RBAC), as the coordinator stores them.

use std::fmt;

use bytes::Bytes;

/// Orders the policies of a cluster. An unsafe recovery after the loss of a quorum may lose writes, so a revision may
/// be given a second time. For that reason `system_version` is compared first (J6).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PolicyStamp {
    /// The epoch version of the system region, which holds the coordinator's records, when the policy was made. Each
    /// unsafe recovery of that region raises the version.
    pub system_version: u64,
    /// The policy's revision; 0 for no policy.
    pub revision: u64,
}

/// The users and roles (J5).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PolicyRecord {
    /// The policy's place in the order of all policies.
    pub stamp: PolicyStamp,
    /// The encoded users and roles, which the coordinator does not interpret. They contain secrets, so `Debug` leaves
    /// them out.
    pub bytes: Bytes,
}

impl fmt::Debug for PolicyRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.stamp)
    }
}
