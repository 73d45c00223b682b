//! The borders (start and end keys) that regions may have in each kind of cluster (T21).
//!
//! The *kind* of a cluster is raw, transactional, or *open*. An open cluster is a new one that will become raw or
//! transactional at a client's request. An *encoded* key has TiKV's memcomparable form, in which transactions store
//! their keys. Any other key is *plain*.
//!
//! A transactional client decodes each border that the coordinator tells it. With a border that does not decode, the
//! client never reaches a store, and some clients then report a commit that has written nothing. For a raw client an
//! encoded border is a key like any other. So a cluster has only encoded borders until it is raw.

use bytes::Bytes;
use types::ClusterKind;
use types::range::HexKey;

use crate::contract::error::CoordinatorError;

/// Returns whether a border is a plain key, which only a raw cluster can have. The empty key stands for an end of the
/// key space, and is allowed in each cluster.
pub fn is_plain(border: &[u8]) -> bool {
    !border.is_empty() && mvcc::key::decode(border).is_none()
}

/// Returns the border for a key that a person gives. A transactional cluster encodes a plain key. It leaves an encoded
/// key as it is, because answers show encoded borders, and tools send them back.
pub fn border(kind: ClusterKind, key: Bytes) -> Bytes {
    if kind == ClusterKind::TXN && is_plain(&key) { mvcc::key::encode(&key) } else { key }
}

/// Refuses plain borders in a cluster that is open or transactional. An application that embeds the stores can define a
/// further kind, with its own commands. Such clusters are not checked, because the coordinator does not know their key
/// format.
pub(crate) fn check_borders<'a>(
    kind: ClusterKind,
    borders: impl IntoIterator<Item = &'a Bytes>,
) -> Result<(), CoordinatorError> {
    let is_encoded = kind == ClusterKind::TXN || kind == ClusterKind::Open;
    match borders.into_iter().find(|border| is_encoded && is_plain(border)) {
        Some(plain) => {
            let reason = format!("its borders are encoded keys, and {} is none: encode the key", HexKey(plain));
            Err(CoordinatorError::WrongKind { kind, reason })
        }
        None => Ok(()),
    }
}
