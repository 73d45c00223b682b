//! The system region: a raft group without user keys, which holds the records of a hosted coordinator (C1).
//!
//! Its range is the only mark of a system region. So every message and record that has a region's range says it too.

use bytes::Bytes;

use crate::descriptor::{PeerRole, RegionDescriptor};
use crate::range::KeyRange;

/// Records of the system region: keys and values, which a store does not interpret.
pub type Records = Vec<(Bytes, Bytes)>;

/// Changes of records, in order. A change without a value deletes its record.
pub type RecordChanges = Vec<(Bytes, Option<Bytes>)>;

/// The sum of [`record_bytes`] beyond which the writer must add no record. A snapshot carries all records in one
/// message, and has space for a third more, so existing records may still get new values.
pub const MAX_RECORDS_BYTES: usize = 3 << 20;

/// Start and end of the system region's range.
const BORDER: &[u8] = &[1];

/// The bytes that a record takes in a snapshot.
pub const fn record_bytes(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + 2 * size_of::<u32>()
}

/// Checks that stores can create a system region from a descriptor and its first records (C2, C3).
///
/// # Errors
/// A sentence that names the fault.
pub fn check_birth(region: &RegionDescriptor, records: &[(Bytes, Bytes)]) -> Result<(), String> {
    let id = region.id;
    if !region.is_system() || id.0 == 0 {
        return Err(format!("region {id} with the range {} is no system region", region.range));
    }
    // No later peer could have a larger id than the largest one (D7).
    let all_vote = region.peers.iter().all(|peer| peer.role == PeerRole::Voter && peer.id.0 < u64::MAX);
    if !all_vote || !region.has_sound_members() {
        return Err(format!("the first members of region {id} are not voters with ids and stores of their own"));
    }
    let bytes: usize = records.iter().map(|(key, value)| record_bytes(key, value)).sum();
    if bytes > MAX_RECORDS_BYTES {
        return Err(format!(
            "the coordinator's records have {bytes} bytes, and the limit is {MAX_RECORDS_BYTES}: remove rules or barriers"
        ));
    }
    Ok(())
}

impl KeyRange {
    /// The range of the system region: `[01, 01)`, which holds no key.
    pub const fn system() -> Self {
        Self { start: Bytes::from_static(BORDER), end: Bytes::from_static(BORDER) }
    }

    /// Whether this is the range of the system region.
    pub fn is_system(&self) -> bool {
        self.start == BORDER && self.end == BORDER
    }

    /// Whether a region can have this range.
    pub fn fits_a_region(&self) -> bool {
        !self.is_empty() || self.is_system()
    }
}

impl RegionDescriptor {
    /// Whether this is a system region.
    pub fn is_system(&self) -> bool {
        self.range.is_system()
    }
}
