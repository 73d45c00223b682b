//! What a new client gets. Health makes a client's first calls itself: the paths for people may work while these calls
//! fail.

use std::collections::BTreeMap;

use types::StoreId;

use crate::hosting::Address;

/// The outcome of a client's first calls. The calls decide no kind (T21), and reach no region with keys.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    /// The servers at which `GetMembers` fails, and why.
    pub refusals: BTreeMap<StoreId, String>,
    /// Why a client gets no leader, no timestamp or no region from the coordinator.
    pub failure: Option<String>,
    /// The physical part of a new timestamp.
    pub timestamp_ms: Option<u64>,
    /// The membership list of each server of a hosted coordinator (C7).
    pub membership_lists: BTreeMap<StoreId, Vec<Address>>,
}
