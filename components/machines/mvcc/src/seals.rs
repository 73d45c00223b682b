//! Seals: a revoke or a sweep tells a store that the older tickets of a lease have ended (X17).

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use prost::encoding::decode_varint;
use types::{Timestamp, planted};

/// The prefix of the leases of the etcd port. Only their keys name the lease in the value, so only they have tickets.
pub const LEASES: &[u8] = b"etcd/l/";
/// The first byte of a value of the etcd port. No text in UTF-8 has it.
pub const FORMAT: u8 = 0xF8;
/// The first byte of such a value that also has its mod revision (M3).
pub const FORMAT_WITH_REVISION: u8 = 0xF9;
/// A store has 2¹⁶ seals. Leases that share one only refuse some more tickets.
const BITS: u32 = 16;

/// The lease in a value of the etcd port. It follows the create revision and the version (E3).
pub fn lease_in(value: &[u8]) -> Option<u64> {
    let mut rest = value.strip_prefix(&[FORMAT]).or_else(|| value.strip_prefix(&[FORMAT_WITH_REVISION]))?;
    let mut number = || decode_varint(&mut rest).ok();
    let [_, _, lease] = [number()?, number()?, number()?];
    (lease != 0).then_some(lease)
}

/// Whether a stored pair is one of the etcd port that release 0.4 cannot read (M3).
pub fn has_revision(key: &[u8], value: &[u8]) -> bool {
    value.first() == Some(&FORMAT_WITH_REVISION) && key.starts_with(crate::history::PREFIX)
}

/// They take no memory before the first seal.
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

    /// No ticket of the lease from this timestamp or an earlier one counts.
    pub(crate) fn of(&self, lease: u64) -> Timestamp {
        Timestamp(self.0.get().map_or(0, |seals| seals[place(lease)].load(Ordering::SeqCst)))
    }
}

/// Fibonacci hashing. Most ids are revisions, whose last bits are nearly always zero.
fn place(lease: u64) -> usize {
    (lease.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - BITS)) as usize
}
