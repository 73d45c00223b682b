//! The values of tables, as JSON or in postcard's format.

use std::any::type_name;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::finite::Finite;
use super::key::{self, Key};
use crate::error::Error;

/// The type of a table's values: a type with serde's `Serialize` and `Deserialize`.
///
/// In a [JSON table](super::Table::json) a struct can grow: make a new field an `Option`, or give it
/// `#[serde(default)]`. A program that does not know a field drops it when it writes the row. JSON has no NaN and no
/// infinity, so such a put ends its transaction. `Some(())` and `Some(None)` come back as `None`.
///
/// [Postcard's format](super::Table::new) does not store the names of fields. So keep the fields of a stored struct,
/// and their order. To change a type later, store an enum, and add variants at its end. serde's `flatten`, `untagged`,
/// `tag` and `skip_serializing_if` do not work: the put of a value that could not be decoded again ends its
/// transaction. The format does not store types either, so a `u64` that is read as an `i64` becomes another number.
pub trait Value: Serialize + DeserializeOwned + Send + 'static {}

impl<V: Serialize + DeserializeOwned + Send + 'static> Value for V {}

/// What a call takes as a value of type `V`: a `V`, a `&V`, a `&str` for a `String`, or a slice for a `Vec`.
pub trait AsValue<V>: Serialize {}

impl<V: Serialize> AsValue<V> for V {}
impl<V: Serialize> AsValue<V> for &V {}
impl AsValue<String> for &str {}
impl<T: Serialize> AsValue<Vec<T>> for &[T] {}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Json,
    Postcard,
}

impl Format {
    fn write(self, value: &impl Serialize) -> Result<Vec<u8>, String> {
        match self {
            Self::Json => {
                value.serialize(Finite).and_then(|()| serde_json::to_vec(value)).map_err(|cause| cause.to_string())
            }
            Self::Postcard => postcard::to_extend(value, Vec::new()).map_err(|cause| cause.to_string()),
        }
    }

    fn read<V: Value>(self, bytes: &[u8]) -> Result<V, String> {
        match self {
            Self::Json => serde_json::from_slice(bytes).map_err(|cause| cause.to_string()),
            Self::Postcard => match postcard::take_from_bytes(bytes) {
                Ok((value, [])) => Ok(value),
                Ok((_, rest)) => Err(format!("{} bytes are left over", rest.len())),
                Err(cause) => Err(cause.to_string()),
            },
        }
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Json => "use finite numbers, and maps whose keys are strings or integers",
            Self::Postcard => {
                "use Table::json, or plain structs and enums, without serde's flatten, tag, untagged and skip_serializing_if"
            }
        }
    }
}

/// Encodes a value, and decodes it once as a check. So a value that no read could return is refused.
pub fn encode<V: Value>(table: &str, format: Format, value: &impl AsValue<V>) -> Result<Vec<u8>, Error> {
    let refusal =
        |fault, cause| Error::invalid(format!("a value of table {table:?} {fault}: {cause}; {}", format.advice()));
    let bytes = format.write(value).map_err(|cause| refusal("cannot be encoded", cause))?;
    format.read::<V>(&bytes).map_err(|cause| refusal("could not be read again", cause))?;
    Ok(bytes)
}

pub fn decode<K: Key, V: Value>(
    table: &'static str,
    format: Format,
    stored_key: &Bytes,
    value: &[u8],
) -> Result<V, Error> {
    let cause = match format.read(value) {
        Ok(value) => return Ok(value),
        Err(cause) => cause,
    };
    let key = format!("{:?}", key::decode::<K>(table, stored_key)?).into();
    Err(Error::Undecodable { table, key, reason: format!("the value is no {}: {cause}", type_name::<V>()).into() })
}
