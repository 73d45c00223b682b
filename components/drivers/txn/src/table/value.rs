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
/// work.
pub trait Value: Serialize + DeserializeOwned + Send + 'static {}

impl<V: Serialize + DeserializeOwned + Send + 'static> Value for V {}

/// What a call takes as a value of type `V`: a `V`, a `&V`, a `&str` for a `String`, or a slice for a `Vec`.
pub trait AsValue<V>: Serialize {}

impl<V: Serialize> AsValue<V> for V {}
impl<V: Serialize> AsValue<V> for &V {}
impl AsValue<String> for &str {}
impl<T: Serialize> AsValue<Vec<T>> for &[T] {}

pub fn encode(table: &str, value: &impl Serialize) -> Result<Vec<u8>, Error> {
    postcard::to_extend(value, Vec::new()).map_err(|cause| {
        Error::invalid(format!("a value of table {table:?} cannot be encoded: {cause}; use plain structs and enums"))
    })
}

pub fn decode<K: Key, V: Value>(table: &'static str, stored_key: &Bytes, value: Bytes) -> Result<V, Error> {
    let cause = match postcard::take_from_bytes(&value) {
        Ok((value, [])) => return Ok(value),
        Ok((_, rest)) => format!("{} bytes are left over", rest.len()),
        Err(cause) => cause.to_string(),
    };
    let key = format!("{:?}", key::decode::<K>(table, stored_key)?).into();
    Err(Error::Undecodable { table, key, reason: format!("the value is no {}: {cause}", type_name::<V>()).into() })
}
