//! What the reader and the writer share: the pages of bbolt, which is etcd's storage, and the names of etcd's buckets.

/// A page begins with its number, its kind, the count of its elements, and the count of further pages that it takes.
pub const HEADER_BYTES: usize = 16;
/// An element says where its key and its value lie.
pub const ELEMENT_BYTES: usize = 16;
/// The value of a bucket begins with its root page, and with a counter that etcd does not use.
pub const BUCKET_BYTES: usize = 16;
/// The fields of a meta page, without their checksum.
pub const META_BYTES: usize = 56;
/// The SHA-256 behind the last page.
pub const HASH_BYTES: u64 = 32;

pub const BRANCH: u16 = 1;
pub const LEAF: u16 = 2;
pub const META: u16 = 4;
/// The flag of an element whose value is a bucket.
pub const IS_BUCKET: u32 = 1;
pub const MAGIC: u32 = 0xED0C_DAED;
pub const VERSION: u32 = 2;

pub const KEYS: &str = "key";
pub const LEASES: &str = "lease";
pub const USERS: &str = "authUsers";
pub const ROLES: &str = "authRoles";
pub const AUTH: &str = "auth";
pub const RECORDS: &str = "meta";
/// etcd needs these too.
pub const EMPTY: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];

/// The keys in [`AUTH`].
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
pub const AUTH_REVISION: &[u8] = b"authRevision";
/// The keys in [`RECORDS`] that have the revision of the last Compact.
pub const COMPACTIONS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];

/// In place of a password, this marks a user `root` that only etcd needs (M7).
pub const ONLY_FOR_ETCD: &[u8] = b"$raftyard-only-for-etcd$";

/// The key of the n-th change of a revision.
pub fn revision_key(revision: i64, n: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &n.to_be_bytes()].concat()
}

/// The revision in such a key, and whether the change is a delete.
pub fn revision_in(key: &[u8]) -> Option<(i64, bool)> {
    let (revision, rest) = key.split_first_chunk()?;
    let is_delete = match rest {
        [b'_', _, _, _, _, _, _, _, _] => false,
        [b'_', _, _, _, _, _, _, _, _, b't'] => true,
        _ => return None,
    };
    Some((i64::from_be_bytes(*revision), is_delete))
}

/// FNV-1a.
pub fn checksum(meta: &[u8]) -> u64 {
    meta.iter().fold(0xCBF2_9CE4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3))
}
