//! The users and roles, as the coordinator keeps them.

use std::fmt;

use bytes::Bytes;

/// Orders the policies of a cluster. A recovery may give a revision again, so the version comes first (J6).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PolicyStamp {
    /// The version of the system region that has made the policy.
    pub system_version: u64,
    /// The policy's revision; 0 for no policy.
    pub revision: u64,
}

/// The users and roles (J5).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PolicyRecord {
    /// Its place among the policies.
    pub stamp: PolicyStamp,
    /// The coordinator does not interpret them. They have secrets, so `Debug` leaves them out.
    pub bytes: Bytes,
}

impl fmt::Debug for PolicyRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.stamp)
    }
}
