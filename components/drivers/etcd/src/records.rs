//! The keys that the etcd gateway stores, and the encoding of their values (E3).
//!
//! A client's key `foo` is stored as `etcd/k/foo`. Its value begins with the create revision, the version and the
//! lease. The mod revision usually comes from the commit timestamp. `docs/internals/format.md` has the exact bytes.

use bytes::{BufMut, Bytes};
use mvcc::seals::{self, FORMAT, FORMAT_WITH_REVISION};
use prost::encoding::{decode_varint, encode_varint};
use proto::etcdserverpb::KeyValue;
use txn::Versioned;
use types::{KeyRange, etcd_keys, successor};

use crate::revision;

/// The prefix of all keys that the gateway stores. No other program may write there.
pub const PREFIX: &[u8] = etcd_keys::ALL;
/// The longest key of a client. It leaves room for the prefixes that the records of a lease add to the key.
pub const MAX_KEY_BYTES: usize = 8000;

/// The key that holds the revision of the last Compact (E8).
pub const COMPACTED: Bytes = Bytes::from_static(etcd_keys::COMPACTED);
/// The key that names the cluster whose TSO gave the stored revisions. Another id shows that the keys are a copy (E9).
pub const OWNER: Bytes = Bytes::from_static(etcd_keys::OWNER);
/// The key that exists while the restore of an etcd snapshot is unfinished. It holds the id of that restore (M2).
pub const RESTORING: Bytes = Bytes::from_static(etcd_keys::RESTORING);
/// The key that exists from a reset until a gateway has revoked all leases. Unlike `OWNER`, a standby copies it (E9).
pub const RESET: Bytes = Bytes::from_static(etcd_keys::RESET);
/// The prefix of the clients' keys.
pub const KEYS: &[u8] = etcd_keys::KEYS;
/// The prefix of the records of leases.
pub const LEASES: Bytes = Bytes::from_static(etcd_keys::LEASES);
/// The prefix of the member list, which maps the id of a store to the URL of its gateway.
pub const MEMBERS: &[u8] = etcd_keys::MEMBERS;

/// The placeholder for the revision of a transaction's own writes, until it commits. It sorts after every revision.
pub const OWN: i64 = i64::MAX;

/// Returns the stored key of a client's key.
pub fn stored_key(key: &[u8]) -> Bytes {
    [KEYS, key].concat().into()
}

/// Returns the stored range with the clients' keys and the records of their leases.
pub fn keys_and_leases() -> KeyRange {
    KeyRange::new(KEYS, KeyRange::prefix(LEASES).end)
}

/// Returns the stored range of a client's range.
pub fn stored_range(keys: &KeyRange) -> KeyRange {
    let end = keys.end_bound().map_or_else(|| KeyRange::prefix(KEYS).end, stored_key);
    KeyRange::new(stored_key(&keys.start), end)
}

/// Returns the clients' keys within a stored range, as a client's range. The stored range must overlap the clients'
/// keys.
pub fn clients_part(stored: &KeyRange) -> KeyRange {
    let bound = |key: &Bytes| if key.starts_with(KEYS) { key.slice(KEYS.len()..) } else { Bytes::new() };
    KeyRange::new(bound(&stored.start), bound(&stored.end))
}

/// Converts etcd's `key` and `range_end` into a range. An empty end means the one key, and a zero byte means "no end".
pub fn client_range(key: &Bytes, end: &Bytes) -> KeyRange {
    match &end[..] {
        [] => KeyRange::new(key.clone(), successor(key)),
        [0] => KeyRange::new(key.clone(), Bytes::new()),
        _ => KeyRange::new(key.clone(), end.clone()),
    }
}

/// Returns the stored value of a pair. The commit timestamp is not known yet, so a new key gets the create revision 0,
/// which stands for "the revision of this write".
pub fn encode(pair: &KeyValue) -> Vec<u8> {
    let created = if pair.create_revision == OWN { 0 } else { pair.create_revision };
    let mut bytes = encode_numbers([created, pair.version, pair.lease]);
    bytes.put_slice(&pair.value);
    bytes
}

/// Returns the stored value of a pair from another cluster. It includes the mod revision, which the new commit
/// timestamp would not give (M3).
pub fn encode_with_revision(pair: &KeyValue) -> Vec<u8> {
    let mut bytes = encode_numbers([pair.create_revision, pair.version, pair.lease, pair.mod_revision]);
    bytes[0] = FORMAT_WITH_REVISION;
    bytes.put_slice(&pair.value);
    bytes
}

/// Decodes a stored version. If another program has written a value in an unknown form, the whole value counts as that
/// of a new key, so that a client can see and delete it.
pub fn decode(Versioned { key, value, commit }: Versioned) -> KeyValue {
    let ([created, version, lease, mod_revision], value) =
        decode_after(FORMAT_WITH_REVISION, &value).unwrap_or_else(|| {
            let ([created, version, lease], value) = decode_numbers(&value).unwrap_or(([0, 1, 0], value));
            ([created, version, lease, revision::of(commit)], value)
        });
    let create_revision = if created == 0 { mod_revision } else { created };
    KeyValue { key: key.slice(KEYS.len()..), create_revision, mod_revision, version, value, lease }
}

