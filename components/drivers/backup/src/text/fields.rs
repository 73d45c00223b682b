//! The fields of a record, which JSON lines and CSV share.

use bytes::Bytes;
use types::{ColumnFamily, hex};

use crate::record::{Record, Row};

/// How keys and values are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notation {
    /// As text. The fields `key_hex` and `value_hex` have other bytes.
    #[default]
    Text,
    /// In hex. An import takes the fields `key` and `value` for hex too.
    Hex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Key(Notation),
    Value(Notation),
    Family,
    End,
}

impl Field {
    /// The field of a name, if it has one.
    pub(super) fn find(name: &str, notation: Notation) -> Option<Self> {
        Some(match plain(name).as_str() {
            "key" => Self::Key(notation),
            "value" => Self::Value(notation),
            "key_hex" => Self::Key(Notation::Hex),
            "value_hex" => Self::Value(Notation::Hex),
            "cf" => Self::Family,
            "expires_ms" => Self::End,
            _ => return None,
        })
    }

    pub(super) fn named(name: &str, notation: Notation) -> Result<Self, String> {
        Self::find(name, notation).ok_or_else(|| {
            let name = quoted(name);
            format!("{name} is unknown: keep only key or key_hex, value or value_hex, cf and expires_ms, or give --ignore-column {name}")
        })
    }
}

/// Names are equal in any case, and with any spaces around them.
pub(super) fn plain(name: &str) -> String {
    name.trim().to_lowercase().replace([' ', '-'], "_")
}

/// The fields of one record, as far as they are read.
#[derive(Default)]
pub(super) struct Fields {
    key: Option<Bytes>,
    value: Option<Bytes>,
    family: Option<ColumnFamily>,
    end_ms: Option<u64>,
}

impl Fields {
    pub(super) fn set(&mut self, field: Field, text: String) -> Result<(), String> {
        let (name, was_set) = match field {
            Field::Key(notation) => ("key", self.key.replace(bytes("key", text, notation)?).is_some()),
            Field::Value(notation) => ("value", self.value.replace(bytes("value", text, notation)?).is_some()),
            Field::Family => {
                let unknown = |_| format!("{} is no column family: use default, lock or write", quoted(&text));
                ("cf", self.family.replace(text.trim().parse().map_err(unknown)?).is_some())
            }
            Field::End => {
                let wrong = |_| format!("{} is no end: give the milliseconds since 1970, or 0 for none", quoted(&text));
                let end_ms = if text.trim().is_empty() { 0 } else { text.trim().parse().map_err(wrong)? };
                ("expires_ms", self.end_ms.replace(end_ms).is_some())
            }
        };
        if was_set { Err(format!("the {name} is given twice: keep one")) } else { Ok(()) }
    }

    pub(super) fn into_record(self) -> Result<Row, String> {
        let key = self.key.ok_or("it has no key")?;
        let value = self.value.ok_or("it has no value")?;
        let record = Record { family: self.family.unwrap_or_default(), key, value };
        Ok(Row { record, end_ms: self.end_ms.unwrap_or(0) })
    }
}

fn bytes(name: &str, text: String, notation: Notation) -> Result<Bytes, String> {
    if notation == Notation::Text {
        return Ok(text.into());
    }
    let digits = text.trim();
    let bytes = hex::decode(digits.strip_prefix("0x").unwrap_or(digits)).map(Bytes::from);
    bytes.ok_or_else(|| format!("the {name} {} is not hex: give two digits for each byte", quoted(&text)))
}

/// The start of a user's text, safe for a terminal.
fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(40).collect::<String>())
}
