//! The values of tables, in postcard's format.

use std::any::type_name;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::key::{self, Key};
use crate::error::Error;

/// The type of a table's values: a type with serde's `Serialize` and `Deserialize`.
///
/// The format has no names of fields. So keep the fields of a stored struct, and their order. To change a type later,
/// store an enum, and add variants at its end. serde's `flatten`, `untagged`, `tag` and `skip_serializing_if` do not
/// work: a value that could not be read again ends its transaction. Nor has the format types, so a `u64` that is read
/// as an `i64` becomes another number.
pub trait Value: Serialize + DeserializeOwned + Send + 'static {}

impl<V: Serialize + DeserializeOwned + Send + 'static> Value for V {}

/// What a call takes as a value of type `V`: a `V`, a `&V`, a `&str` for a `String`, or a slice for a `Vec`.
pub trait AsValue<V>: Serialize {}

impl<V: Serialize> AsValue<V> for V {}
impl<V: Serialize> AsValue<V> for &V {}
impl AsValue<String> for &str {}
impl<T: Serialize> AsValue<Vec<T>> for &[T] {}

/// Refuses a value that no read could give back.
pub fn encode<V: Value>(table: &str, value: &impl AsValue<V>) -> Result<Vec<u8>, Error> {
    let encoded = postcard::to_extend(value, Vec::new()).map_err(|cause| format!("cannot be encoded: {cause}"));
    let checked = encoded.and_then(|bytes| match read::<V>(&bytes) {
        Ok(_) => Ok(bytes),
        Err(cause) => Err(format!("could not be read again: {cause}")),
    });
    checked.map_err(|fault| {
        Error::invalid(format!(
            "a value of table {table:?} {fault}; use plain structs and enums, without serde's flatten, tag, untagged \
             and skip_serializing_if"
        ))
    })
}

fn read<V: Value>(bytes: &[u8]) -> Result<V, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(format!("{} bytes are left over", rest.len())),
        Err(cause) => Err(cause.to_string()),
    }
}

pub fn decode<K: Key, V: Value>(table: &'static str, stored_key: &Bytes, value: Bytes) -> Result<V, Error> {
    let cause = match read(&value) {
        Ok(value) => return Ok(value),
        Err(cause) => cause,
    };
    let key = format!("{:?}", key::decode::<K>(table, stored_key)?).into();
    Err(Error::Undecodable { table, key, reason: format!("the value is no {}: {cause}", type_name::<V>()).into() })
}
