//! Ranges that know the types of their keys and values. Scans, watches and consumers take them.

use bytes::Bytes;
use types::KeyRange;

use crate::error::Error;

/// A range of keys. Plain bytes take `"a".."b"`, `"a"..="b"`, `"a"..`, `.."b"`, `..` or a [`KeyRange`], such as
/// [`KeyRange::prefix`]. A [table](crate::table::Table) stands for all of its keys; its `prefix` and `range` give parts
/// of it.
pub trait IntoRange {
    /// The type of the keys.
    type Key: Send + 'static;
    /// The type of the values.
    type Value: Send + 'static;

    /// The range with its types.
    fn into_range(self) -> TypedRange<Self::Key, Self::Value>;
}

/// A range whose keys have the type `K`, and whose values have the type `V`.
pub struct TypedRange<K, V> {
    pub(crate) range: KeyRange,
    pub(crate) codec: Codec<K, V>,
}

/// Decodes stored pairs. Both functions get the table's name and the stored key.
pub(crate) struct Codec<K, V> {
    pub table: &'static str,
    /// Whether both functions give the stored bytes back.
    pub is_plain: bool,
    pub key: fn(&'static str, &Bytes) -> Result<K, Error>,
    pub value: fn(&'static str, &Bytes, Bytes) -> Result<V, Error>,
}

impl<K, V> TypedRange<K, V> {
    /// Returns the range of the stored keys, for calls that take bytes.
    pub fn bytes(&self) -> &KeyRange {
        &self.range
    }
}

impl<K, V> Codec<K, V> {
    pub fn key(&self, key: &Bytes) -> Result<K, Error> {
        (self.key)(self.table, key)
    }

    pub fn value(&self, key: &Bytes, value: Bytes) -> Result<V, Error> {
        (self.value)(self.table, key, value)
    }

    pub fn pair(&self, (key, value): (Bytes, Bytes)) -> Result<(K, V), Error> {
        Ok((self.key(&key)?, self.value(&key, value)?))
    }
}

impl<R: Into<KeyRange>> IntoRange for R {
    type Key = Bytes;
    type Value = Bytes;

    fn into_range(self) -> TypedRange<Bytes, Bytes> {
        let codec = Codec { table: "", is_plain: true, key: |_, key| Ok(key.clone()), value: |_, _, value| Ok(value) };
        TypedRange { range: self.into(), codec }
    }
}

impl<K: Send + 'static, V: Send + 'static> IntoRange for TypedRange<K, V> {
    type Key = K;
    type Value = V;

    fn into_range(self) -> Self {
        self
    }
}

// `Clone` is not derived, because that would require `K: Clone` and `V: Clone`.
impl<K, V> Clone for Codec<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Codec<K, V> {}

impl<K, V> Clone for TypedRange<K, V> {
    fn clone(&self) -> Self {
        Self { range: self.range.clone(), codec: self.codec }
    }
}
