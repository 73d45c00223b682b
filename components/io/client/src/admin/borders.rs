//! The borders of regions and rules. People name plain keys, and a transactional cluster stores its borders encoded
//! (T7).

use bytes::Bytes;
use overview::answers::HexBytes;
use serde_json::Value;
use types::range::HexKey;
use types::{ClusterKind, KeyRange, hex};

/// Converts between the keys of clients and the borders of one cluster. The empty key, which means no border, stays
/// empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Borders {
    are_encoded: bool,
}

impl Borders {
    /// The borders of a cluster of this kind. An open cluster takes plain borders, and is raw afterwards (T21).
    pub fn of(kind: ClusterKind) -> Self {
        Self { are_encoded: kind == ClusterKind::TXN }
    }

    /// The border in front of a key.
    pub fn stored(self, key: Bytes) -> Bytes {
        if self.are_encoded && !key.is_empty() { mvcc::key::encode(&key) } else { key }
    }

    /// The borders of these keys.
    pub fn stored_range(self, range: KeyRange) -> KeyRange {
        KeyRange::new(self.stored(range.start), self.stored(range.end))
    }

    /// The first key behind a border. A border that names no such key stays as it is.
    pub fn plain(self, border: Bytes) -> Bytes {
        let key = if self.are_encoded { mvcc::key::decode(&border) } else { None };
        key.filter(|key| !key.is_empty()).unwrap_or(border)
    }

    /// The keys between two borders.
    pub fn plain_range(self, range: KeyRange) -> KeyRange {
        KeyRange::new(self.plain(range.start), self.plain(range.end))
    }

    /// Makes the two borders of a region or a rule plain.
    pub fn make_plain(self, borders: [&mut HexBytes; 2]) {
        for border in borders {
            border.0 = self.plain(std::mem::take(&mut border.0));
        }
    }

    /// The answer with each `start_key` and `end_key` plain, at any depth.
    pub fn plain_json(self, mut answer: Value) -> Value {
        if self.are_encoded {
            self.convert(&mut answer);
        }
        answer
    }

    fn convert(self, answer: &mut Value) {
        match answer {
            Value::Array(items) => items.iter_mut().for_each(|item| self.convert(item)),
            Value::Object(fields) => {
                for (name, field) in fields {
                    let is_border = ["start_key", "end_key"].contains(&name.as_str());
                    match field.as_str().filter(|_| is_border).and_then(hex::decode) {
                        Some(border) => *field = HexKey(&self.plain(border.into())).to_string().into(),
                        None => self.convert(field),
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_transactional_cluster_has_encoded_borders() {
        let txn = Borders::of(ClusterKind::TXN);
        let encoded = mvcc::key::encode(b"m");
        // A key may look like an encoded one.
        for key in [Bytes::new(), "m".into(), "eight by".into(), encoded.clone()] {
            assert_eq!(txn.stored(key.clone()).is_empty(), key.is_empty());
            assert_eq!(txn.plain(txn.stored(key.clone())), key);
        }
        for border in ["m".into(), mvcc::key::encode(b"")] {
            assert_eq!(txn.plain(Bytes::clone(&border)), border);
        }
        let hex = HexKey(&encoded).to_string();
        let answer = json!({ "regions": [{ "start_key": "", "end_key": hex, "hash": hex }] });
        assert_eq!(
            txn.plain_json(answer.clone()),
            json!({ "regions": [{ "start_key": "", "end_key": "6D", "hash": hex }] })
        );
        for other in [ClusterKind::Raw, ClusterKind::Open].map(Borders::of) {
            assert_eq!((other.stored("m".into()), other.plain(encoded.clone())), ("m".into(), encoded.clone()));
            assert_eq!(other.plain_json(answer.clone()), answer);
        }
    }
}
