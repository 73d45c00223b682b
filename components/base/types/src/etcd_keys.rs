//! The prefixes under which the etcd gateway stores its keys. `docs/internals/format.md` has the records.
//!
//! For example, the key `foo` of an etcd client is stored as `etcd/k/foo`. Several crates below the gateway must know
//! that: these keys keep a longer history, their values name their leases, and rights and reports show them without
//! the prefix.
//!
//! Each prefix is shorter than the 8 bytes after which the memcomparable encoding inserts a marker. So the encoded keys
//! begin with it too.

/// All keys of the gateway. No other program may write there.
pub const ALL: &[u8] = b"etcd/";
/// The keys of etcd's clients.
pub const KEYS: &[u8] = b"etcd/k/";
/// The first key behind [`KEYS`].
pub const KEYS_END: &[u8] = b"etcd/k0";
/// The records of the clients' leases.
pub const LEASES: &[u8] = b"etcd/l/";
/// The member list, which maps the id of a store to the URL of its gateway.
pub const MEMBERS: &[u8] = b"etcd/m/";
/// No key begins with this. In a lease's list of keys it takes the place of [`KEYS`], and so marks the entry as a
/// *ticket*: the key may have the lease, and only its value decides (X16).
pub const TICKET: &[u8] = b"etcd/t/";

/// The key that holds the revision of the last Compact (E8).
pub const COMPACTED: &[u8] = b"etcd/compacted";
/// The key that holds the id of the cluster whose TSO gave the stored revisions, and the revision at which the first
/// gateway began. Another id shows that the keys are a copy (E9).
pub const OWNER: &[u8] = b"etcd/id";
/// The key that exists from a reset until a gateway has revoked all leases. Unlike [`OWNER`], a standby copies it (E9).
pub const RESET: &[u8] = b"etcd/reset";
/// The key that exists while the restore of an etcd snapshot is unfinished. It holds the id of that restore (M2).
pub const RESTORING: &[u8] = b"etcd/restoring";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyRange;

    #[test]
    fn the_prefixes_fit_together() {
        assert!(
            [KEYS, LEASES, MEMBERS, TICKET, COMPACTED, OWNER, RESET, RESTORING].iter().all(|key| key.starts_with(ALL))
        );
        assert!([KEYS, LEASES, MEMBERS, TICKET].iter().all(|prefix| prefix.len() == KEYS.len() && prefix.len() < 8));
        assert_eq!(KeyRange::prefix(KEYS).end, KEYS_END);
    }
}
