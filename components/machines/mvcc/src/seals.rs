//! *Seals*, which keep a put with a lease from being applied after that lease's revoke (X17). Such puts come from the
//! *etcd port*, which serves etcd's API. This file also reads the lease from a stored value of that port.
//!
//! If a key lies in another region than the records of its lease, the put has two steps. The first adds a *ticket* for
//! the key to the lease's list of keys, and the second writes the key. A revoke or a cleanup may delete the ticket
//! between the two steps, and the key would then outlive its lease. So the revoke or cleanup first raises the lease's
//! seal, a timestamp in the memory of the store that leads the key. That store then refuses each put whose ticket was
//! committed at or below the seal.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use prost::encoding::decode_varint;
use types::{Timestamp, etcd_keys, planted};

/// The first byte of a stored value of the etcd port. This byte never occurs in UTF-8, so no text is mistaken for such
/// a value.
pub const FORMAT: u8 = 0xF8;
/// The first byte of a value of the etcd port that also stores its mod revision, after a restore from an etcd snapshot
/// (M3).
pub const FORMAT_WITH_REVISION: u8 = 0xF9;
/// A store has 2¹⁶ seals, and finds that of a lease by a hash. If two leases share a seal, some more puts are refused,
/// and retry with new tickets.
const BITS: u32 = 16;

/// Returns the lease that a stored value of the etcd port names, if any. The lease is the third number, after the
/// create revision and the version (E3).
pub fn lease_in(value: &[u8]) -> Option<u64> {
    let mut rest = value.strip_prefix(&[FORMAT]).or_else(|| value.strip_prefix(&[FORMAT_WITH_REVISION]))?;
    let mut number = || decode_varint(&mut rest).ok();
    let [_, _, lease] = [number()?, number()?, number()?];
    (lease != 0).then_some(lease)
}

/// Returns whether a stored pair of the etcd port has the format with a mod revision, which release 0.4 cannot read
/// (M3).
pub fn has_revision(key: &[u8], value: &[u8]) -> bool {
    value.first() == Some(&FORMAT_WITH_REVISION) && key.starts_with(etcd_keys::KEYS)
}

/// The seals of a store. They only rise. The table is allocated when the first seal is raised.
#[derive(Default)]
pub(crate) struct Seals(OnceLock<Box<[AtomicU64]>>);

impl Seals {
    pub(crate) fn raise(&self, lease: u64, to: Timestamp) {
        let seal = &self.0.get_or_init(|| (0..1 << BITS).map(|_| AtomicU64::new(0)).collect())[place(lease)];
        if planted!("seal-goes-back") {
            seal.store(0, Ordering::SeqCst);
        }
        seal.fetch_max(to.0, Ordering::SeqCst);
    }

    /// Returns the seal of a lease. The lease's tickets that were committed at or below this timestamp are refused.
    pub(crate) fn of(&self, lease: u64) -> Timestamp {
        Timestamp(self.0.get().map_or(0, |seals| seals[place(lease)].load(Ordering::SeqCst)))
    }
}

/// Returns the index of a lease's seal, by Fibonacci hashing. The low bits of the id would not do: most ids are
/// revisions, whose low bits are nearly always zero.
fn place(lease: u64) -> usize {
    (lease.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - BITS)) as usize
}
