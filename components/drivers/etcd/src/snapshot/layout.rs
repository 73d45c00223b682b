//! The layout of etcd's snapshot file, which the reader and the writer share: the pages of bbolt (etcd's storage
//! engine), and the names of etcd's buckets. A bucket is a B+ tree of key-value pairs.

/// The size of a page's header: the page's number, its kind, the count of its elements, and the count of its overflow
/// pages.
pub const HEADER_BYTES: usize = 16;
/// The size of an element, which says where in its page a key and a value lie.
pub const ELEMENT_BYTES: usize = 16;
/// The size of the header in a bucket's value: its root page, and a counter that etcd does not use.
pub const BUCKET_BYTES: usize = 16;
/// The size of the fields of a meta page, without their checksum.
pub const META_BYTES: usize = 56;
/// The size of the SHA-256 after the last page.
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
/// The buckets that etcd requires, and that we write empty.
pub const EMPTY: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];

/// The keys in [`AUTH`].
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
pub const AUTH_REVISION: &[u8] = b"authRevision";
/// The keys in [`RECORDS`] that have the revision of the last Compact.
pub const COMPACTIONS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];

/// The password of a placeholder user `root`. With authentication on, etcd needs that user to expire leases, so a saved
/// file gets it if the cluster has none. Our restore skips a user with this password (M7).
pub const ONLY_FOR_ETCD: &[u8] = b"$raftyard-only-for-etcd$";

/// Returns the key under which etcd stores the n-th change of a revision.
pub fn revision_key(revision: i64, n: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &n.to_be_bytes()].concat()
}

/// Decodes the key of a change. Returns its revision, and whether the change is a delete.
pub fn revision_in(key: &[u8]) -> Option<(i64, bool)> {
    let (revision, rest) = key.split_first_chunk()?;
    let is_delete = match rest {
        [b'_', _, _, _, _, _, _, _, _] => false,
        [b'_', _, _, _, _, _, _, _, _, b't'] => true,
        _ => return None,
    };
    Some((i64::from_be_bytes(*revision), is_delete))
}

/// Returns the checksum of a meta page's fields, which is FNV-1a.
pub fn checksum(meta: &[u8]) -> u64 {
    meta.iter().fold(0xCBF2_9CE4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3))
}
