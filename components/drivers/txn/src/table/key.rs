//! The keys of tables, in FoundationDB's tuple format. The order of the bytes is the order of the keys.

use std::fmt::Debug;
use std::ops::Bound;

use bytes::Bytes;
use foundationdb_tuple::{TuplePack, TupleUnpack};
use types::KeyRange;

use super::value::Format;
use crate::error::Error;
use crate::readable::TableKey;

/// No part of a tuple begins with this byte, so a prefix followed by it lies above all keys that add more parts to the
/// prefix. That bound takes in no longer string. A string ends with a zero byte, and a zero *inside* a string is stored
/// as zero and this byte. So the key of `"a\0b"` lies above the bound of the prefix `"a"`.
const ABOVE_ALL_PARTS: u8 = 0xff;

/// The type of a table's keys: an integer of 16 to 128 bits, a float, `bool`, `String`, `Vec<u8>`, `()`, or a tuple of
/// up to six keys.
///
/// A type of your own needs [`TuplePack`], [`TupleUnpack`] and `AsKey<Self>`.
pub trait Key: AsKey<Self> + for<'a> TupleUnpack<'a> + Debug + Send + 'static {}

impl<K: AsKey<K> + for<'a> TupleUnpack<'a> + Debug + Send + 'static> Key for K {}

/// What a call takes as a key of type `K`: a `K`, a `&K`, a `&str` for a `String`, a `&[u8]` for a `Vec<u8>`, or a
/// tuple of these.
pub trait AsKey<K>: TuplePack {}

/// A whole key of type `K`, or a tuple of its first parts, such as `("ann",)` for `(String, u64)`.
pub trait Leading<K>: TuplePack {}

impl<K, T: AsKey<K>> AsKey<K> for &T {}
impl<K, T: Leading<K>> Leading<K> for &T {}

macro_rules! whole_keys {
    ($($given:ty => $key:ty),*) => {$(
        impl AsKey<$key> for $given {}
        impl Leading<$key> for $given {}
    )*};
    ($($key:ty),*) => {
        whole_keys!($($key => $key),*);
    };
}

whole_keys!(u16, u32, u64, u128, usize, i16, i32, i64, i128, isize, f32, f64, bool, String, Vec<u8>, ());
whole_keys!(&str => String, &[u8] => Vec<u8>);

/// Implements `Leading` for each prefix of a tuple, and `AsKey` for the whole tuple. The first list has the parts of
/// the prefix, each as the key's type and the type that the caller passes. The second list has the remaining parts.
macro_rules! tuple_keys {
    ([$($key:ident $given:ident),+] []) => {
        impl<$($key, $given: AsKey<$key>),+> AsKey<($($key,)+)> for ($($given,)+) {}
        impl<$($key, $given: AsKey<$key>),+> Leading<($($key,)+)> for ($($given,)+) {}
    };
    ([$($key:ident $given:ident),+] [$next:ident $next_given:ident $(, $later:ident $later_given:ident)*]) => {
        impl<$($key, $given: AsKey<$key>,)+ $next $(, $later)*> Leading<($($key,)+ $next, $($later,)*)> for ($($given,)+) {}
        tuple_keys!([$($key $given,)+ $next $next_given] [$($later $later_given),*]);
    };
}

tuple_keys!([A GivenA] []);
tuple_keys!([A GivenA] [B GivenB]);
tuple_keys!([A GivenA] [B GivenB, C GivenC]);
tuple_keys!([A GivenA] [B GivenB, C GivenC, D GivenD]);
tuple_keys!([A GivenA] [B GivenB, C GivenC, D GivenD, E GivenE]);
tuple_keys!([A GivenA] [B GivenB, C GivenC, D GivenD, E GivenE, F GivenF]);

/// Encodes the tuple of a table's name and some parts of a key. The name of a JSON table is encoded as a byte string,
/// and that of a postcard table as a text string. So the two formats share no key, and no value is ever read in the
/// wrong format.
pub fn encode(table: &str, format: Format, parts: &impl TuplePack) -> Vec<u8> {
    let mut bytes = if format == Format::Json { table.as_bytes().pack_to_vec() } else { table.pack_to_vec() };
    parts.pack_into_vec(&mut bytes);
    bytes
}

/// Decodes a stored key, which must lie in the table's range.
pub fn decode<K: Key>(table: &'static str, stored: &Bytes) -> Result<K, Error> {
    let parts = &stored[table.pack_to_vec().len()..];
    let cause = match K::unpack_root(parts) {
        Ok(key) if key.pack_to_vec() == parts => return Ok(key),
        // Refuse a non-canonical encoding, such as an integer with leading zeros. A delete of the decoded key would hit
        // another stored key.
        Ok(key) => format!("{key:?} is stored with other bytes"),
        Err(cause) => cause.to_string(),
    };
    let key = TableKey::of(stored).map_or_else(|| format!("\"{}\"", stored.escape_ascii()), |key| key.parts).into();
    let reason = format!("the key is no {}: {cause}", std::any::type_name::<K>()).into();
    Err(Error::Undecodable { table, key, reason })
}

/// Returns the stored keys between two bounds. A bound with fewer parts than a key stands for all keys that begin with
/// these parts.
pub fn range<P: TuplePack>(table: &str, format: Format, start: Bound<&P>, end: Bound<&P>) -> KeyRange {
    let above = |bytes: Vec<u8>| [bytes, vec![ABOVE_ALL_PARTS]].concat();
    let start = match start {
        Bound::Included(parts) => encode(table, format, parts),
        Bound::Excluded(parts) => above(encode(table, format, parts)),
        Bound::Unbounded => encode(table, format, &()),
    };
    let end = match end {
        Bound::Included(parts) => above(encode(table, format, parts)),
        Bound::Excluded(parts) => encode(table, format, parts),
        Bound::Unbounded => above(encode(table, format, &())),
    };
    KeyRange::new(start, end)
}