/// Returns the value that a stored pair must have in another cluster. The pair gets another commit timestamp there, so
/// the value of a client's key carries its mod revision (M14).
pub fn copied_value(pair: Versioned) -> Bytes {
    let needs_revision = pair.key.starts_with(KEYS) && decode_numbers::<3>(&pair.value).is_some();
    if needs_revision { encode_with_revision(&decode(pair)).into() } else { pair.value }
}

/// Returns whether a stored key describes its cluster, and is no data of clients. A standby does not copy such keys
/// (M11).
pub fn is_of_cluster(key: &[u8]) -> bool {
    key == OWNER || key == COMPACTED || key.starts_with(MEMBERS)
}

/// Returns whether a stored pair is a client's key with a lease.
pub fn is_leased(key: &[u8], value: &Bytes) -> bool {
    key.starts_with(KEYS) && seals::lease_in(value).is_some()
}

/// Encodes numbers as the format byte, followed by a varint for each.
pub fn encode_numbers<const N: usize>(numbers: [i64; N]) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    numbers.into_iter().for_each(|number| encode_varint(number as u64, &mut bytes));
    bytes
}

/// Returns the numbers at the start of a value, and the rest of the value.
pub fn decode_numbers<const N: usize>(value: &Bytes) -> Option<([i64; N], Bytes)> {
    decode_after(FORMAT, value)
}

fn decode_after<const N: usize>(format: u8, value: &Bytes) -> Option<([i64; N], Bytes)> {
    let mut rest = value.strip_prefix(&[format])?;
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = decode_varint(&mut rest).ok()? as i64;
    }
    Some((numbers, value.slice(value.len() - rest.len()..)))
}

/// Decodes the value of [`COMPACTED`]. As in etcd, the revision is -1 before the first Compact.
pub fn compacted(record: Option<Bytes>) -> i64 {
    record.as_ref().and_then(decode_numbers).map_or(-1, |([revision], _)| revision)
}

/// Estimates the memory of a pair, in bytes.
pub fn weight(pair: &KeyValue) -> usize {
    size_of::<KeyValue>() + pair.key.len() + pair.value.len()
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    fn read(value: Vec<u8>) -> KeyValue {
        decode(Versioned { key: stored_key(b"k"), value: value.into(), commit: revision::timestamp(900) })
    }

    #[test]
    fn values_keep_their_bytes() {
        let pair = KeyValue {
            key: "k".into(),
            create_revision: 300,
            mod_revision: 900,
            version: 2,
            value: "v".into(),
            lease: 7,
        };
        assert_eq!(encode(&pair), b"\xf8\xac\x02\x02\x07v");
        assert_eq!(read(encode(&pair)), pair);
        assert_eq!(seals::lease_in(&encode(&pair)), Some(7));
        assert_eq!(seals::lease_in(&encode(&KeyValue { lease: 0, ..pair.clone() })), None);
        let moved = KeyValue { mod_revision: 301, ..pair.clone() };
        assert_eq!(encode_with_revision(&moved), b"\xf9\xac\x02\x02\x07\xad\x02v");
        assert_eq!(read(encode_with_revision(&moved)), moved);
        assert_eq!(seals::lease_in(&encode_with_revision(&moved)), Some(7));
        let new = KeyValue { create_revision: OWN, lease: -1, ..pair };
        assert_eq!(seals::lease_in(&encode(&new)), Some(u64::MAX));
        assert_eq!(read(encode(&new)), KeyValue { create_revision: 900, ..new });
    }

    #[test]
    fn any_bytes_give_a_pair_with_their_end() {
        let mut rng = Rng::new(3);
        for _ in 0..10_000 {
            let mut bytes: Vec<u8> = (0..rng.below(24)).map(|_| rng.next_u64() as u8).collect();
            bytes.iter_mut().take(rng.below(2) as usize).for_each(|first| *first = FORMAT + *first % 2);
            let pair = read(bytes.clone());
            assert!(
                bytes.ends_with(&pair.value)
                    && (matches!(bytes[..], [FORMAT | FORMAT_WITH_REVISION, ..]) || pair.value == bytes)
            );
        }
    }

    #[test]
    fn the_authorized_range_is_the_range_that_runs() {
        let words = ["", "\0", "\0\0", "a", "b"].map(Bytes::from);
        for key in &words {
            for end in &words {
                assert_eq!(stored_range(&client_range(key, end)), rights::etcd_range(key, end));
            }
        }
    }

    #[test]
    fn a_range_without_an_end_stays_among_the_clients_keys() {
        let all = stored_range(&client_range(&"\0".into(), &"\0".into()));
        assert!(all.contains(&stored_key(b"\xff\xff")));
        assert!(
            [&COMPACTED[..], &OWNER, &RESET, &RESTORING, &LEASES, MEMBERS]
                .iter()
                .all(|key| key.starts_with(PREFIX) && !all.contains(key))
        );
    }
}
