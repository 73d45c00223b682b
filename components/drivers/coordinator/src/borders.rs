//! Borders of regions in the form that transactional clients expect.
//!
//! A transactional client decodes each border that the coordinator tells it. With a border that does not decode, the client
//! never reaches a store, and some clients then report a commit that has written nothing. For a raw client an encoded border is
//! a key like any other.

use bytes::{BufMut, Bytes, BytesMut};

/// Bytes of a key in one group.
const GROUP: usize = 8;

/// The marker behind a full group. Each missing byte lowers it by one.
const MARKER: u8 = 0xFF;

/// A key in TiKV's memcomparable form: groups of eight bytes, the last one filled up with zeros, each with a marker
/// behind it that says how much of it is the key's. So keys sort as before, also when bytes are appended.
pub fn encode(key: &[u8]) -> Bytes {
    let mut encoded = BytesMut::with_capacity((key.len() / GROUP + 1) * (GROUP + 1));
    let (groups, rest) = key.as_chunks::<GROUP>();
    for group in groups {
        encoded.put_slice(group);
        encoded.put_u8(MARKER);
    }
    let missing = GROUP - rest.len();
    encoded.put_slice(rest);
    encoded.put_bytes(0, missing);
    encoded.put_u8(MARKER - missing as u8);
    encoded.freeze()
}

/// The key of an encoded border, if the key has fewer than eight bytes, as the keys of the first borders have. The border
/// begins with this key.
pub fn short_key(border: &[u8]) -> Option<&[u8]> {
    let length = GROUP.checked_sub(usize::from(MARKER - border.last()?))?;
    border.get(..length).filter(|key| encode(key) == border)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_transactions_are_written_in_groups() {
        assert_eq!(&encode(b"")[..], [0, 0, 0, 0, 0, 0, 0, 0, 247]);
        assert_eq!(&encode(&[1, 2, 3])[..], [1, 2, 3, 0, 0, 0, 0, 0, 250]);
        assert_eq!(&encode(&[1, 2, 3, 0])[..], [1, 2, 3, 0, 0, 0, 0, 0, 251]);
        let full = [1, 2, 3, 4, 5, 6, 7, 8, 255, 0, 0, 0, 0, 0, 0, 0, 0, 247];
        assert_eq!(&encode(&[1, 2, 3, 4, 5, 6, 7, 8])[..], full);
        let keys: [&[u8]; 7] = [b"", b"\0", b"a", b"a\0", b"abcdefgh", b"abcdefgh\0", b"abcdefgi"];
        assert!(keys.map(encode).is_sorted());
    }

    #[test]
    fn only_short_encoded_keys_are_recognised() {
        for length in 0..=2 * GROUP {
            let key = vec![MARKER - 3; length];
            assert_eq!(short_key(&encode(&key)), (length < GROUP).then_some(&key[..]));
            assert_eq!(short_key(&key), None);
        }
    }
}
